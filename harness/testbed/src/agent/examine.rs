//! The agent's part of the [preflight](crate::ssh::preflight): what this machine has, and whom it
//! can reach.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use labrys_host::{Firewall, Host};
use labrys_nemesis::{RuleKind, find_firewall, firewall_traces};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::{Deserialize, Serialize};

use super::boot;
use super::protocol::AgentSetup;
use crate::lifecycle::unix_ms;
use crate::namespaces::{namespace_inode, status_mask};
use crate::probe::{Probe, ProbeResult, enough, missing, probe};
use crate::{LocalHost, process, sockets};

/// Minimum free disk space. With less, a full disk could cause a node's errors. etcd allocates this
/// much at a time.
pub(super) const MIN_FREE_MIB: u64 = 64;

/// Timeout of a test connection. It allows for two lost SYNs, which take three seconds.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);

const BECOME_ROOT: &str = "set `sudo = true` or `user = \"root\"` in hosts.toml";

/// What a run needs from one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// Names of programs, or absolute paths.
    pub programs: BTreeSet<String>,
    /// Where to look for them before `PATH`.
    pub program_directories: Vec<PathBuf>,
    /// What the controller sends. The paths above may lead into its directories.
    pub installed: Vec<Installed>,
    /// How to install them.
    pub install: Option<String>,
    /// The TCP ports on which the node will listen. None if it is running already.
    pub ports: BTreeSet<u16>,
    /// The port that this machine must reach.
    pub client_port: Option<u16>,
    /// The ports that the other machines must reach.
    pub peer_ports: BTreeSet<u16>,
    /// The features to examine, and whether each is required.
    pub features: Vec<(Feature, bool)>,
}

/// A directory that `labrys system install` has filled: a version of a server, or Python packages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installed {
    /// Where it is on the controller.
    pub local: PathBuf,
    /// Where it is on the machines.
    pub remote: PathBuf,
    /// The nodes' program in `local`.
    pub program: Option<PathBuf>,
    /// The arguments with which that program prints its version.
    pub version_arguments: Option<Vec<String>>,
    /// Whether the nodes certainly need it.
    pub is_required: bool,
}

impl Installed {
    /// Describes `local` for machines with the working `directory`. `None` if it does not exist.
    pub fn new(local: &Path, directory: &Path) -> Option<Installed> {
        // A new installation of the same version is uploaded again.
        let stamp = local.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        let name = format!("{}-{:016x}", local.file_name()?.display(), stamp.as_micros());
        let remote = directory.join("installed").join(name);
        Some(Installed { local: local.to_owned(), remote, ..Installed::default() })
    }

    /// Returns the place of `path` on the machines, if it is in this directory.
    pub fn moved(&self, path: &Path) -> Option<PathBuf> {
        Some(self.remote.join(path.strip_prefix(&self.local).ok()?))
    }
}

/// Something that only some faults need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Feature {
    /// A firewall that supports this kind of rule.
    Rule(RuleKind),
    /// The right to signal the process of a running cluster.
    Signals,
    /// Fault-injecting disks.
    Fuse,
    /// The right to set the clock.
    RealClock,
    /// A kernel of its own, and the right to restart it.
    Reboot,
}

/// The results of an agent's preflight checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Examination {
    /// Checks of installed programs and features, for which waiting does not help.
    pub equipment: Vec<Probe>,
    /// Checks of transient state, such as free ports and disk space.
    pub condition: Vec<Probe>,
    pub programs: BTreeMap<String, PathBuf>,
    pub firewall: Firewall,
    pub boot_id: Option<String>,
    /// The inode of the network namespace in which link faults would act.
    pub network: Option<u64>,
    /// The addresses of the node's container, if it has one.
    pub container_addresses: BTreeSet<IpAddr>,
    pub unix_ms: u64,
}

