//! Parses and validates the fault options: `--nemesis`, `--require-effect` and `--faults`. Faults
//! are either planned from the seed, using the kinds in `--nemesis`, or listed explicitly with
//! `--faults`. Each kind, such as `partition-halves`, belongs to a family, such as `partition`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use labrys_faults::input::MAX_TOML_BYTES;
use labrys_faults::plan::{FaultKind, FaultList, MINIMUM_INTERVAL_MS};
use labrys_faults::types::{Family, Fault, RestartData};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::support::{AGENT_LIMITATION, Needs};
use super::{ConfigError, TestConfig, TestOptions, check, invalid, name_of};

/// Returns the fault families that a correct system must tolerate. `--nemesis all` selects each one
/// that the testbed supports.
pub fn tolerated_families() -> impl Iterator<Item = &'static str> {
    Family::ALL
        .into_iter()
        .filter(|family| ![Family::Restart, Family::Reboot, Family::Message].contains(family))
        .map(Family::name)
}

/// The mechanism for clock faults.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ClockMechanism {
    /// Use the clock control of the system under test. With `real-clock` in hosts.toml, set the
    /// machines' clocks instead
    Own,
    /// Change the wall clock of the node's process with libfaketime. The program must be
    /// dynamically linked, and not written in Go
    Libfaketime,
}

/// Reads the `--faults` file. Rejects an empty list, because the run would then silently plan its
/// own faults instead of having none.
pub(super) fn read_faults(path: &str) -> Result<FaultList, String> {
    let faults = FaultList::read(Path::new(path)).map_err(|error| error.to_string())?;
    if faults.0.is_empty() {
        return Err(format!(
            "{path}: the list of faults is empty. To run without faults, use --nemesis none"
        ));
    }
    // The run records them in its `test.toml`, which must stay readable.
    let recorded = TestOptions { faults: Some(faults.clone()), ..TestOptions::default() };
    let recorded = toml::to_string(&recorded).map_err(|error| format!("{path}: {error}"))?;
    if recorded.len() as u64 > MAX_TOML_BYTES / 2 {
        return Err(format!(
            "{path}: its {} faults take more than the limit of {} MiB as TOML. Keep fewer",
            faults.0.len(),
            MAX_TOML_BYTES >> 21
        ));
    }
    Ok(faults)
}

/// Rejects an interval that is too short for the planner.
pub(super) fn check_interval(option: &'static str, interval: Duration) -> Result<(), ConfigError> {
    check(
        interval >= Duration::from_millis(MINIMUM_INTERVAL_MS),
        option,
        format!(
            "{} is too short. Use at least {MINIMUM_INTERVAL_MS}ms",
            humantime::format_duration(interval)
        ),
    )
}

/// The node that can send but not receive during the liveness check at the end of a run.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum InboundCut {
    /// No such check
    None,
    /// The leader. Its heartbeats still suppress elections, but the other nodes must elect a new
    /// leader
    Leader,
    /// A follower. It starts elections repeatedly, but the other nodes must keep their leader
    Follower,
    /// A follower that is then removed from the cluster and never learns of its removal. The other
    /// nodes must keep their leader
    Removed,
}

impl InboundCut {
    /// How long a node must stay the leader to count as stable, as a multiple of the failover time.
    /// It spans several elections, so that a node that disrupts the leader has time to do so.
    pub const STABLE_FAILOVER_TIMES: u32 = 10;

    /// The fault kind that [`InboundCut::Removed`] needs.
    pub const REMOVAL: &str = "membership-remove";

    /// Returns the value of `--inbound-cut`.
    pub fn name(self) -> &'static str {
        match self {
            InboundCut::None => "none",
            InboundCut::Leader => "leader",
            InboundCut::Follower => "follower",
            InboundCut::Removed => "removed",
        }
    }

    /// Describes the fault applied to `node`.
    pub fn describe(self, node: &str) -> String {
        format!("with --inbound-cut {}, {node} could send but not receive", self.name())
    }

    /// Describes a failure of the check with `node` cut off.
    pub fn describe_failure(self, node: &str) -> String {
        let symptom = match self {
            InboundCut::Leader => "the other nodes did not replace it",
            InboundCut::None | InboundCut::Follower | InboundCut::Removed => {
                "the other nodes found no stable leader"
            }
        };
        format!("{}, and {symptom}", self.describe(node))
    }
}

impl TestConfig {
    /// Returns whether any faults are configured.
    pub fn has_faults(&self) -> Result<bool, ConfigError> {
        Ok(!self.faults.0.is_empty() || !self.fault_kinds()?.is_empty())
    }

    /// Returns whether the run has faults that the user has not chosen.
    #[must_use]
    pub fn has_default_faults(&self) -> bool {
        self.require_effect.is_empty() && self.faults.0.is_empty() && self.has_scheduled_faults()
    }

