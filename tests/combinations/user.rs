//! A user who runs `labrys check`, takes its advice, and verifies that each proposed command does
//! what Labrys announced.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Finished, INVALID, UNKNOWN, USAGE, finish, labrys};
use crate::habits::Files;

/// The arguments of `labrys check`, or some of them.
pub type Words = Vec<String>;

/// What went wrong, with the command and its output.
pub type Complaint = String;

const RENAMINGS: [&str; 4] = ["--field", "--function", "--ignore-field", "--outcome"];

/// The blank in a proposal to rename a field. [`Answer::offers`] deals with those.
const ANY_FIELD: &str = "=FIELD";

/// The options that take no value.
const FLAGS: [&str; 4] = ["--all", "--allow-vacuous", "--help", "--independent"];

pub fn words(words: &[&str]) -> Words {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub fn code_of(is_valid: bool) -> i32 {
    if is_valid { 0 } else { INVALID }
}

fn code_of_validity(validity: &Value) -> i32 {
    match validity.as_str() {
        Some("valid") => 0,
        Some("invalid") => INVALID,
        Some("unknown") => UNKNOWN,
        _ => USAGE,
    }
}

/// Returns the name of an option such as `["--independent=false"]`.
fn name_of(option: &[String]) -> &str {
    option[0].split('=').next().unwrap()
}

/// Splits words into options with their values.
fn options_of(words: &[String]) -> Vec<Words> {
    let groups = words.chunk_by(|_, next| !next.starts_with("--"));
    groups.filter(|group| group[0].starts_with("--")).map(<[String]>::to_vec).collect()
}

/// Returns the arguments of a command that Labrys printed.
fn arguments_of(command: &str) -> Words {
    let arguments =
        command.strip_prefix("labrys check ").unwrap_or_else(|| panic!("{command} is not a check"));
    shlex::split(arguments).unwrap_or_else(|| panic!("a shell cannot parse {command}"))
}

/// Returns the options that a message spells out, each with its value.
fn options_in(message: &str) -> Vec<Words> {
    let option = |(position, _)| {
        let line: &str = message[position + 1..].lines().next()?;
        let is_punctuation = |c: char| ".,;:)`".contains(c);
        let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
        let bare = name.trim_end_matches(is_punctuation);
        if FLAGS.contains(&bare) || bare.contains('=') {
            return (bare != "--help").then(|| words(&[bare]));
        }
        let value = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split('\'').next()?,
            None => rest.split(' ').next()?.trim_end_matches(is_punctuation),
        };
        (bare == name && !value.is_empty()).then(|| words(&[name, value]))
    };
    let starts = message.match_indices(" --").chain(message.match_indices("(--"));
    starts.filter_map(option).collect()
}

/// A command that Labrys proposes.
pub struct Proposal {
    pub arguments: Words,
    /// Whether Labrys printed the whole command, and so promised that it is accepted. A single
    /// option may lead to a further question.
    pub is_complete: bool,
}

/// A finished `labrys check --json`.
pub struct Answer {
    pub arguments: Words,
    pub finished: Finished,
    /// The result for each history.
    rows: Vec<Value>,
}

impl Answer {
    pub fn complaint(&self, what: &str) -> Complaint {
        let arguments = shlex::try_join(self.arguments.iter().map(String::as_str)).unwrap();
        format!("{what}\n$ labrys check {arguments}\n{}", self.finished.stderr)
    }

    pub fn expect_code(&self, code: i32) -> Result<(), Complaint> {
        if self.finished.code == Some(code) {
            return Ok(());
        }
        Err(self
            .complaint(&format!("expected the exit code {code}, found {:?}", self.finished.code)))
    }

    /// Returns the arguments that select each reading of the last history, and the exit code that
    /// is announced for them.
    fn readings(&self) -> Vec<(Words, i32)> {
        let readings = self.rows.last().and_then(|row| row["verdict"]["readings"].as_array());
        let reading = |reading: &Value| {
            (
                arguments_of(reading["command"].as_str().unwrap()),
                code_of_validity(&reading["validity"]),
            )
        };
        readings.into_iter().flatten().map(reading).collect()
    }

    /// Returns whether a refusal names `option`, and in its first line what the option renames.
    fn offers(&self, option: &[String]) -> bool {
        let ([flag, value], message) = (option, &self.finished.stderr) else { return false };
        if flag == "--files" {
            return message.contains(&format!("--files {value}"));
        }
        let name = value.split('=').next().unwrap();
        let mut words = message
            .lines()
            .next()
            .unwrap_or_default()
            .split(|c: char| !c.is_alphanumeric() && c != '_');
        RENAMINGS.contains(&&**flag) && message.contains(flag) && words.any(|word| word == name)
    }

