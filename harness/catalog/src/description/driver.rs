//! [`ChosenDriver`]: how a description gets the built-in client program of its protocol.

use std::collections::BTreeMap;

use super::{ClientKind, Description, Variables};
use crate::drivers::{Driver, give_login, text_of};

/// More operations than a run has on one key.
const ENDLESS_KEY: u64 = 1_000_000;

/// The driver of a description, with the settings that it gets.
#[derive(Clone, Debug, PartialEq)]
pub struct ChosenDriver {
    /// The driver.
    pub driver: &'static Driver,
    /// The settings in `client`, with their variables.
    pub settings: toml::Value,
}

impl ChosenDriver {
    /// Returns the settings as texts, with the variables of a node.
    pub fn settings_for(&self, variables: &Variables) -> BTreeMap<String, String> {
        let table = self.settings.as_table().into_iter().flatten();
        table.map(|(name, value)| (name.clone(), variables.fill(&text_of(value)))).collect()
    }
}

impl Description {
    /// Fills in what the description may leave to its client's protocol.
    pub(super) fn take_defaults_of_driver(&mut self) {
        let driver = match &self.client {
            ClientKind::Protocol { name, .. } => Driver::named(name),
            ClientKind::Program(_) | ClientKind::None => None,
        };
        // A server may lack what the further workloads of a twin need.
        let Some(driver) = driver.filter(|driver| !driver.has_native_twin) else {
            if self.workloads.is_empty() {
                self.workloads.push(labrys_workloads::register::NAME.to_owned());
            }
            return;
        };
        if self.workloads.is_empty() {
            self.workloads = driver.workloads.iter().map(|name| (*name).to_owned()).collect();
        }
        if self.consistency.is_empty() {
            self.consistency.extend(driver.consistency.map(str::to_owned));
        }
        if driver.keeps_its_keys {
            self.defaults.ops_per_key.get_or_insert(ENDLESS_KEY);
        }
        if driver.workloads.contains(&"queue") {
            // Both clients acknowledge a message after they have got it, so it may come again.
            self.models.entry("queue".to_owned()).or_insert("total-queue".to_owned());
        }
    }

    /// Turns a protocol that needs a program into that program, and gives any other the `login`.
    pub(crate) fn choose_driver(&mut self) -> Result<(), String> {
        let ClientKind::Protocol { name, settings } = &mut self.client else { return Ok(()) };
        let settings_of_driver = settings.clone();
        let login = toml::Table::try_from(&self.login).expect("it has only texts");
        let is_native = give_login(name, settings, login);
        let Some(driver) = Driver::named(name) else { return Ok(()) };
        let python = vec!["python3".to_owned()];
        let is_further = |workload: &String| {
            workload != labrys_workloads::register::NAME && driver.workloads.contains(&&**workload)
        };
        if !driver.has_native_twin || !is_native {
            driver.check(settings).map_err(|problem| format!("`client.{name}`: {problem}"))?;
            if self.other_client.is_some() {
                return Err(format!(
                    "the client `{name}` is a program here, so it cannot have an `other-client`. \
                     Remove one of them"
                ));
            }
            self.client = ClientKind::Program(python);
        } else if self.other_client.is_none() && self.workloads.iter().any(is_further) {
            self.other_client = Some(python);
        } else {
            return Ok(());
        }
        self.driver = Some(ChosenDriver { driver, settings: settings_of_driver });
        let project = |requirement: &str| {
            let end = requirement.find(['=', '<', '>', '~', '[', ' ']).unwrap_or(requirement.len());
            requirement[..end].to_lowercase()
        };
        // The description may ask for another version.
        if let Some(package) = driver.package
            && self.python_packages.iter().all(|listed| project(listed) != project(package))
        {
            self.python_packages.push(package.to_owned());
        }
        Ok(())
    }
}
