//! Testbeds: the machines on which the nodes of a test run.
//!
//! A [`Testbed`] provides a [`labrys_host::Host`] for each node. There are three kinds:
//!
//! - [`LocalTestbed`]: one network namespace or simulated machine per node. It lives inside the
//!   namespaces that [`namespaces::enter`] creates, so the kernel removes it however the run ends.
//! - [`SshTestbed`]: machines reached by ssh, each with an [`agent`].
//! - [`AttachedTestbed`]: a cluster that is already running. The inventory says how to find
//!   its processes.
//!
//! [`image`] runs container images on local nodes. [`disks`] mounts fault-injecting disks,
//! [`lifecycle`] records the starts and exits of daemons, and [`TestbedIdentity`] lets a later
//! process find out whether a testbed still exists.
//!
//! This crate knows nothing about the system under test and does not plan faults.

#![cfg(target_os = "linux")]

pub mod agent;
mod command_output;
pub mod disks;
pub mod image;
pub mod lifecycle;
pub mod namespaces;
pub mod probe;
pub mod process;

mod fault_link;
mod identity;
mod ip;
mod local_host;
mod machines;
mod netns;
mod node;
mod running_process;
mod sockets;
mod ssh;
mod testbed;

pub use agent::examine::{Feature, Installed, Needs};
pub use fault_link::FaultLink;
pub use identity::{Holder, TestbedIdentity};
pub use local_host::LocalHost;
pub use machines::{Machines, Outages};
pub use netns::{HARNESS_ADDRESS, LocalTestbed, NetnsTestbedConfig, OBSERVER_ADDRESS, hosts_from};
pub use node::TestbedNode;
pub use ssh::{
    Healing, LocalFiles, RemotePrograms, SYSTEM_DIRECTORY, SshRequest, SshTestbed,
    SshTestbedConfig, Upload, UploadFile, awaited_machines, broken_tunnels, discover,
    heal_machines, route_through_ssh,
};
pub use testbed::{AttachedTestbed, Injectors, Testbed, remove_data};