pub(super) fn examine(host: &LocalHost, setup: &AgentSetup, needs: &Needs) -> Examination {
    let mut found =
        Examination { boot_id: crate::identity::boot_id().ok(), ..Examination::default() };
    for name in &needs.programs {
        let path = find_program(name, needs);
        let fix = needs.install.as_deref().unwrap_or(
            "install it there, or add its directory to `program-directories` in the description",
        );
        let result = path
            .as_ref()
            .map(|path| path.display().to_string())
            .ok_or_else(|| missing("it is not installed", fix));
        found.equipment.push(probe(name, "the node", true, result));
        found.programs.extend(path.map(|path| (name.clone(), path)));
    }
    found.network = host.in_network(network_of_this_thread).ok().flatten();
    if host.is_in_container() {
        found.container_addresses = sockets::network_of(host, 0).addresses;
    }
    examine_firewall(&host.outside(), needs, &mut found);
    for &(feature, is_required) in &needs.features {
        found.equipment.push(match feature {
            Feature::Rule(_) => continue,
            Feature::Signals => probe("signals", "pauses and kills", is_required, signals(host)),
            Feature::Fuse => probe("fuse", "power cuts and disk faults", is_required, fuse()),
            Feature::RealClock => {
                probe("real-clock", "`real-clock` in hosts.toml", is_required, real_clock())
            }
            Feature::Reboot => {
                probe("reboot", "`reboot` in hosts.toml", is_required, reboot(host.directory()))
            }
        });
    }
    found.condition = vec![
        probe("disk-space", "logs and the node's data", true, disk_space(host.directory())),
        probe("leftovers", "a run that has only its own faults", true, leftovers(host)),
    ];
    found
        .condition
        .extend(needs.ports.iter().map(|port| probe("port", "the node", true, free_port(*port))));
    if let Some(process) = &setup.process {
        found.condition.push(probe(
            "process",
            "pauses, kills, and noticing crashes",
            true,
            running(host, &process.pid),
        ));
    }
    Examination { unix_ms: unix_ms(), ..found }
}

fn find_program(name: &str, needs: &Needs) -> Option<PathBuf> {
    let path = process::path_with_system_directories();
    let directories = needs.program_directories.iter().cloned().chain(std::env::split_paths(&path));
    directories
        .map(|directory| directory.join(name))
        .map(|file| needs.installed.iter().find_map(|it| it.moved(&file)).unwrap_or(file))
        .find(|file| file.is_absolute() && file.is_file())
}

fn examine_firewall(host: &LocalHost, needs: &Needs, found: &mut Examination) {
    const PURPOSE: &str = "partitions and network faults";
    let mut kinds = Vec::new();
    for &(feature, is_required) in &needs.features {
        if let Feature::Rule(kind) = feature {
            kinds.push((kind, is_required));
        }
    }
    if kinds.is_empty() {
        return;
    }
    let is_required = kinds.iter().any(|(_, is_required)| *is_required);
    let Ok(firewall) = find_firewall(host) else {
        let fix = if nix::unistd::geteuid().is_root() {
            "install iptables or nftables there"
        } else {
            BECOME_ROOT
        };
        return found.equipment.push(probe(
            "firewall",
            PURPOSE,
            is_required,
            Err(missing("neither iptables nor nft works", fix)),
        ));
    };
    found.firewall = firewall;
    let name = match firewall {
        Firewall::Iptables => "iptables",
        Firewall::Nft => "nft",
    };
    found.equipment.push(probe("firewall", PURPOSE, is_required, Ok(name.to_owned())));
    let try_each = || {
        // Try the rules in a new network namespace, so that none can be left behind. If that is not
        // permitted, the first fault will show whether they work.
        if unshare(CloneFlags::CLONE_NEWNET).is_err() {
            return;
        }
        for (kind, is_required) in kinds {
            if let Err(error) = kind.try_on(host, Some(firewall)) {
                let detail = format!(
                    "the rules for {} are refused ({})",
                    kind.purpose(),
                    error.lines().next().unwrap_or_default()
                );
                let fix =
                    format!("install the kernel's modules for {name}, or leave these faults out");
                found.equipment.push(probe(
                    "firewall",
                    kind.purpose(),
                    is_required,
                    Err(missing(detail, fix)),
                ));
            }
        }
    };
    std::thread::scope(|scope| drop(scope.spawn(try_each)));
}

/// Returns whether this process has the capability with this number (capabilities(7)).
fn has_capability(number: u32) -> bool {
    status_mask("CapEff").is_ok_and(|mask| mask & (1 << number) != 0)
}

/// Returns the inode of this thread's network namespace.
pub(crate) fn network_of_this_thread() -> Option<u64> {
    namespace_inode(Path::new("/proc/thread-self/ns/net")).ok()
}

fn signals(host: &LocalHost) -> ProbeResult {
    let daemon = host.daemon().ok().flatten();
    let pid = daemon.and_then(|daemon| rustix::process::Pid::from_raw(daemon.pid));
    if pid.map(rustix::process::test_kill_process) == Some(Err(rustix::io::Errno::PERM)) {
        return Err(missing("the user may not signal the node's process", BECOME_ROOT));
    }
    Ok("the node's process may be signalled".to_owned())
}

fn fuse() -> ProbeResult {
    const CAP_SYS_ADMIN: u32 = 21;
    if !has_capability(CAP_SYS_ADMIN) {
        return Err(missing("the user may not mount file systems", BECOME_ROOT));
    }
    std::fs::File::open("/dev/fuse")
        .map_err(|error| missing(format!("/dev/fuse: {error}"), "sudo modprobe fuse there"))?;
    Ok("/dev/fuse can be opened".to_owned())
}

