//! Decides whether a run can inject a fault. Kinds, listed faults, and faults that begin during a
//! run are all reduced to their [`Needs`], and pass the same check.

use labrys_faults::plan::FaultKind;
use labrys_faults::types::{
    ClockChange, DiskKind, Family, Fault, PowerLoss, ResourceFault,
    why_unsupported_by_machine_clock,
};

use super::disk::PLAIN_POWER_CUT;
use super::{ClockMechanism, ConfigError, TestConfig, check, invalid};

/// The reason why some faults are unsupported on remote machines.
pub(super) const AGENT_LIMITATION: &str = "an agent acts only on its own node";

/// Kinds that can prevent a process from opening files.
const KINDS_THAT_BLOCK_OPEN: [&str; 2] = ["resource", "resource-memory"];

/// Maximum drift under libfaketime. A larger drift could overflow the library's 64-bit product of
/// the elapsed time and the rate.
const MAX_LIBFAKETIME_DRIFT_PERCENT: i32 = 1_000;

/// What a fault, or any fault of a kind, requires of a run.
#[derive(Default)]
pub(super) struct Needs {
    /// The name of the kind or family.
    name: String,
    family: Option<Family>,
    /// Why a machine's own clock cannot do it.
    beyond_machine_clock: Option<String>,
    /// How to refer to it, if it is a storage fault that a real file system cannot have.
    beyond_ext4: Option<String>,
    blocks_open: bool,
    sets_clock_back: bool,
    drift_percent: i32,
}

impl Needs {
    pub(super) fn of_kind(kind: &FaultKind) -> Needs {
        let is_storage = matches!(kind.family(), Some(Family::Disk | Family::PowerCut));
        Needs {
            name: kind.to_string(),
            family: kind.family(),
            beyond_machine_clock: (!kind.is_supported_by_machine_clocks()).then(|| {
                format!(
                    "`{kind}` does not work with the real clocks of machines (`real-clock` in \
                     hosts.toml). Use clock, clock-jump or clock-jump-hours; or, with --faults, a \
                     `drift-percent` from -10 to 10"
                )
            }),
            beyond_ext4: (is_storage && kind.name() != PLAIN_POWER_CUT)
                .then(|| format!("`{kind}`. Remove `disk`, or use `{PLAIN_POWER_CUT}`")),
            blocks_open: KINDS_THAT_BLOCK_OPEN.contains(&kind.name()),
            sets_clock_back: kind.needs_libfaketime(),
            ..Needs::default()
        }
    }

    /// Returns the needs of the kills that a kind of another family has among its steps.
    pub(super) fn of_crashes(kind: &FaultKind) -> Needs {
        Needs { name: kind.to_string(), family: Some(Family::Kill), ..Needs::default() }
    }

    /// `which` tells the fault from others of its family, as in "fault 2 of the list".
    pub(super) fn of_fault(fault: &Fault, which: String) -> Needs {
        let family = fault.family();
        let mut needs =
            Needs { name: family.to_string(), family: Some(family), ..Needs::default() };
        let is_plain_cut = matches!(fault, Fault::PowerCut { loss: PowerLoss::Everything, .. });
        if matches!(family, Family::Disk | Family::PowerCut) && !is_plain_cut {
            let advice = "Remove `disk`, or use `power-cut` with `loss = \"everything\"`";
            needs.beyond_ext4 = Some(format!("{which}. {advice}"));
        }
        match fault {
            Fault::Clock { change, .. } => {
                needs.sets_clock_back = change.jump_ms().is_some_and(i64::is_negative);
                needs.beyond_machine_clock = why_unsupported_by_machine_clock(*change)
                    .map(|reason| format!("{reason} (`real-clock` in hosts.toml)"));
                if let ClockChange::DriftPercent(percent) = change {
                    needs.drift_percent = *percent;
                }
            }
            Fault::Resource { fault, .. } => {
                needs.blocks_open = !matches!(fault, ResourceFault::CpuPercent(_));
            }
            _ => {}
        }
        needs
    }
}

