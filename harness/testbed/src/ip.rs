//! Configures the testbed's network with `ip` (iproute2).
//!
//! One `ip -batch -` call creates the bridge and all links. Then one call per node configures its
//! namespace, in parallel.

use std::io::{ErrorKind, Write};
use std::net::IpAddr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::{HARNESS_ADDRESS, OBSERVER_ADDRESS, TestbedNode};
use crate::process::{in_parallel, path_with_system_directories};

/// The network device in each node's namespace.
const NODE_DEVICE: &str = "eth0";

/// The bridge in the harness's namespace. It carries the harness's addresses.
const BRIDGE: &str = "labrys";

/// All addresses of a testbed are in one subnet.
const PREFIX_LENGTH: u8 = 24;

const CANNOT_RUN: &str =
    "cannot run `ip` of the package iproute2 (`sudo apt-get install iproute2`)";

pub fn set_loopback_up() -> Result<()> {
    run(None, "link set dev lo up\n")
}

/// Creates the nodes' namespaces, the bridge, and a veth pair from the bridge to each node. The
/// nodes' ends stay down.
///
/// Works in the current network namespace. The caller must ensure that this is not the machine's
/// own namespace. After an error, the kernel removes partial state along with the namespaces.
pub fn build_switch(nodes: &[TestbedNode]) -> Result<()> {
    run(None, &switch_script(nodes))
}

/// Assigns each node its address and brings its devices up, in parallel.
pub fn set_nodes_up(nodes: &[TestbedNode]) -> Result<()> {
    in_parallel(nodes, |node| run(Some(&node.name), &node_script(node.address)))
        .into_iter()
        .collect()
}

/// Returns the commands for the harness's namespace. Each veth pair is created with its far end
/// already in the node's namespace.
///
/// Spanning tree and multicast snooping are off, so the bridge forwards immediately.
fn switch_script(nodes: &[TestbedNode]) -> String {
    let mut script =
        format!("link add {BRIDGE} type bridge stp_state 0 forward_delay 0 mcast_snooping 0\n");
    // The first is the default source address.
    for address in [HARNESS_ADDRESS, OBSERVER_ADDRESS] {
        script += &format!("address add {address}/{PREFIX_LENGTH} dev {BRIDGE}\n");
    }
    // The name of a device has at most 15 bytes, which a role may exceed.
    for (number, TestbedNode { name, .. }) in (1..).zip(nodes) {
        script += &format!(
            "netns add {name}\n\
             link add to-n{number} type veth peer name {NODE_DEVICE} netns {name}\n\
             link set dev to-n{number} master {BRIDGE} up\n"
        );
    }
    script + &format!("link set dev {BRIDGE} up\n")
}

fn node_script(address: IpAddr) -> String {
    format!(
        "link set dev lo up\n\
         address add {address}/{PREFIX_LENGTH} dev {NODE_DEVICE}\n\
         link set dev {NODE_DEVICE} up\n"
    )
}

fn run(namespace: Option<&str>, script: &str) -> Result<()> {
    let mut arguments: Vec<&str> = namespace.map_or_else(Vec::new, |name| vec!["-netns", name]);
    arguments.extend(["-batch", "-"]);
    let mut command = Command::new("ip");
    command.args(&arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // The run's init process calls this too, and its `PATH` may lack the system directories.
    command.env("PATH", path_with_system_directories());
    let mut child = command.spawn().context(CANNOT_RUN)?;
    if let Some(mut input) = child.stdin.take() {
        // The script fits in the pipe's buffer. If `ip` exits without reading it, its own error is
        // more useful than EPIPE.
        match input.write_all(script.as_bytes()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                return Err(error).context(CANNOT_RUN);
            }
            _ => {}
        }
    }
    let output = child.wait_with_output().context(CANNOT_RUN)?;
    let detail = String::from_utf8_lossy(&output.stderr);
    let detail = detail.trim();
    let status = output.status;
    let arguments = arguments.join(" ");
    ensure!(
        status.success(),
        "`ip {arguments}` failed: {detail} ({status}); its commands were:\n{script}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::netns::nodes_of;

    #[test]
    fn one_batch_creates_the_bridge_and_all_links() {
        let nodes =
            nodes_of(&labrys_config::inventory::numbered_names(2), Path::new("nodes")).unwrap();
        let script = switch_script(&nodes);
        let lines: Vec<&str> = script.lines().collect();
        assert_eq!(
            lines,
            [
                "link add labrys type bridge stp_state 0 forward_delay 0 mcast_snooping 0",
                "address add 10.0.0.254/24 dev labrys",
                "address add 10.0.0.253/24 dev labrys",
                "netns add n1",
                "link add to-n1 type veth peer name eth0 netns n1",
                "link set dev to-n1 master labrys up",
                "netns add n2",
                "link add to-n2 type veth peer name eth0 netns n2",
                "link set dev to-n2 master labrys up",
                "link set dev labrys up",
            ]
        );
    }
}
