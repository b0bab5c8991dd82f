//! [`FaultKind`]: the faults that have no method of their own, as types.

use serde::Serialize;
use serde_json::json;

use super::Nodes;
use super::verbs::target;

/// A fault without its nodes. `docs/faults.md` explains each.
#[derive(Clone, Debug)]
pub enum FaultKind {
    /// The nodes' links lose, delay or damage packets.
    Network(Link),
    /// Their clocks change.
    Clock(Clock),
    /// Their disks fail. The test `needs` `disk`.
    Disk(Disk),
    /// They run short of something.
    Resource(Resource),
    /// They lose power. The test `needs` `power-cut`.
    PowerCut(PowerLoss),
    /// Something happens when a node reaches a point of its disk, such as `create data/log.*`.
    IoPoint(PointAction, String),
    /// In the simulator, something happens when a node sends a message, such as
    /// `after app to storage: PUT labrys`.
    Message(MessageAction, String),
    /// One of the description's `own-faults`, by its name.
    Own(String),
}

impl FaultKind {
    /// Returns the fault on these nodes, for [`Cluster::begin`](super::Cluster::begin).
    pub fn on(self, nodes: impl Nodes) -> impl Serialize {
        let mut fault = match self {
            FaultKind::Network(link) => json!({"kind": "network", "fault": link}),
            FaultKind::Clock(change) => json!({"kind": "clock", "change": change}),
            FaultKind::Disk(fault) => json!({"kind": "disk", "fault": fault}),
            FaultKind::Resource(fault) => json!({"kind": "resource", "fault": fault}),
            FaultKind::PowerCut(loss) => json!({"kind": "power-cut", "loss": loss}),
            FaultKind::IoPoint(action, point) => {
                json!({"kind": "io-point", "action": action, "point": point})
            }
            FaultKind::Message(action, point) => {
                json!({"kind": "message", "action": action, "point": point})
            }
            FaultKind::Own(name) => json!({"kind": "own", "name": name}),
        };
        fault["target"] = target(nodes);
        fault
    }
}

/// What happens to packets. The probabilities are in thousandths, and 0 changes nothing.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub struct Link {
    pub delay_ms: u64,
    pub growth_ms: u64,
    pub bandwidth_kbit: u64,
    pub loss_permille: u16,
    pub duplicate_permille: u16,
    pub reorder_permille: u16,
    pub corrupt_permille: u16,
    pub reset_permille: u16,
}

/// A change of a clock.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub enum Clock {
    DriftPercent(i32),
    JumpMs(u64),
    JumpBackMs(u64),
    BehindMs(u64),
    Freeze,
}

/// A failure of a disk.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub enum Disk {
    SlowSyncMs(u64),
    Full,
    SyncFails,
    SyncsFail,
    SyncsHang,
    NextReadFails,
    ReadsFail,
    NextWriteFails,
    WritesFail,
    FlipBit,
    Truncate,
    StaleChunk,
    SwapChunks,
}

/// What a node runs short of.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub enum Resource {
    Descriptors,
    CpuPercent(u32),
    MemoryMarginKib(u64),
}

/// Which unsynced data a power cut loses.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub enum PowerLoss {
    Everything,
    Torn,
    Reordered,
}

/// What happens at a point of a disk.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub enum PointAction {
    Kill,
    PowerCut,
    Error,
    Delay,
    Corrupt,
}

/// What happens at a message.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are the keys of a schedule")]
pub enum MessageAction {
    Cut,
    Kill,
    Stall,
    Error,
    Close,
    Late,
}
