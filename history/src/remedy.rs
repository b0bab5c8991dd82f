//! [`Remedy`]: the option that gets past a refusal.

use crate::{OrderBy, Outcome, ReadOptions, Text, argument};

/// An option that gets past a refusal. Its names are those of the user's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The field does not affect the verdict.
    IgnoreField(Text),
    /// The field stands for this standard one.
    Field(Text, &'static str),
    /// The field is a time in a unit that only the user knows.
    NameUnit {
        /// Its name in the file.
        field: Text,
        /// Its standard name.
        standard: &'static str,
    },
    /// The first function stands for the second.
    Function(Text, Text),
    /// The code stands for this outcome, or for one that only the user knows.
    Outcome(Text, Option<Outcome>),
    /// This order is the true one.
    OrderBy(OrderBy),
}

impl Remedy {
    /// Returns the option, quoted for a shell. What the user must fill in is in capitals.
    #[must_use]
    pub fn argument(&self) -> String {
        match self {
            Remedy::IgnoreField(field) => argument("ignore-field", field),
            Remedy::Field(field, standard) => argument("field", &format!("{field}={standard}")),
            Remedy::NameUnit { field, standard } => {
                argument("field", &format!("{field}={standard}_UNIT"))
            }
            Remedy::Function(from, to) => argument("function", &format!("{from}={to}")),
            Remedy::Outcome(code, outcome) => {
                argument("outcome", &format!("{code}={}", outcome.map_or("OUTCOME", Outcome::name)))
            }
            Remedy::OrderBy(order_by) => argument("order-by", order_by.name()),
        }
    }

    /// Adds the option to `options`, to find out what else a file needs. What the user must fill in
    /// gets an arbitrary value, so no verdict may rest on the result.
    pub fn try_in(&self, options: &mut ReadOptions) {
        match self {
            Remedy::IgnoreField(field) => {
                options.ignore_fields.insert(field.to_string());
            }
            Remedy::Field(field, standard) => {
                options.fields.insert(field.to_string(), (*standard).to_owned());
            }
            Remedy::NameUnit { field, standard } => {
                options.fields.insert(field.to_string(), format!("{standard}_ns"));
            }
            Remedy::Function(from, to) => {
                options.functions.insert(from.to_string(), to.to_string());
            }
            Remedy::Outcome(code, outcome) => {
                options.outcomes.insert(code.to_string(), outcome.unwrap_or(Outcome::Info));
            }
            Remedy::OrderBy(order_by) => options.order_by = Some(*order_by),
        }
    }
}

/// Why a record cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// What is wrong, and how to fix it.
    pub message: String,
    /// The option that gets past it, if there is one.
    pub remedy: Option<Remedy>,
}

impl From<String> for Refusal {
    fn from(message: String) -> Refusal {
        Refusal { message, remedy: None }
    }
}

impl From<&str> for Refusal {
    fn from(message: &str) -> Refusal {
        message.to_owned().into()
    }
}
