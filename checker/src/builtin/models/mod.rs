//! The models that are checked for linearizability. Each file has its
//! [`Declaration`](crate::declaration::Declaration) and its tests.

pub(crate) mod accounts;
mod container;
pub(crate) mod counter;
pub(crate) mod disciplines;
pub(crate) mod fenced_register;
pub(crate) mod lease;
mod lease_ttl;
pub(crate) mod list;
pub(crate) mod locks;
mod locks_exclude;
pub(crate) mod log;
pub(crate) mod map;
pub(crate) mod ordered_map;
pub(crate) mod register;
mod register_call;
mod register_initial;
pub(crate) mod session_register;
pub(crate) mod set;
mod shape;
#[cfg(test)]
mod testing;
pub(crate) mod versioned_register;

pub(crate) use accounts::{account, balances, without_balance};
pub(crate) use container::ContainerCall;
pub use counter::Counter;
pub(crate) use counter::CounterCall;
pub use disciplines::Queue;
pub use lease_ttl::LeaseTtl;
pub use list::List;
pub use locks_exclude::LocksExclude;
pub use map::Map;
pub(crate) use map::MapStep;
pub use register::{PRECONDITION_FAILED, Register};
pub use register_call::RegisterCall;
pub use shape::field_in;

pub use crate::types::model::ModelChoiceError;
pub(crate) use crate::types::model::elements;
