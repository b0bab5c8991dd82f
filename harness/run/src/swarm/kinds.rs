//! Picks the fault kinds of a run.

use std::collections::BTreeSet;
use std::time::Duration;

use labrys_config::milliseconds;
use labrys_faults::plan::{FaultKind, HANDOVERS, MINIMUM_INTERVAL_MS, TRIAL};
use labrys_faults::types::Family;
use labrys_seed::Rng;
use labrys_workloads::{lease, lock, register, watch};
use rand::seq::IndexedRandom as _;

use super::tables::{self, LeaseFaults};
use super::{COMPACTING, Swarm};

impl Swarm<'_> {
    /// Picks fault kinds: random ones, and those that the run's workload and the system's roles
    /// call for.
    pub(super) fn nemesis(
        &self,
        nodes: usize,
        workload: Option<&str>,
        mut excluded: BTreeSet<&str>,
        time_limit: Option<Duration>,
    ) -> Vec<String> {
        if self.has_handovers {
            return vec![HANDOVERS.to_owned()];
        }
        if workload == Some(watch::NAME) {
            excluded.extend(COMPACTING);
        }
        let is_possible =
            |name: &str| self.has_kind(name, nodes) && !excluded.contains(FaultKind::name_in(name));
        let has_leases = workload == Some(lease::NAME);
        let may_be_long = nodes > 2 && self.given.require_effect.is_none() && !self.has_interval();
        let conditional = self
            .conditional_kinds(workload)
            .filter(|name| !excluded.contains(FaultKind::name_in(name)));
        let mut kinds: Vec<String> = if self.has_only_trials() {
            // A step that lasts for good belongs at the end, where its kind with the prefix is.
            let names: Vec<&str> = conditional.collect();
            let is_in_trial = |name: &str| {
                names.iter().any(|other| *other != name && FaultKind::name_in(other) == name)
            };
            let names = names.iter().filter(|name| !is_in_trial(name));
            names.map(|name| name.trim_start_matches(TRIAL).to_owned()).collect()
        } else if self.has_long_pauses() && is_possible(tables::PAUSE_FOR_LEASES) {
            let failover_ms = milliseconds(self.failover_time(&self.system_options().0));
            let interval_ms = lease::max_ttl_ms(failover_ms).saturating_add(failover_ms);
            vec![format!("{}={interval_ms}ms", tables::PAUSE_FOR_LEASES)]
        } else if let Some(time_limit) = time_limit
            && may_be_long
            && self.has_family(Family::Partition)
            && is_possible("partition:one")
            && self.pick("long partition", tables::LONG_PARTITION)
        {
            let interval_ms = (time_limit / 2).as_millis().max(MINIMUM_INTERVAL_MS.into());
            let trials = self.trials(tables::TRIALS_AFTER_LONG_PARTITION, &is_possible);
            [format!("partition:one={interval_ms}ms")].into_iter().chain(trials).collect()
        } else if self.lease_faults() != LeaseFaults::Random
            && tables::KINDS_FOR_LEASES.iter().all(|name| is_possible(name))
        {
            tables::KINDS_FOR_LEASES.iter().map(|name| (*name).to_owned()).collect()
        } else {
            let random = self.random_kinds(is_possible).into_iter();
            let restarts =
                if self.description.has_data_directory() { tables::FINAL_RESTARTS } else { &[] };
            random
                .chain(self.trials(restarts, &is_possible).take(1))
                .chain(conditional.map(str::to_owned))
                .collect()
        };
        let mut further: Vec<(Family, String)> = Vec::new();
        let has_ttls = has_leases || workload == Some(lock::NAME);
        if has_ttls && !self.has_own_clock() {
            further
                .extend(tables::CLOCK_KINDS_FOR_TTLS.map(|name| (Family::Clock, name.to_owned())));
        }
        // The other kinds target leaders and the largest groups, and so may never hit a gateway or
        // a coordinator.
        if self.description.roles.len() > 1 {
            further.extend(self.description.roles.keys().map(|role| {
                let family = self.pick(&format!("kind for {role}"), tables::KINDS_FOR_ROLES);
                (family, format!("{family}:one of {role}"))
            }));
        }
        for (family, name) in further {
            if self.has_family(family) && is_possible(&name) && !kinds.contains(&name) {
                kinds.push(name);
            }
        }
        kinds.extend(self.own_kinds());
        if self.has_only_trials() {
            kinds = self.list_of_trials(kinds, &is_possible);
        } else {
            self.add_message_kinds(&mut kinds);
        }
        if kinds.is_empty() { vec!["none".to_owned()] } else { kinds }
    }

    /// Picks the faults of a `lease` run. Those of any other run are random.
    fn lease_faults(&self) -> LeaseFaults {
        let is_free = self.is_planned() && self.given.require_effect.is_none();
        if is_free && self.workload().as_deref() == Some(lease::NAME) {
            self.pick("kinds for leases", tables::LEASE_FAULTS)
        } else {
            LeaseFaults::Random
        }
    }

    /// Returns whether the run only pauses the leader, for about as long as a lease.
    pub(super) fn has_long_pauses(&self) -> bool {
        self.lease_faults() == LeaseFaults::LongPauses
            && !self.has_interval()
            && self.has_kind(tables::PAUSE_FOR_LEASES, tables::NODES_FOR_TRIALS)
            && !self.system_options().1.contains(FaultKind::name_in(tables::PAUSE_FOR_LEASES))
    }

    /// Returns the user's own faults and commands that belong in default runs, as far as this
    /// testbed and this machine have what they need.
    fn own_kinds(&self) -> Vec<String> {
        let is_possible = |name: &String| {
            // A malformed name is reported with the configuration.
            let family = name.parse::<FaultKind>().ok().and_then(|kind| kind.family());
            family.is_none_or(|family| {
                self.given.capabilities().can_inject(family)
                    && !self.machine.missing.contains(&family)
            })
        };
        let faults = self.given.own_faults.iter().flat_map(|faults| &faults.0);
        let faults = faults
            .filter(|(_, fault)| fault.by_default && fault.needs.iter().flatten().all(is_possible));
        let commands = self.given.commands.iter().flat_map(|commands| commands.default_names());
        faults.map(|(name, _)| name.as_str()).chain(commands).map(str::to_owned).collect()
    }

    /// Picks the kinds that do not depend on the families which the description lists.
    fn conditional_kinds(&self, workload: Option<&str>) -> impl Iterator<Item = &'static str> {
        let testbed = self.given.capabilities();
        let steps_clocks =
            testbed.has_virtual_time && !self.description.relies_on_clocks && !self.has_own_clock();
        let upgrades = self.description.upgrade_to.is_some() && testbed.is_local;
        let may_have_jobs = self.description.is_service() && workload != Some(register::NAME);
        let steps = if may_have_jobs { tables::SERVICE_CLOCK_STEPS } else { tables::CLOCK_STEPS };
        let upgrade = (upgrades && self.pick("upgrade", tables::UPGRADES)).then_some("upgrade");
        let step = if steps_clocks { self.pick("clock-step", steps) } else { &[] };
        step.iter().copied().chain(upgrade)
    }

    /// Returns the kinds of a run that has only trials. Its time is short, so even seeds take turns
    /// in which rows of the table come first, and which of the kinds that the run `calls_for`.
    fn list_of_trials(
        &self,
        mut calls_for: Vec<String>,
        is_possible: &impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let turn = (self.turn / 2).wrapping_sub(1) as usize;
        let mut rows = tables::OTHER_TRIALS;
        rows.rotate_left(turn % tables::OTHER_TRIALS.len());
        let start = turn.wrapping_mul(tables::CALLED_FOR_FIRST).checked_rem(calls_for.len());
        calls_for.rotate_left(start.unwrap_or(0));
        let mut called_for = calls_for.iter().map(|name| format!("{TRIAL}{name}"));
        let mut kinds: Vec<String> = called_for.by_ref().take(tables::CALLED_FOR_FIRST).collect();
        kinds.extend(rows.into_iter().flat_map(|row| self.trials(row, is_possible)));
        kinds.extend(called_for);
        kinds.extend(self.trials(tables::TRIALS_AT_POINTS, is_possible));
        kinds
    }

    /// Returns the kinds of `table` that the run can have, as kinds of trials.
    fn trials(
        &self,
        table: &[(Family, &str)],
        is_possible: &impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = String> {
        let possible = table.iter().filter(|(of, name)| self.has_family(*of) && is_possible(name));
        possible.map(|(_, name)| format!("{TRIAL}{name}"))
    }

    fn add_message_kinds(&self, kinds: &mut Vec<String>) {
        let is_favoured = self.pick("messages", tables::FAVOURS_MESSAGES);
        let is_service = self.description.is_service();
        if !self.given.capabilities().sees_messages
            || self.description.roles.len() < 2
            || !(is_favoured || is_service)
        {
            return;
        }
        if is_favoured && is_service && self.given.require_effect.is_none() {
            kinds.clear();
        }
        kinds.extend(tables::MESSAGE_KINDS.map(str::to_owned));
    }

    /// Picks fault kinds from a random subset of the families.
    fn random_kinds(&self, is_possible: impl Fn(&str) -> bool) -> Vec<String> {
        let mut offered = Vec::new();
        for &(family, percent, kinds) in tables::KINDS.iter().chain(tables::FURTHER_KINDS) {
            let is_drawn =
                self.stratified(&format!("with {}", kinds[0].1), 100) < u64::from(percent);
            let mut kinds = kinds.to_vec();
            kinds.retain(|(_, name)| self.has_family(family) && is_possible(name));
            let is_chosen = self.is_required(family) || is_drawn;
            if !kinds.is_empty() {
                offered.push((is_chosen, self.some_of(family, kinds)));
            }
        }
        let has_chosen = offered.iter().any(|(is_chosen, _)| *is_chosen);
        let chosen = offered.into_iter().filter(|(is_chosen, _)| *is_chosen || !has_chosen);
        chosen.flat_map(|(_, kinds)| kinds).collect()
    }

    fn some_of(&self, family: Family, mut kinds: Vec<(u32, &str)>) -> Vec<String> {
        let mut rng = self.rng(&format!("kinds of {family}"));
        let how_many = weighted(tables::KINDS_PER_ROW, &mut rng).min(kinds.len());
        let mut chosen = Vec::new();
        for _ in 0..how_many {
            let name = weighted(&kinds, &mut rng);
            kinds.retain(|(_, other)| *other != name);
            chosen.push(name.to_owned());
        }
        chosen
    }
}

/// Picks a choice with probability proportional to its weight.
fn weighted<T: Copy>(choices: &[(u32, T)], rng: &mut Rng) -> T {
    match choices.choose_weighted(rng, |(weight, _)| *weight) {
        Ok((_, choice)) => *choice,
        Err(error) => unreachable!("every table has a row with a weight: {error}"),
    }
}
