//! The name by which a history calls a fault.

use labrys_host::NodeCommandName;

use super::{
    ClockChange, DiskFault, Fault, LinkFault, MembershipChange, MessageAction, Nodes, PointAction,
    PowerLoss, ResourceFault, RestartData,
};

impl Fault<Nodes> {
    /// Returns the name of the command that it runs, or else of the narrowest kind of `--nemesis`
    /// that says what it does. The kind that has planned it does not count, so that a replay from a
    /// list of faults has the same names.
    pub fn name(&self) -> &str {
        match self {
            Fault::PowerCut { loss: PowerLoss::Everything, .. } => "power-cut-plain",
            Fault::Network { fault, .. } => {
                let only = |part| *fault == part;
                let none = LinkFault::default();
                if only(LinkFault { loss_permille: fault.loss_permille, ..none }) {
                    "network-loss"
                } else if only(LinkFault { delay_ms: fault.delay_ms, ..none }) {
                    "network-delay"
                } else if only(LinkFault { reset_permille: fault.reset_permille, ..none }) {
                    "network-reset"
                } else {
                    "network"
                }
            }
            Fault::Clock { change: ClockChange::JumpMs(_), .. } => "clock-jump",
            Fault::Clock { change: ClockChange::JumpBackMs(_), .. } => "clock-jump-back",
            Fault::Clock { change: ClockChange::BehindMs(_), .. } => "clock-step",
            Fault::Disk { fault: DiskFault::SlowSyncMs(_), .. } => "disk-slow",
            Fault::Disk { fault: DiskFault::SyncsHang, .. } => "disk-hang",
            Fault::Disk { fault: DiskFault::Full, .. } => "disk-full",
            Fault::Disk { fault: DiskFault::WritesFail | DiskFault::SyncsFail, .. } => {
                "disk-errors"
            }
            Fault::Disk { fault, .. } if fault.is_corruption() => "disk-corruption",
            Fault::IoPoint { action: PointAction::Kill, .. } => "disk-point-kill",
            Fault::IoPoint { action: PointAction::PowerCut, .. } => "disk-point-power-cut",
            Fault::IoPoint { action: PointAction::Error, .. } => "disk-point-error",
            Fault::Message { action: MessageAction::Cut, .. } => "message-cut",
            Fault::Message { action: MessageAction::Kill, .. } => "message-kill",
            Fault::Message { action: MessageAction::Stall, .. } => "message-stall",
            Fault::Message { action: MessageAction::Error, .. } => "message-error",
            Fault::Message { action: MessageAction::Close, .. } => "message-close",
            Fault::Message { action: MessageAction::Late, .. } => "message-late",
            Fault::Application { command: NodeCommandName::AnyCommand, .. } => {
                "application-command"
            }
            Fault::Application { .. } if self.is_failpoint() => "application-failpoint",
            Fault::Application { command, .. } => command.key(),
            Fault::Membership { change: MembershipChange::Remove, .. } => "membership-remove",
            Fault::Membership { change: MembershipChange::Transfer, .. } => "membership-transfer",
            Fault::Resource { fault: ResourceFault::CpuPercent(_), .. } => "resource-processor",
            Fault::Resource { fault: ResourceFault::MemoryMarginKib(_), .. } => "resource-memory",
            Fault::Restart { data: RestartData::Empty, .. } => "restart-empty",
            Fault::Restart { data: RestartData::Stale, .. } => "restart-stale",
            Fault::Restart { data: RestartData::Intact, .. } => "restart-graceful",
            Fault::Restart { data: RestartData::OtherVersion, .. } => "upgrade",
            _ => self.family().name(),
        }
    }
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;

    use super::*;
    use crate::plan::{FaultKind, Window};

    #[test]
    fn a_fault_is_called_like_a_kind_of_its_family() {
        let mut rng = Seed(1).rng();
        let window = Window { node_count: 5, duration_ms: 5_000 };
        for kind in FaultKind::all().flat_map(|kind| vec![kind; 20]) {
            for step in kind.generate(&mut rng, window) {
                let Ok(fault) = step.fault.map_target(|_| Nodes::new()) else { continue };
                if let Fault::Application { command, .. } = &fault
                    && NodeCommandName::STANDARD.contains(command)
                {
                    assert_eq!(fault.name(), command.key());
                } else {
                    let named: FaultKind = fault.name().parse().unwrap();
                    assert_eq!(named.family(), Some(fault.family()), "{kind}: {fault}");
                }
            }
        }
    }
}
