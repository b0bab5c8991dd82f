//! `stays-available`: a system's promise to serve writes while a minority is broken.

use labrys_checker::lasting::{Harm, LastingFault};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Description, all_options};

/// `true`, or `{ except = […] }`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "`stays-available` must be true, false or { except = […] }. An exception is the \
                 name of a lasting fault, or { faults = […], if = \"NAME=VALUE\" }"
)]
pub enum StaysAvailable {
    /// Under every lasting fault, or under none.
    Whether(bool),
    /// Under all but some.
    Limited {
        /// The lasting faults under which it need not.
        except: Vec<Exception>,
    },
}

impl Default for StaysAvailable {
    fn default() -> StaysAvailable {
        StaysAvailable::Whether(false)
    }
}

/// `"KIND[:ROLE]"`, or `{ faults = ["KIND[:ROLE]"], if = "NAME=VALUE" }`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
pub enum Exception {
    /// A lasting fault, such as `deaf:leader`.
    Always(String),
    /// Lasting faults that are exceptions only with some options.
    Conditional {
        /// The lasting faults. By default, all.
        faults: Option<Vec<String>>,
        /// They are exceptions only if this option has this value, as `NAME=VALUE`.
        #[serde(rename = "if")]
        only_if: Option<String>,
        /// They are no exceptions if this option has this value, as `NAME=VALUE`.
        unless: Option<String>,
    },
}

impl Exception {
    fn faults(&self) -> Result<Vec<LastingFault>, String> {
        match self {
            Exception::Always(name) => Ok(vec![name.parse()?]),
            Exception::Conditional { faults: Some(names), .. } => {
                names.iter().map(|name| name.parse()).collect()
            }
            Exception::Conditional { faults: None, .. } => {
                Ok(Harm::ALL.map(|harm| LastingFault { harm, victim: None }).to_vec())
            }
        }
    }

    /// Returns each of its conditions, and whether that must hold.
    fn conditions(&self) -> Vec<(&str, bool)> {
        let Exception::Conditional { only_if, unless, .. } = self else { return Vec::new() };
        let both = [(only_if, true), (unless, false)].into_iter();
        both.filter_map(|(option, holds)| Some((option.as_deref()?, holds))).collect()
    }
}

impl Description {
    /// Returns the exceptions to the promise with these `options`, or `None` if there is no
    /// promise. If the options of the nodes are not known, every exception applies.
    pub fn exceptions_to_availability(
        &self,
        options: Option<&[String]>,
    ) -> Option<Vec<LastingFault>> {
        let exceptions = match &self.stays_available {
            StaysAvailable::Whether(promises) => return promises.then(Vec::new),
            StaysAvailable::Limited { except } => except,
        };
        let values = options.and_then(|options| all_options(self, options).ok());
        let is_met = |(option, must_hold): (&str, bool)| {
            values.as_ref().is_none_or(|values| {
                values.iter().any(|(name, value)| format!("{name}={value}") == option) == must_hold
            })
        };
        let applying = exceptions.iter().filter(|it| it.conditions().into_iter().all(is_met));
        Some(applying.flat_map(|it| it.faults().expect("the description was checked")).collect())
    }

    pub(super) fn check_availability(&self) -> Result<(), String> {
        let StaysAvailable::Limited { except } = &self.stays_available else { return Ok(()) };
        let check = |exception: &Exception| {
            exception.faults()?;
            for (option, _) in exception.conditions() {
                let (name, value) =
                    option.split_once('=').ok_or(format!("`{option}` is not NAME=VALUE"))?;
                // `other-options` would accept a misspelt name, which then never has the value.
                if !self.options.contains_key(name) {
                    return Err(format!(
                        "`{name}` is not in `options`. Declare it with its default"
                    ));
                }
                self.check_option(name, value)?;
            }
            Ok(())
        };
        except.iter().try_for_each(check).map_err(|it: String| format!("`stays-available`: {it}"))
    }
}
