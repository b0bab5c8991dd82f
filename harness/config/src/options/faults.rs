//! Parses and validates the fault options: `--nemesis`, `--require-effect` and `--faults`. Faults
//! are either planned from the seed, using the kinds in `--nemesis`, or listed explicitly with
//! `--faults`. Each kind, such as `partition-halves`, belongs to a family, such as `partition`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use labrys_faults::input::MAX_TOML_BYTES;
use labrys_faults::plan::{FaultKind, FaultList, MINIMUM_INTERVAL_MS};
use labrys_faults::types::{
    ClockChange, DiskFault, Family, Fault, ResourceFault, RestartData,
    why_unsupported_by_machine_clock,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConfigError, TestConfig, TestOptions, TestbedKind, check, invalid, name_of};

const MACHINE_CLOCK_FAULTS: &str =
    "clock, clock-jump or clock-jump-hours; or, with --faults, a `drift-percent` from -10 to 10";

/// The reason why some fault kinds are unsupported on remote machines.
const AGENT_LIMITATION: &str = "an agent acts only on its own node";

const ONLY_SIMULATED: &str = "only the simulator can inject faults at messages. Use `labrys sim`";

/// Maximum sync delay. A process cannot be killed while it waits for a sync.
const MAX_SYNC_DELAY_MS: u64 = 3_000;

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
pub enum ClockControl {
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

/// Kinds that can prevent a process from opening files.
const KINDS_THAT_BLOCK_OPEN: [&str; 2] = ["resource", "resource-memory"];

/// Maximum drift under libfaketime. A larger drift could overflow the library's 64-bit product of
/// the elapsed time and the rate.
const MAX_LIBFAKETIME_DRIFT_PERCENT: i32 = 1_000;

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

