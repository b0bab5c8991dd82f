//! Picks the values of the system's own options, and finds what they rule out.

use std::collections::BTreeSet;

use labrys_catalog::description::Choice;
use labrys_config::{ClockMechanism, TestOptions, merge_options, name_of, tolerated_families};
use labrys_faults::plan::FaultKind;

use super::{Swarm, liveness_check, tables};

impl<'a> Swarm<'a> {
    /// Returns the features of the run that the user chose: fault kinds, the liveness check and the
    /// testbed. They have the names that `unless` uses in a description.
    fn features(&self) -> BTreeSet<&str> {
        let mut names: BTreeSet<&str> =
            self.given.nemesis.iter().flatten().map(|entry| FaultKind::name_in(entry)).collect();
        if names.contains("all") {
            names.extend(tolerated_families().map(|name| -> &str { name }));
        }
        if self.has_handovers {
            names.extend(tables::KINDS_OF_HANDOVERS);
        }
        // Under libfaketime, the clock jumps slightly whenever its rate changes, so using it counts
        // as choosing `clock-jump`.
        if self.given.clock_by == Some(ClockMechanism::Libfaketime) {
            names.insert("clock-jump");
        }
        names.extend(self.given.inbound_cut.map(liveness_check));
        names.insert(self.given.testbed.unwrap_or_default().name());
        names
    }

    /// Picks a value for each system option that has a `draw` list. Also returns the features that
    /// must not be combined with the picked values or with those that the user set.
    pub(super) fn system_options(&self) -> (Vec<String>, BTreeSet<&'a str>) {
        let given = self.given.option.clone().unwrap_or_default();
        let run = self.features();
        let is_possible = |option: &String| given.contains(option) || !is_given(self.given, option);
        let is_allowed = |choice: &&Choice| {
            // An explicit fault list is not inspected here, so if there is one, any value with an
            // `unless` is ruled out.
            let is_known = self.given.faults.is_none() || choice.unless.is_empty();
            is_known
                && !choice.unless.iter().any(|name| run.contains(name.as_str()))
                && choice.with.iter().all(is_possible)
        };
        let mut needed = Vec::new();
        let mut drawn = Vec::new();
        let mut excluded = BTreeSet::new();
        for (name, option) in &self.description.options {
            let choices: Vec<&Choice> = option.draw.iter().filter(is_allowed).collect();
            // An attached cluster is already configured.
            let is_free = !is_given(self.given, name) && self.given.capabilities().starts_nodes;
            let index = self.stratified(&format!("option {name}"), choices.len() as u64);
            let chosen = if is_free { choices.get(index as usize).copied() } else { None };
            let of_user = option
                .draw
                .iter()
                .filter(|choice| given.contains(&format!("{name}={}", choice.value)));
            excluded.extend(
                of_user.chain(chosen).flat_map(|choice| &choice.unless).map(String::as_str),
            );
            if let Some(choice) = chosen {
                drawn.push(format!("{name}={}", choice.value));
                needed.extend(choice.with.iter().cloned());
            }
        }
        (merge_options(Some(needed), Some(drawn)).unwrap_or_default(), excluded)
    }
}

/// Returns whether the user set the system option named in `option` (`NAME=VALUE`).
fn is_given(given: &TestOptions, option: &str) -> bool {
    given.option.iter().flatten().any(|other| name_of(other) == name_of(option))
}
