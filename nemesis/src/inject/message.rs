//! Faults at messages, which the deterministic supervisor injects when one of the nodes sends that
//! kind of message.

use labrys_faults::types::{Effect, Fault, MessageAction, MessagePoint};
use labrys_host::{DAEMON_FILE, Signal};
use labrys_simulator::control::{Request, Trap, TrapAction, request};

use super::injector::{Injector, Node, StepResult, is_paused};

pub(super) struct Message;

/// Returns the PID of the daemon that the fault with this ID has hit, if it is a fault at a message
/// and has fired.
pub fn daemon_hit_at_message(fault_id: u64) -> Option<i32> {
    request(&Request::Fired(fault_id.to_string())).ok()?.try_into().ok()
}

/// Says why a fault did not fire, as the rest of a sentence that begins with the name of `node`.
fn describe_miss(node: &str, action: MessageAction, point: &MessagePoint) -> String {
    let own =
        point.message.strip_prefix(&format!("{node} to ")).and_then(|rest| rest.split_once(": "));
    let message = match own {
        Some((receiver, kind)) => format!("`{kind}` to {receiver}"),
        None => format!("`{}`", point.message),
    };
    match point.skipped {
        0 => format!("never sent {message}, so the {action} did not fire"),
        skipped => {
            format!("sent {message} fewer than {} times, so the {action} did not fire", skipped + 1)
        }
    }
}

impl Injector for Message {
    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::Message { action, point: Some(point), .. } = &node.fault.resolved else {
            return Ok(());
        };
        let action = match action {
            MessageAction::Cut => TrapAction::Reset,
            MessageAction::Kill => TrapAction::Kill,
            MessageAction::Stall => TrapAction::Stop,
            MessageAction::Error => TrapAction::Error,
            MessageAction::Close => TrapAction::Close,
            MessageAction::Late => TrapAction::Late,
        };
        let MessagePoint { is_after, message, skipped } = point.clone();
        let daemon_file = node.daemon()?.directory.join(DAEMON_FILE);
        request(&Request::Arm(Trap {
            name: node.fault_id().to_string(),
            daemon_file,
            message,
            skipped,
            is_after,
            action,
        }))?;
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let Fault::Message { action, point, .. } = &node.fault.resolved else { return Ok(()) };
        request(&Request::Repair(node.fault_id().to_string()))?;
        let Some(pid) = daemon_hit_at_message(node.fault_id()) else {
            if let Some(point) = point {
                node.record_once(Effect::Other {
                    description: describe_miss(node.name, *action, point),
                    is_effect: false,
                });
            }
            return Ok(());
        };
        node.record_once(Effect::MessagesAffected {
            messages: u64::from(node.fault.resolved.nodes()[0] == node.name),
        });
        // It may have hit another node, or a process that another fault has replaced since.
        let Some(daemon) = node.host.daemon()?.filter(|daemon| daemon.pid == pid) else {
            return Ok(());
        };
        match action {
            MessageAction::Kill => node.restart(),
            MessageAction::Stall if !is_paused(node, daemon) => {
                node.signal(daemon, Signal::Continue).map(drop)
            }
            MessageAction::Stall
            | MessageAction::Cut
            | MessageAction::Error
            | MessageAction::Close
            | MessageAction::Late => Ok(()),
        }
    }

    /// Another of these faults may hit the node at any moment, so it need not be running.
    fn verify_undone(&self, _: &Node<'_>) -> StepResult {
        Ok(())
    }
}