    /// Returns the distinct fault kinds to plan, with `all` expanded to the families that the
    /// testbed supports.
    pub fn fault_kinds(&self) -> Result<Vec<FaultKind>, ConfigError> {
        let names = self.nemesis.iter().map(|entry| name_of(entry));
        let mut kinds: Vec<FaultKind> = Vec::new();
        for name in names.filter(|name| *name != "none") {
            let names = match name {
                "all" => {
                    tolerated_families().filter_map(|family| self.kind_for_all(family)).collect()
                }
                name => vec![name],
            };
            // `all` skips unsupported kinds. But on an attached cluster that forbids all faults,
            // `all` is an error.
            let skips_unsupported =
                name == "all" && (self.testbed != TestbedKind::Attached || self.hosts.faults);
            for name in names {
                let kind: FaultKind = name.parse().map_err(|error| invalid("--nemesis", error))?;
                match self.why_unsupported(&kind) {
                    Some(_) if skips_unsupported => {}
                    Some(problem) => return Err(invalid("--nemesis", problem)),
                    None if kinds.contains(&kind) => {}
                    None => kinds.push(kind),
                }
            }
        }
        Ok(kinds)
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

    fn why_unsupported(&self, kind: &FaultKind) -> Option<String> {
        if self.capabilities().has_virtual_time && !kind.can_be_simulated() {
            return Some(format!("the simulator does not support `{kind}`"));
        }
        if !self.capabilities().sees_messages && kind.family() == Some(Family::Message) {
            return Some(format!("`{kind}`: {ONLY_SIMULATED}"));
        }
        if self.has_machines() && !kind.is_supported_by_agents() {
            return Some(format!(
                "`{kind}` does not work with --testbed {}: {AGENT_LIMITATION}",
                self.testbed
            ));
        }
        if let Some(reason) =
            kind.family().and_then(|family| self.why_unsupported_when_attached(family))
        {
            return Some(format!("`{kind}`: {reason}"));
        }
        (self.hosts.real_clock && !kind.is_supported_by_machine_clocks()).then(|| {
            format!(
                "`{kind}` does not work with the real clocks of machines (`real-clock` in \
                 hosts.toml). Use {MACHINE_CLOCK_FAULTS}"
            )
        })
    }

    /// If Labrys is attached to a running cluster and cannot inject faults of `family` there,
    /// returns the reason.
    fn why_unsupported_when_attached(&self, family: Family) -> Option<&'static str> {
        if self.testbed != TestbedKind::Attached {
            return None;
        }
        let process = self.hosts.process.as_ref();
        match family {
            _ if !self.hosts.faults => Some(
                "Labrys injects faults into a running cluster only if hosts.toml allows it with \
                 `faults = true` (docs/ssh.md)",
            ),
            Family::Pause if process.is_none() => Some(
                "hosts.toml must say how to find the processes: `process = { pid = … }` \
                 (docs/ssh.md)",
            ),
            Family::Kill | Family::Reboot
                if process.is_none_or(|process| process.restart.is_none()) =>
            {
                Some(
                    "hosts.toml must say how to find and start the processes: `process = { pid = \
                     …, restart = … }` (docs/ssh.md)",
                )
            }
            Family::Partition | Family::Network | Family::Pause | Family::Kill | Family::Reboot => {
                None
            }
            _ => {
                Some("an attached cluster supports only partition, network, pause, kill and reboot")
            }
        }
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
            let kind: FaultKind =
                name.parse().map_err(|error| invalid("--require-effect", error))?;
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

    /// Checks that libfaketime is used only for local nodes, and only with faults that it supports.
    pub(super) fn check_clock_by(&self) -> Result<(), ConfigError> {
        check(
            self.clock_by == ClockControl::Own || self.testbed == TestbedKind::Netns,
            "clock-by",
            format!(
                "`libfaketime` works only with --testbed netns. Remove `clock-by` for \
                 --testbed {}; for other machines see `real-clock` in docs/ssh.md",
                self.testbed
            ),
        )?;
        let planned = self.planned_kinds()?;
        let limits_files = planned.iter().any(|kind| KINDS_THAT_BLOCK_OPEN.contains(&kind.name()))
            || self.listed_faults().any(|fault| match fault {
                Fault::Resource { fault, .. } => !matches!(fault, ResourceFault::CpuPercent(_)),
                _ => false,
            });
        check(
            self.clock_by == ClockControl::Own || !limits_files,
            "clock-by",
            format!(
                "`libfaketime` does not work with {}: it opens a file at each read of the clock. \
                 Remove these faults, or `clock-by`",
                KINDS_THAT_BLOCK_OPEN.join(", ")
            ),
        )?;
        let sets_back = planned.iter().any(FaultKind::needs_libfaketime)
            || self
                .listed_faults()
                .any(|fault| fault.clock_step_ms().is_some_and(i64::is_negative));
        let can_set_back =
            self.clock_by == ClockControl::Libfaketime || self.capabilities().has_virtual_time;
        check(
            can_set_back || !sets_back,
            "clock-by",
            "only libfaketime can set a clock back. Remove that fault, or set clock-by = \
             'libfaketime' for local nodes",
        )?;
        let is_too_fast = self.listed_faults().any(|fault| match fault {
            Fault::Clock { change: ClockChange::DriftPercent(percent), .. } => {
                *percent > MAX_LIBFAKETIME_DRIFT_PERCENT
            }
            _ => false,
        });
        check(
            self.clock_by == ClockControl::Own || !is_too_fast,
            "--faults",
            format!(
                "`drift-percent` is at most {MAX_LIBFAKETIME_DRIFT_PERCENT} with clock-by = \
                 'libfaketime'"
            ),
        )
    }

    /// Checks that:
    ///
    /// - `--inbound-cut` is possible;
    /// - the testbed supports the explicit faults;
    /// - the nodes and values of the explicit faults are in range.
    pub(super) fn check_faults(&self) -> Result<(), ConfigError> {
        check(
            self.inbound_cut == InboundCut::None || self.nodes > 2,
            "--inbound-cut",
            "the other nodes must be a majority. Use --nodes 3 or more",
        )?;
        check(
            self.inbound_cut == InboundCut::None || self.testbed != TestbedKind::Attached,
            "--inbound-cut",
            "not supported on an attached cluster. Remove --inbound-cut or --attach",
        )?;
        check(
            self.inbound_cut != InboundCut::Removed || !self.has_machines(),
            "--inbound-cut",
            format!("`removed` does not work with --testbed {}: {AGENT_LIMITATION}", self.testbed),
        )?;
        self.check_explicit_faults_are_supported()?;
        self.check_faults_on_machines()?;
        self.check_reboots()?;
        self.check_end_of_faults()?;
        self.check_targets()?;
        self.faults.first_out_of_range().map_or(Ok(()), |problem| Err(invalid("--faults", problem)))
    }

    /// In a simulated run, checks that the simulator supports the explicit faults. On every
    /// testbed, also checks that no fault delays a sync for longer than [`MAX_SYNC_DELAY_MS`].
    fn check_explicit_faults_are_supported(&self) -> Result<(), ConfigError> {
        for family in self.faults.families() {
            check(
                self.capabilities().sees_messages || family != Family::Message,
                "--faults",
                ONLY_SIMULATED,
            )?;
            let is_supported = !self.capabilities().has_virtual_time || family.can_be_simulated();
            check(is_supported, "--faults", format!("the simulator does not support `{family}`"))?;
        }
        for fault in self.listed_faults() {
            if let Fault::Disk { fault: DiskFault::SlowSyncMs(ms), .. } = fault {
                check(
                    *ms <= MAX_SYNC_DELAY_MS,
                    "--faults",
                    format!("`slow-sync-ms` must be at most {MAX_SYNC_DELAY_MS}"),
                )?;
            }
        }
        Ok(())
    }

    fn check_reboots(&self) -> Result<(), ConfigError> {
        let option = if self.faults.0.is_empty() { "--nemesis" } else { "--faults" };
        let families = self.requested_families()?;
        if !families.contains(&Family::Reboot) {
            return Ok(());
        }
        check(
            self.hosts.reboot,
            option,
            "`reboot` needs other machines, and `reboot = true` in their hosts.toml (docs/ssh.md)",
        )?;
        check(
            families.is_disjoint(&[Family::Disk, Family::PowerCut, Family::Clock].into()),
            option,
            "the disks and clocks of `disk`, `power-cut` and `clock` faults do not survive a \
             `reboot`. Test them in another run",
        )
    }

    fn check_faults_on_machines(&self) -> Result<(), ConfigError> {
        let not_for_agents = self.faults.families().contains(&Family::Membership);
        check(
            !self.has_machines() || !not_for_agents,
            "--faults",
            format!(
                "`membership` does not work with --testbed {}: {AGENT_LIMITATION}",
                self.testbed
            ),
        )?;
        for family in self.faults.families() {
            if let Some(reason) = self.why_unsupported_when_attached(family) {
                return Err(invalid("--faults", format!("`{family}`: {reason}")));
            }
        }
        for fault in self.listed_faults() {
            if self.hosts.real_clock
                && let Fault::Clock { change, .. } = fault
                && let Some(reason) = why_unsupported_by_machine_clock(*change)
            {
                return Err(invalid("--faults", format!("{reason} (`real-clock` in hosts.toml)")));
            }
        }
        Ok(())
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
        let is_upgrade =
            |fault: &Fault| matches!(fault, Fault::Restart { data: RestartData::OtherVersion, .. });
        Ok(self.fault_kinds()?.iter().any(|kind| kind.name().starts_with("upgrade"))
            || self.listed_faults().any(is_upgrade))
    }

    /// Returns whether some fault copies a node's data, to restart the node on it later.
    pub fn copies_data(&self) -> Result<bool, ConfigError> {
        let is_stale =
            |fault: &Fault| matches!(fault, Fault::Restart { data: RestartData::Stale, .. });
        Ok(self.fault_kinds()?.iter().any(|kind| kind.name() == "restart-stale")
            || self.listed_faults().any(is_stale))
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
