//! [`TestbedNode`]: the name, address and directory of a node.

use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A node of a testbed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestbedNode {
    /// The node's name, such as `n1`. On this machine, also the name of its network namespace.
    pub name: String,
    /// The address at which peers and clients reach it.
    pub address: IpAddr,
    /// Its directory on its machine, for the host's state and, by convention, the node's data and
    /// logs.
    pub directory: PathBuf,
}
