//! Resource faults, with one module per resource.
//!
//! Like pauses, they apply to *processes*: a daemon that is restarted during the fault is not
//! limited. On a dead daemon they have no effect and are not an error. Overlapping faults of one
//! resource share a limit, which is removed when the last of them ends.

mod cgroup;
mod cpu;
mod limit;
mod limit_log;
mod memory;
mod rlimit;

pub use cgroup::remove_control_groups;
pub(super) use cpu::{Cpu, is_suspended, notify_cpu_limiters};
pub use limit_log::{MemoryLimitRecord, may_have_run_out_of_memory, memory_limits_file};
pub(super) use memory::Memory;
pub(super) use rlimit::Descriptors;
