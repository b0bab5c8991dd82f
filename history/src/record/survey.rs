//! Collects the non-standard fields of a file, with examples.
//!
//! A field could have any role that its records leave free and that the types of its values allow. Its name is never taken as a hint.

use std::collections::{BTreeMap, BTreeSet};

use super::field::{Field, NAMES, Role, split_unit};
use crate::diagnostic::visible;
use crate::functions::standard;
use crate::proposal::{Need, Proposal};
use crate::times::Time;
use crate::{ReadOptions, Text, Value, code};

/// The number of fields that a message lists, and the number of values that it shows for each.
const LISTED: usize = 12;
const EXAMPLES: usize = 2;

/// A record that has non-standard fields.
pub(crate) struct Sighting {
    /// The fields, by their dotted path.
    pub(super) fields: Vec<(Text, Value)>,
    /// The roles of its standard fields.
    pub(super) roles: BTreeSet<Role>,
    /// Whether it has nothing that an operation has, like a header with the test's parameters.
    pub(super) is_bare: bool,
    pub(super) f: Option<String>,
}

/// What is known about the non-standard fields of a file.
#[derive(Default)]
pub(crate) struct Survey {
    /// The offset of the first sighting.
    pub(crate) offset: Option<usize>,
    /// The functions of the sightings.
    pub(crate) functions: BTreeSet<String>,
    columns: BTreeMap<Text, Column>,
}

/// One field, over all records that have it.
#[derive(Default)]
struct Column {
    /// The roles that other fields have in some of those records.
    taken: BTreeSet<Role>,
    /// Its first distinct values.
    examples: Vec<Value>,
}

impl Survey {
    pub(crate) fn add(&mut self, sighting: Sighting, offset: usize) {
        self.offset.get_or_insert(offset);
        self.functions.extend(sighting.f);
        for (path, value) in sighting.fields {
            let column = self.columns.entry(path).or_default();
            column.taken.extend(&sighting.roles);
            if column.examples.len() < EXAMPLES && !column.examples.contains(&value) {
                column.examples.push(value);
            }
        }
    }

    pub(crate) fn fields(&self) -> Vec<String> {
        self.columns.keys().map(Text::to_string).collect()
    }

    /// Returns whether some field holds the name of a standard function.
    pub(crate) fn has_functions(&self) -> bool {
        let names = self.columns.values().flat_map(|column| &column.examples).filter_map(Value::as_name);
        names.chain(self.functions.iter().map(String::as_str)).any(|name| standard(name).is_some())
    }

    /// Returns one need for all the fields, so that the user can map them in one step.
    pub(crate) fn need(&self, options: &ReadOptions) -> Need {
        let names: Vec<String> = self.columns.keys().take(LISTED).map(visible).collect();
        let more = if self.columns.len() > LISTED { ", …" } else { "" };
        let mut problem = format!("found fields that are not standard: {}{more}", names.join(", "));
        for (path, column) in self.columns.iter().take(LISTED) {
            problem += &format!("\n  {}", column.describe(path, options));
        }
        let name = match &self.fields()[..] {
            [only] => only.clone(),
            _ => Need::ANY_NAME.to_owned(),
        };
        let roles = NAMES.iter().map(|(role, _)| *role);
        let roles = roles.filter(|role| self.columns.values().any(|column| self.allows(column, *role)));
        let mappings = roles.map(|role| Proposal::Field(name.clone(), role.name().to_owned()));
        Need::new(problem, mappings.chain([Proposal::Ignore(name.clone())]))
    }

    /// Returns whether `column` could have `role`.
    fn allows(&self, column: &Column, role: Role) -> bool {
        let is_free = |role: Role| !column.taken.contains(&role);
        let all = |fits: fn(&Value) -> bool| column.examples.iter().all(fits);
        let occurs_in = |functions: &[&str]| functions.iter().any(|f| self.functions.contains(*f));
        let are_times = all(|value| Time::of(value).is_some());
        let may_be_events = is_free(Role::Start) && is_free(Role::End);
        let fits = match role {
            Role::F | Role::Key | Role::Value | Role::Result | Role::Status | Role::Error => true,
            Role::Process => all(|value| value.as_int().is_some() || value.as_name().is_some()),
            Role::Type => may_be_events,
            Role::Expected | Role::New => occurs_in(&["cas"]),
            Role::From | Role::To => occurs_in(&["transfer"]),
            Role::Amount => occurs_in(&["transfer"]) && is_free(Role::Value),
            Role::Ok | Role::Found | Role::Unknown => {
                all(|value| matches!(value, Value::Bool(_) | Value::Int(0 | 1)))
            }
            Role::Index | Role::Time => are_times && may_be_events,
            Role::Start | Role::End => are_times && is_free(Role::Time),
            Role::Duration => are_times && is_free(Role::Time) && is_free(Role::End),
            // For the verdict, this is the same as ignoring the field.
            Role::Node => false,
        };
        fits && is_free(role)
    }
}

impl Column {
    fn describe(&self, path: &str, options: &ReadOptions) -> String {
        let examples: Vec<String> = self.examples.iter().map(visible).collect();
        let mut text = format!("`{}` is e.g. {}", visible(path), examples.join(" or "));
        if let Some(field) = Field::named(options.fields.get(path).map_or(path, String::as_str))
            && self.taken.contains(&field.role)
        {
            text += &format!(". Another field gives a different {}", field.role.name());
        } else if let Some(Value::Map(entries)) = self.examples.first()
            && let Some((inner, _)) = entries.iter().next()
        {
            text += &format!(
                ". Options can also name its parts, such as `{}.{}`",
                visible(path),
                visible(code(inner))
            );
        }
        text
    }
}

/// Returns what the field `name` holds.
pub(crate) fn describe_field(name: &str) -> String {
    let Some(field) = Field::named(name) else { return format!("the model's field {name}") };
    let description = match field.role {
        Role::Process => "the client that performed the operation",
        Role::Type => "whether the event is an invocation or a completion",
        Role::F => "the function, such as read or write",
        Role::Key => "the object; operations on different objects are independent",
        Role::Value => "the argument, or what a read returned",
        Role::Result => "what the operation returned",
        Role::Expected => "the value that a cas expects",
        Role::New => "the value that a cas writes",
        Role::From => "the account that pays",
        Role::To => "the account that is paid",
        Role::Amount => "the amount",
        Role::Status => "how the operation ended",
        Role::Error => "why the operation did not succeed",
        Role::Ok => "whether the operation succeeded",
        Role::Found => "whether a read found its key",
        Role::Unknown => "whether the outcome is unknown",
        Role::Index => "the position of the event in the history",
        Role::Time => "the time of the event",
        Role::Start => "when the operation began",
        Role::End => "when the operation ended",
        Role::Duration => "how long the operation took",
        Role::Node => "the node that served the operation",
    };
    match split_unit(name) {
        Some((_, unit, _)) if field.role.is_time() => format!("{description}, in {unit}"),
        _ => description.to_owned(),
    }
}