    /// Returns the commands that the output lists. If there are none, returns this command with
    /// each option that the output mentions.
    pub fn proposals(&self) -> Vec<Proposal> {
        let lines = || {
            self.finished.stderr.lines().filter(|line| {
                !["repeat", "To convert"].iter().any(|start| line.starts_with(start))
            })
        };
        let commands = lines().filter_map(|line| {
            line.strip_prefix("  ").or_else(|| Some(line.split_once("run: ")?.1))
        });
        let commands = commands
            .filter(|command| command.starts_with("labrys check ") && !command.contains(ANY_FIELD));
        let commands: Vec<Proposal> = commands
            .map(|command| Proposal { arguments: arguments_of(command), is_complete: true })
            .collect();
        if !commands.is_empty() {
            return commands;
        }
        let given = options_of(&self.arguments);
        let is_new =
            |option: &Words| !given.contains(option) && !option.concat().contains(ANY_FIELD);
        let options: BTreeSet<Words> = lines().flat_map(options_in).filter(is_new).collect();
        options
            .into_iter()
            .map(|option| Proposal {
                arguments: self.arguments_with(&[option]),
                is_complete: false,
            })
            .collect()
    }

    /// Returns the arguments with `options` in place of earlier ones of the same name, unless those
    /// are repeatable.
    fn arguments_with(&self, options: &[Words]) -> Words {
        let is_replaced = |old: &Words| {
            let is_repeatable = RENAMINGS.contains(&name_of(old));
            !is_repeatable && options.iter().any(|new| name_of(new) == name_of(old))
        };
        let paths = self.arguments.iter().take_while(|word| !word.starts_with("--")).cloned();
        let kept = options_of(&self.arguments).into_iter().filter(|old| !is_replaced(old));
        paths.chain(kept.flatten()).chain(options.concat()).collect()
    }
}

/// The options that Labrys may ask for before it gives a verdict, each with the value that is true
/// of the history.
#[derive(Default)]
pub struct Excuses {
    /// The options that settle an unknown verdict with several readings.
    pub readings: Vec<Words>,
    /// The options that settle a refusal.
    pub refusals: Vec<Words>,
}

/// Returns what is true of the history in place of a `word` with a blank, such as `t=time_UNIT`.
fn filled_in(word: &str, excuses: &[Words]) -> String {
    let start = word.strip_suffix("UNIT").or(word.strip_suffix("OUTCOME"));
    let value = start.and_then(|start| excuses.iter().flatten().find(|own| own.starts_with(start)));
    value.map_or(word, String::as_str).to_owned()
}

/// A user with a directory of files.
pub struct User {
    pub directory: TempDir,
    /// The kinds of advice that the user has followed.
    pub followed: BTreeSet<String>,
}

