//! What a reader does not understand, and each meaning that it could have. Only the user chooses among them, by passing an option.

use std::collections::BTreeSet;
use std::fmt;

use crate::options::argument;
use crate::record::describe_field;
use crate::{Outcome, ReadOptions};

/// An option for reading a file. It is displayed as on the command line, quoted for a shell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proposal {
    /// `--field`: the file's name, and the standard one.
    Field(String, String),
    /// `--function`: the file's name, and the standard one.
    Function(String, String),
    /// `--outcome`: the file's code, and its meaning.
    Outcome(String, Outcome),
    /// `--ignore-field`.
    Ignore(String),
}

impl Proposal {
    /// Adds this option to `options`.
    pub fn apply(&self, options: &mut ReadOptions) {
        match self.clone() {
            Proposal::Field(name, standard) => drop(options.fields.insert(name, standard)),
            Proposal::Function(name, standard) => drop(options.functions.insert(name, standard)),
            Proposal::Outcome(code, outcome) => drop(options.outcomes.insert(code, outcome)),
            Proposal::Ignore(name) => drop(options.ignore_fields.insert(name)),
        }
    }

    /// Returns what the user states with this option.
    fn description(&self) -> String {
        match self {
            Proposal::Field(_, standard) => return describe_field(standard),
            Proposal::Function(_, standard) => return format!("the function is {standard}"),
            Proposal::Outcome(_, Outcome::Invoke) => "the operation begins",
            Proposal::Outcome(_, Outcome::Return) => "the operation ends, and other fields say how",
            Proposal::Outcome(_, Outcome::Ok) => "it succeeded",
            Proposal::Outcome(_, Outcome::Fail) => "it certainly had no effect, and observed nothing",
            Proposal::Outcome(_, Outcome::Info) => "it may or may not have taken effect",
            Proposal::Outcome(_, Outcome::NotFound) => "it had no effect, because the key was absent",
            Proposal::Outcome(_, Outcome::PreconditionFailed) => {
                "it had no effect, because its condition was false"
            }
            Proposal::Ignore(_) => "it says nothing about what an operation did or saw",
        }
        .to_owned()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&match self {
            Proposal::Field(name, standard) => argument("field", &format!("{name}={standard}")),
            Proposal::Function(name, standard) => argument("function", &format!("{name}={standard}")),
            Proposal::Outcome(code, outcome) => argument("outcome", &format!("{code}={}", outcome.name())),
            Proposal::Ignore(name) => argument("ignore-field", name),
        })
    }
}

/// Something in a file that cannot be read without an option.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Need {
    /// What was found, with an example.
    pub problem: String,
    /// The option for each meaning that it could have. If they concern several fields, they have [`Need::ANY_NAME`] in place of a name.
    pub meanings: Vec<Proposal>,
}

impl Need {
    /// Stands in an option for each of the names that the problem lists.
    pub const ANY_NAME: &str = "NAME";

    pub(crate) fn new(problem: impl Into<String>, meanings: impl IntoIterator<Item = Proposal>) -> Need {
        Need { problem: problem.into(), meanings: meanings.into_iter().collect() }
    }

    /// Returns whether one of the meanings must be the true one, as for an outcome. A field or a result, which the user could ignore, may
    /// also mean something that no option expresses.
    #[must_use]
    pub fn is_exhaustive(&self) -> bool {
        self.meanings.len() > 1 && !self.meanings.iter().any(|meaning| matches!(meaning, Proposal::Ignore(_)))
    }
}

/// All that the reader does not understand in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// The needs, in the order of the file. Never empty.
    pub needs: Vec<Need>,
    /// The file's fields that are not standard. `F:result` stands for the result of the function `F`.
    pub fields: Vec<String>,
    /// The functions of the records that have these fields.
    pub functions: BTreeSet<String>,
    /// Whether the file has events or standard functions, and so is a history rather than other data.
    pub has_operations: bool,
}

impl Advice {
    /// Returns the message for the user. `further` has more meanings of the first need, each as options and a description.
    #[must_use]
    pub fn message(&self, mut further: Vec<(String, String)>) -> String {
        const LISTED: usize = 6;
        let (mut lines, mut previous) = (Vec::new(), Vec::new());
        for Need { problem, meanings } in self.needs.iter().take(LISTED) {
            let descriptions: Vec<String> = meanings.iter().map(Proposal::description).collect();
            if descriptions == previous && matches!(meanings.last(), Some(Proposal::Outcome(..))) {
                lines.push(format!("Likewise, {problem}"));
                continue;
            }
            let own = meanings.iter().map(Proposal::to_string).zip(descriptions.clone());
            let rows: Vec<(String, String)> = further.drain(..).chain(own).collect();
            lines.push(problem.clone());
            if !rows.is_empty() {
                lines.push("Add the option that says what your program meant:".to_owned());
            }
            let width = meanings.iter().map(|option| option.to_string().chars().count()).max().unwrap_or(0);
            lines.extend(
                rows.iter().map(|(option, description)| format!("    {option:width$}  {description}")),
            );
            previous = descriptions;
        }
        if self.needs.len() > LISTED {
            let more = self.needs.len() - LISTED;
            lines.push(format!(
                "There are {more} more. In --outcome, '*' stands for all other statuses and errors"
            ));
        }
        if !self.needs.iter().all(Need::is_exhaustive) {
            lines.push(
                "It may mean something that no option says, such as a part of the key, a condition or a transaction. Then ignoring it can\n\
                 hide a violation, or invent one. A model of your own gets every field and result: see docs/models.md"
                    .to_owned(),
            );
        }
        lines.join("\n")
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message(Vec::new()))
    }
}
