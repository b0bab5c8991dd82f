//! The interface between the Raft core and its driver, which is either a real server or a
//! simulator.

mod config;
mod effect;
mod input;
mod message;
mod numbers;
mod read_mode;
mod status;
mod storage;

pub use config::Config;
pub use effect::{Effect, RefusalReason};
pub use input::Input;
pub use message::{AppendRejection, Message, MessageBody, Wanted};
pub use numbers::{LogIndex, NodeId, Sequence, Term, Token};
pub use read_mode::ReadMode;
pub use status::{Role, Status};
pub use storage::{Entry, HardState, Payload, PersistBatch, Recovered, Snapshot, SnapshotPoint};
