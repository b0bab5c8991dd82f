//! The value of `--hosts`: a file, or the names by which ssh knows the machines.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Inventory, MAX_MACHINES, Machine, is_name};

impl Inventory {
    /// Reads a `hosts.toml`, or a list such as `n1,n2,root@n3=10.0.0.3`. An entry may end with the
    /// node's address.
    pub fn of_argument(text: &str) -> Result<Inventory, String> {
        // No name of a machine has a slash.
        if Path::new(text).is_file() || text.contains('/') || text.ends_with(".toml") {
            return text.parse();
        }
        let entries = text.split([',', ' ', '\n']).filter(|entry| !entry.is_empty());
        let entries: Vec<_> = entries.map(|it| it.split_once('=').unwrap_or((it, ""))).collect();
        if !(1..=MAX_MACHINES).contains(&entries.len()) {
            return Err(format!(
                "give a hosts.toml, or up to {MAX_MACHINES} names, as in n1,n2,n3"
            ));
        }
        let mut targets = BTreeSet::new();
        for (target, _) in &entries {
            // ssh would parse a leading dash as an option.
            if target.is_empty() || target.starts_with('-') {
                return Err(format!("`{target}` is not the name of a machine"));
            }
            if !targets.insert(target) {
                return Err(format!("`{target}` is named twice. Each node needs its own machine"));
            }
        }
        let suits_node = |name: &&&str| is_name(name) && !labrys_faults::types::is_reserved(name);
        let keeps_names = targets.iter().all(suits_node);
        let machine = |(number, (target, address)): (usize, &(&str, &str))| Machine {
            name: if keeps_names { (*target).to_owned() } else { format!("n{number}") },
            address: (*address).to_owned(),
            ssh_address: Some((*target).to_owned()),
            ..Machine::default()
        };
        let machines = (1..).zip(&entries).map(machine).collect();
        Ok(Inventory { machines, has_only_names: true, ..Inventory::default() })
    }
}