impl TestConfig {
    /// Checks that the testbed, the inventory, the disks and the clocks of this run allow `fault`.
    /// Its target and the ranges of its values are not checked.
    ///
    /// # Errors
    /// The problem is what `--faults` would report for the same fault.
    pub fn check_fault(&self, fault: &Fault) -> Result<(), ConfigError> {
        self.check_needs(&Needs::of_fault(fault, "this fault".to_owned()), "fault")
    }

    /// Checks that the testbed and the inventory allow some faults of `family`.
    pub fn check_family(&self, family: Family) -> Result<(), ConfigError> {
        let needs = Needs { name: family.to_string(), family: Some(family), ..Needs::default() };
        self.check_needs(&needs, "fault")
    }

    /// Checks `needs`, which come from `option`.
    pub(super) fn check_needs(
        &self,
        needs: &Needs,
        option: &'static str,
    ) -> Result<(), ConfigError> {
        if let Some(problem) = self.why_unsupported(needs) {
            return Err(invalid(option, problem));
        }
        if let (DiskKind::Ext4, Some(fault)) = (self.disk, &needs.beyond_ext4) {
            return Err(invalid("disk", format!("`ext4` does not support {fault}")));
        }
        if self.clock_by == ClockMechanism::Own {
            return check(
                !needs.sets_clock_back || self.capabilities().has_virtual_time,
                "clock-by",
                "only libfaketime can set a clock back. Remove that fault, or set clock-by = \
                 'libfaketime' for local nodes",
            );
        }
        check(
            !needs.blocks_open,
            "clock-by",
            format!(
                "`libfaketime` does not work with {}: it opens a file at each read of the clock. \
                 Remove these faults, or `clock-by`",
                KINDS_THAT_BLOCK_OPEN.join(", ")
            ),
        )?;
        check(
            needs.drift_percent <= MAX_LIBFAKETIME_DRIFT_PERCENT,
            option,
            format!(
                "`drift-percent` is at most {MAX_LIBFAKETIME_DRIFT_PERCENT} with clock-by = \
                 'libfaketime'"
            ),
        )
    }

    /// Returns why the testbed or its inventory does not meet `needs`.
    pub(super) fn why_unsupported(&self, needs: &Needs) -> Option<String> {
        let name = &needs.name;
        let family = needs.family?;
        let testbed = self.capabilities();
        let process = self.hosts.process.as_ref();
        let is_missing = !testbed.can_inject(family);
        let is_attached = !testbed.starts_nodes;
        let reason = match family {
            _ if is_missing && testbed.has_virtual_time => {
                return Some(format!("the simulator does not support `{name}`"));
            }
            Family::Message if is_missing => {
                "only the simulator can inject faults at messages. Use `labrys sim`"
            }
            Family::Membership if is_missing => {
                let testbed = self.testbed;
                return Some(format!(
                    "`{name}` does not work with --testbed {testbed}: {AGENT_LIMITATION}"
                ));
            }
            _ if is_attached && !self.hosts.faults => {
                "Labrys injects faults into a running cluster only if hosts.toml allows it with \
                 `faults = true` (docs/attach.md)"
            }
            _ if is_attached && is_missing => {
                "an attached cluster supports only partition, network, pause, kill and reboot"
            }
            Family::Pause if is_attached && process.is_none() => {
                "hosts.toml must say how to find the processes: `process = { pid = … }` \
                 (docs/attach.md)"
            }
            Family::Kill | Family::Reboot
                if is_attached && process.is_none_or(|process| process.restart.is_none()) =>
            {
                "hosts.toml must say how to find and start the processes: `process = { pid = …, \
                 restart = … }` (docs/attach.md)"
            }
            Family::Reboot if !self.hosts.reboot => {
                "it needs other machines, and `reboot = true` in their hosts.toml (docs/ssh.md)"
            }
            _ if is_missing => "this testbed does not support it",
            _ if self.hosts.real_clock => return needs.beyond_machine_clock.clone(),
            _ => return None,
        };
        Some(format!("`{name}`: {reason}"))
    }
}