    /// Returns the distinct fault kinds to plan, with `all` expanded to the families that the
    /// testbed supports.
    pub fn fault_kinds(&self) -> Result<Vec<FaultKind>, ConfigError> {
        let names = self.nemesis.iter().map(|entry| name_of(entry));
        let mut kinds: Vec<FaultKind> = Vec::new();
        for name in names.filter(|name| *name != "none") {
            let names = match name {
                "all" => {
                    let ours = tolerated_families().filter_map(|family| self.kind_for_all(family));
                    ours.map(|name| -> &str { name }).chain(self.own_default_kinds()).collect()
                }
                name => vec![name],
            };
            // `all` skips unsupported kinds. But on an attached cluster that forbids all faults,
            // `all` is an error.
            let skips_unsupported =
                name == "all" && (self.capabilities().starts_nodes || self.hosts.faults);
            for name in names {
                let kind = self.parse_kind(name).map_err(|error| invalid("--nemesis", error))?;
                let problem = self.why_unsupported(&Needs::of_kind(&kind)).or_else(|| {
                    kind.is_handovers().then(|| self.why_unsupported(&Needs::of_crashes(&kind)))?
                });
                match problem.or_else(|| self.why_own_is_unsupported(kind.name())) {
                    Some(_) if skips_unsupported => {}
                    Some(problem) => return Err(invalid("--nemesis", problem)),
                    None if kinds.contains(&kind) => {}
                    None => kinds.push(kind),
                }
            }
        }
        Ok(kinds)
    }

    /// Returns the user's own faults and commands that default runs and `--nemesis all` include.
    pub fn own_default_kinds(&self) -> impl Iterator<Item = &str> {
        let faults = self.own_faults.0.iter().filter(|(_, fault)| fault.by_default);
        faults.map(|(name, _)| name.as_str()).chain(self.commands.default_names())
    }

    /// Returns the kinds from which faults are planned. Explicit faults replace them.
    pub(super) fn planned_kinds(&self) -> Result<Vec<FaultKind>, ConfigError> {
        if self.faults.0.is_empty() { self.fault_kinds() } else { Ok(Vec::new()) }
    }

    pub(super) fn listed_faults(&self) -> impl Iterator<Item = &Fault> {
        self.faults.0.iter().map(|timed| &timed.fault)
    }

    /// Returns the families of the explicit faults, or else of the planned kinds.
    fn requested_families(&self) -> Result<BTreeSet<Family>, ConfigError> {
        let mut families = self.faults.families();
        families.extend(self.planned_kinds()?.iter().filter_map(FaultKind::family));
        Ok(families)
    }

    /// Returns the fault kinds that `--nemesis` gives their own interval, as in `kill=3s`.
    pub fn kind_intervals(&self) -> Result<Vec<(FaultKind, Duration)>, ConfigError> {
        let mut intervals = Vec::new();
        for (name, text) in self.nemesis.iter().filter_map(|entry| entry.split_once('=')) {
            let interval = humantime::parse_duration(text).map_err(|error| {
                invalid(
                    "--nemesis",
                    format!("`{name}={text}`: {error}. Use a duration, e.g. kill=3s"),
                )
            })?;
            check_interval("--nemesis", interval)?;
            let only_this_kind = TestConfig { nemesis: vec![name.to_owned()], ..self.clone() };
            intervals
                .extend(only_this_kind.fault_kinds()?.into_iter().map(|kind| (kind, interval)));
        }
        Ok(intervals)
    }

    /// Returns the families of the names in `--require-effect`, sorted and distinct.
    pub fn required_families(&self) -> Result<Vec<Family>, ConfigError> {
        // The kinds must be valid even if explicit faults replace them.
        self.fault_kinds()?;
        let requested = self.requested_families()?;
        let mut required = BTreeSet::new();
        for name in
            self.require_effect.iter().filter(|name| !["all", "none"].contains(&name.as_str()))
        {
            let kind = self.parse_kind(name).map_err(|error| invalid("--require-effect", error))?;
            let family = kind.family().filter(|family| requested.contains(family));
            required.insert(family.ok_or_else(|| {
                invalid(
                    "--require-effect",
                    format!("this run has no `{name}` faults. Add them to --nemesis"),
                )
            })?);
        }
        Ok(required.into_iter().collect())
    }

    /// Checks that libfaketime is used only for local nodes.
    pub(super) fn check_clock_by(&self) -> Result<(), ConfigError> {
        check(
            self.clock_by == ClockMechanism::Own || self.capabilities().has_namespaces,
            "clock-by",
            format!(
                "`libfaketime` works only with --testbed netns. Remove `clock-by` for \
                 --testbed {}; for other machines see `real-clock` in docs/ssh.md",
                self.testbed
            ),
        )
    }