impl User {
    pub fn with(files: &Files) -> User {
        let directory = tempfile::Builder::new().prefix("labrys-combination-").tempdir().unwrap();
        for (path, content) in files {
            let path = directory.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        User { directory, followed: BTreeSet::new() }
    }

    pub fn check(&self, arguments: Words) -> Answer {
        let finished = finish(labrys(self.directory.path(), "check --json").args(&arguments));
        Answer {
            arguments,
            rows: serde_json::from_str(&finished.stdout).unwrap_or_default(),
            finished,
        }
    }

    /// Checks a history and answers Labrys's questions until there is a verdict, which must have
    /// the exit code `code`.
    pub fn obtain_verdict(
        &mut self,
        arguments: Words,
        mut excuses: Excuses,
        code: i32,
    ) -> Result<(), Complaint> {
        let mut answer = self.check(arguments);
        loop {
            let options = match answer.finished.code {
                Some(UNKNOWN) => self.choose_reading(&answer, &excuses.readings, code)?,
                Some(USAGE) if excuses.refusals.iter().any(|option| answer.offers(option)) => {
                    let chosen: Vec<_> = excuses
                        .refusals
                        .iter()
                        .filter(|option| answer.offers(option))
                        .cloned()
                        .collect();
                    self.followed
                        .extend(chosen.iter().map(|option| format!("refusal {}", name_of(option))));
                    chosen
                }
                Some(USAGE) => self.take_proposal(&answer, &excuses.refusals)?,
                _ => {
                    answer.expect_code(code)?;
                    return self.follow_hints(&answer, code);
                }
            };
            // Labrys must not ask the same question twice.
            for excuses in [&mut excuses.readings, &mut excuses.refusals] {
                excuses.retain(|excuse| {
                    options.iter().all(|option| name_of(option) != name_of(excuse))
                });
            }
            answer = self.check(answer.arguments_with(&options));
        }
    }

    /// Runs the command of each reading. Returns the options that select the true one.
    fn choose_reading(
        &mut self,
        answer: &Answer,
        excuses: &[Words],
        code: i32,
    ) -> Result<Vec<Words>, Complaint> {
        let readings = answer.readings();
        let all: Vec<Vec<Words>> =
            readings.iter().map(|(arguments, _)| options_of(arguments)).collect();
        let is_disputed = |option: &&Words| !all.iter().all(|options| options.contains(option));
        let disputed: BTreeSet<&str> =
            all.iter().flatten().filter(is_disputed).map(|option| name_of(option)).collect();
        let answers: Vec<Words> =
            excuses.iter().filter(|excuse| disputed.contains(name_of(excuse))).cloned().collect();
        if answers.is_empty() {
            return Err(answer
                .complaint(&format!("expected the exit code {code}, but the verdict is unknown")));
        }
        for (arguments, announced) in readings {
            let finished = self.check(arguments).expect_code(announced);
            finished.map_err(|complaint| format!("a reading is not as announced: {complaint}"))?;
        }
        self.followed.extend(answers.iter().map(|option| format!("reading {}", name_of(option))));
        Ok(answers)
    }

    /// Tries every proposal of a refusal. Returns the options of the one that is true of the
    /// history.
    fn take_proposal(
        &mut self,
        answer: &Answer,
        excuses: &[Words],
    ) -> Result<Vec<Words>, Complaint> {
        let proposals = answer.proposals();
        if proposals.is_empty() && answer.finished.stderr.contains("check one of them alone") {
            let file = words(&[answer.rows[0]["file"].as_str().unwrap()]);
            let alone = self.check([file, options_of(&answer.arguments).concat()].concat());
            return self.take_proposal(&alone, excuses);
        }
        let given = options_of(&answer.arguments);
        let mut taken = None;
        for Proposal { arguments, is_complete } in proposals {
            let arguments: Words = arguments.iter().map(|word| filled_in(word, excuses)).collect();
            let added: Vec<Words> = options_of(&arguments)
                .into_iter()
                .filter(|option| !given.contains(option))
                .collect();
            let tried = self.check(arguments);
            let is_stuck = tried.finished.stderr == answer.finished.stderr
                || tried.finished.stderr.starts_with("error: ");
            if is_stuck || is_complete && tried.finished.code == Some(USAGE) {
                return Err(format!(
                    "{}{}",
                    tried.complaint("a proposal is refused"),
                    answer.complaint("it came from")
                ));
            }
            if added.iter().all(|option| excuses.contains(option)) {
                taken.get_or_insert(added);
            }
        }
        // A message may end with an option whose value only the user knows.
        let is_named = |excuse: &&Words| answer.finished.stderr.trim_end().ends_with(&excuse[0]);
        let taken =
            taken.or_else(|| excuses.iter().find(is_named).map(|excuse| vec![excuse.clone()]));
        let complaint = || {
            answer.complaint(&format!(
                "expected a verdict, or a refusal that proposes one of {excuses:?}"
            ))
        };
        let taken = taken.ok_or_else(complaint)?;
        self.followed.extend(taken.iter().map(|option| format!("refusal {}", name_of(option))));
        Ok(taken)
    }

    /// Runs the command that repeats a check, and checks a level that a note calls satisfied.
    fn follow_hints(&mut self, answer: &Answer, code: i32) -> Result<(), Complaint> {
        let lines = || answer.finished.stderr.lines();
        let repeat = lines().find_map(|line| line.strip_prefix("repeat  "));
        let (Some(repeat), [_]) = (repeat, &answer.rows[..]) else { return Ok(()) };
        let repeated = self.check(arguments_of(repeat));
        repeated
            .expect_code(code)
            .map_err(|complaint| format!("the command does not repeat the check: {complaint}"))?;
        self.followed.insert("repeat".to_owned());
        for (kind, lead) in [
            ("isolation level", "the transactions satisfy: "),
            ("guarantee", "weaker guarantees: "),
        ] {
            let Some((_, names)) = lines().find_map(|line| line.split_once(lead)) else { continue };
            let level = names.split([' ', ',', ';', '.']).next().unwrap();
            let weaker = self.check(repeated.arguments_with(&[words(&["--consistency", level])]));
            weaker
                .expect_code(0)
                .map_err(|complaint| format!("a note calls {level} satisfied: {complaint}"))?;
            self.followed.insert(format!("weaker {kind}"));
        }
        Ok(())
    }
}