fn real_clock() -> ProbeResult {
    const CAP_SYS_TIME: u32 = 25;
    if has_capability(CAP_SYS_TIME) {
        return Ok("the clock may be set".to_owned());
    }
    Err(missing(
        "the user may not set the clock",
        format!("{BECOME_ROOT}. In a container, remove `real-clock`"),
    ))
}

fn reboot(directory: &Path) -> ProbeResult {
    const CAP_SYS_BOOT: u32 = 22;
    if !boot::has_own_kernel() {
        Err(missing(
            "it is a container, without a kernel of its own",
            "remove `reboot`, and use the fault `power-cut`",
        ))
    } else if !has_capability(CAP_SYS_BOOT) {
        Err(missing("the user may not restart the machine", BECOME_ROOT))
    } else if statfs(directory).is_ok_and(|status| status.filesystem_type() == TMPFS_MAGIC) {
        Err(missing(
            "the node's directory is in memory, where even synced data is lost",
            "set another `directory` in hosts.toml",
        ))
    } else {
        Ok("the machine may be restarted".to_owned())
    }
}

fn disk_space(directory: &Path) -> ProbeResult {
    const FIX: &str = "free some space there, or set another `directory` in hosts.toml";
    let free_mib = process::free_mib(directory).map_err(|error| missing(error.to_string(), FIX))?;
    enough(free_mib, (2 * MIN_FREE_MIB, 1024), format!("{free_mib} MiB are free"), FIX)
}

fn leftovers(host: &LocalHost) -> ProbeResult {
    match firewall_traces(host, None).first() {
        None => Ok("no other run has firewall rules here".to_owned()),
        Some(name) => Err(missing(
            format!("the firewall has the rules of another run, in {name}"),
            "wait for that run, or end it with `labrys heal RUN_DIR`",
        )),
    }
}

fn free_port(port: u16) -> ProbeResult {
    if !sockets::is_listened_on(port) {
        return Ok(format!("{port} is free"));
    }
    let fix = format!(
        "stop that server, which `sudo ss -ltnp 'sport = :{port}'` names, or test it with \
         --attach. If an interrupted run has left it: `labrys heal RUN_DIR`"
    );
    Err(missing(format!("another server listens on {port}"), fix))
}

fn running(host: &LocalHost, command: &str) -> ProbeResult {
    const FIX: &str = "start the node, or change `process` in hosts.toml";
    match host.daemon() {
        Ok(Some(process)) => Ok(format!("its PID is {}", process.pid)),
        Ok(None) => {
            Err(missing(format!("`{command}` did not print the PID of a running process"), FIX))
        }
        Err(error) => Err(missing(error.to_string(), FIX)),
    }
}

/// Listens in place of the node, and answers each connection with a greeting that no other server
/// would send.
pub(super) struct Greeter {
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

impl Greeter {
    pub fn start(address: SocketAddr, greeting: String) -> io::Result<Greeter> {
        let any: IpAddr = if address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        // A cloud's public address is not on the machine.
        let listener = TcpListener::bind(&[address, SocketAddr::new(any, address.port())][..])?;
        let accepting = listener.try_clone()?;
        let greet = move |mut connection: TcpStream| {
            connection.set_read_timeout(Some(GREETING_TIMEOUT))?;
            connection.write_all(greeting.as_bytes())?;
            // Closing first would keep the port in TIME_WAIT.
            connection.read(&mut [0])
        };
        let thread = std::thread::spawn(move || {
            std::thread::scope(|scope| {
                for connection in accepting.incoming().map_while(Result::ok) {
                    scope.spawn(|| greet(connection));
                }
            });
        });
        Ok(Greeter { listener, thread: Some(thread) })
    }
}

impl Drop for Greeter {
    fn drop(&mut self) {
        if rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both).is_ok() {
            self.thread.take().map(JoinHandle::join);
        }
    }
}

/// Connects to `address` and expects `greeting`, which may be empty. Sends nothing. The error
/// completes a sentence about the address.
pub(crate) fn reach(address: SocketAddr, greeting: &str) -> Result<(), String> {
    let mut connection =
        TcpStream::connect_timeout(&address, GREETING_TIMEOUT).map_err(|error| {
            match error.kind() {
                ErrorKind::TimedOut => "does not answer".to_owned(),
                ErrorKind::ConnectionRefused => "refuses connections".to_owned(),
                kind => format!("cannot be reached ({kind})"),
            }
        })?;
    let mut answer = vec![0; greeting.len()];
    let read = connection
        .set_read_timeout(Some(GREETING_TIMEOUT))
        .and_then(|()| connection.read_exact(&mut answer));
    if read.is_ok() && answer == greeting.as_bytes() {
        Ok(())
    } else {
        Err("leads to another server".to_owned())
    }
}