    /// Checks that:
    ///
    /// - `--inbound-cut` is possible;
    /// - the run can inject the planned kinds and the explicit faults;
    /// - the nodes and values of the explicit faults are in range.
    pub(super) fn check_faults(&self) -> Result<(), ConfigError> {
        check(
            self.inbound_cut == InboundCut::None || self.nodes > 2,
            "--inbound-cut",
            "the other nodes must be a majority. Use --nodes 3 or more",
        )?;
        check(
            self.inbound_cut == InboundCut::None || self.capabilities().starts_nodes,
            "--inbound-cut",
            "not supported on an attached cluster. Remove --inbound-cut or --attach",
        )?;
        check(
            self.inbound_cut != InboundCut::Removed
                || self.capabilities().can_inject(Family::Membership),
            "--inbound-cut",
            format!("`removed` does not work with --testbed {}: {AGENT_LIMITATION}", self.testbed),
        )?;
        for kind in self.planned_kinds()? {
            self.check_needs(&Needs::of_kind(&kind), "--nemesis")?;
        }
        for (position, fault) in (1..).zip(self.listed_faults()) {
            let needs = Needs::of_fault(fault, format!("fault {position} of the list"));
            self.check_needs(&needs, "--faults")?;
        }
        self.check_lasting_faults()?;
        self.check_reboots()?;
        self.check_end_of_faults()?;
        self.check_targets()?;
        self.faults.first_out_of_range().map_or(Ok(()), |problem| Err(invalid("--faults", problem)))
    }

    fn check_reboots(&self) -> Result<(), ConfigError> {
        let option = if self.faults.0.is_empty() { "--nemesis" } else { "--faults" };
        let families = self.requested_families()?;
        if !families.contains(&Family::Reboot) {
            return Ok(());
        }
        check(
            families.is_disjoint(&[Family::Disk, Family::PowerCut, Family::Clock].into()),
            option,
            "the disks and clocks of `disk`, `power-cut` and `clock` faults do not survive a \
             `reboot`. Test them in another run",
        )
    }

    /// Checks that the last explicit fault ends within `--recovery-timeout` after the time limit. A
    /// run lasts until its last fault is undone, so a later fault would keep the run going far
    /// beyond the limit.
    fn check_end_of_faults(&self) -> Result<(), ConfigError> {
        let latest = self.time_limit.saturating_add(self.recovery_timeout());
        let ends = self.faults.0.iter().map(|timed| timed.at_ms.saturating_add(timed.duration_ms));
        let end_ms = ends.max().unwrap_or(0);
        check(
            u128::from(end_ms) <= latest.as_millis(),
            "--faults",
            format!(
                "the last fault ends after {end_ms} ms, long after --time-limit ({}). Use a \
                 longer --time-limit",
                humantime::format_duration(self.time_limit)
            ),
        )
    }

    /// Returns whether some fault may restart a node with a different version of the system's
    /// program.
    pub fn has_upgrades(&self) -> Result<bool, ConfigError> {
        self.restarts_on(RestartData::OtherVersion)
    }

    /// Returns whether some fault copies a node's data, to restart the node on it later.
    pub fn copies_data(&self) -> Result<bool, ConfigError> {
        self.restarts_on(RestartData::Stale)
    }

    fn restarts_on(&self, wanted: RestartData) -> Result<bool, ConfigError> {
        let is_such =
            |fault: &Fault| matches!(fault, Fault::Restart { data, .. } if *data == wanted);
        let mut kinds = self.fault_kinds()?.into_iter().chain(self.needed_kinds()?);
        Ok(kinds.any(|kind| kind.restarts_on(wanted)) || self.listed_faults().any(is_such))
    }

    /// Checks that each name in a fault's target is the name of a node, of a replication group
    /// (`shard-2`), or of a role (`shard`), which stands for all of its groups.
    pub fn check_target_names(
        &self,
        groups: &[labrys_faults::types::Group],
    ) -> Result<(), ConfigError> {
        let of_groups = groups.iter().flat_map(|group| [group.role.clone(), group.name.clone()]);
        let known: BTreeSet<String> = self.node_names().into_iter().chain(of_groups).collect();
        let is_unknown = |name: &&str| !known.contains(*name);
        let hint = format!(
            "Use one of {}, or a target such as `leader` (docs/faults.md)",
            known.iter().cloned().collect::<Vec<_>>().join(", ")
        );
        if let Some(unknown) = self.faults.named_nodes().into_iter().find(is_unknown) {
            return Err(invalid("--faults", format!("unknown node `{unknown}`. {hint}")));
        }
        for kind in self.fault_kinds()? {
            let Some(target) = kind.target() else { continue };
            let has_unknown = target.names().iter().any(is_unknown);
            check(
                !has_unknown && target.largest_number() <= self.nodes,
                "--nemesis",
                format!("`{kind}`: unknown node. {hint}"),
            )?;
        }
        Ok(())
    }

    /// Checks the node numbers in targets. Names are checked later, by `check_target_names`,
    /// because the system defines the roles.
    fn check_targets(&self) -> Result<(), ConfigError> {
        let largest = self.faults.largest_number();
        check(
            largest <= self.nodes,
            "--faults",
            format!("unknown node #{largest}: the cluster has {} nodes", self.nodes),
        )
    }
}
