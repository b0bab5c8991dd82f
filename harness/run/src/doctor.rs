//! `labrys doctor`: checks whether this machine can run tests, and says how to fix what is missing.
//!
//! Each probe does what a run does, such as adding an iptables rule or mounting a disk, and then
//! undoes it. The probes run inside test namespaces, so they leave nothing behind.

use std::fs::OpenOptions;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock};

use labrys_catalog::system::{System, find_programs};
use labrys_config::{Capabilities, TestbedKind};
use labrys_faults::types::{DiskKind, Family};
use labrys_host::{Host, find_libfaketime};
use labrys_nemesis::RuleKind;
use labrys_testbed::LocalHost;
use labrys_testbed::disks::{self, Disk};
use labrys_testbed::image::INSTALL_IMAGE_TOOLS;
use labrys_testbed::namespaces::{NoNamespaces, TestNamespaces};
use labrys_testbed::probe::{
    Diagnosis, ProbeResult, UNUSED_ADDRESS, degraded, enough, missing, not_tested, probe,
};
use labrys_testbed::process::free_mib;
use nix::sys::resource::{Resource, getrlimit};

/// Runs all probes. `isolation` holds the namespaces in which the probes run, or the error from
/// creating them. `out` is the directory for runs.
pub fn examine(
    isolation: Result<&TestNamespaces, &anyhow::Error>,
    out: &Path,
    system: &System,
) -> Diagnosis {
    let mut probes =
        vec![probe("namespaces", "nodes on this machine", true, namespaces(isolation))];
    for (name, purpose, needed, test) in REQUIREMENTS {
        let result = match isolation {
            Ok(_) => test().map(|detail| {
                if detail.is_empty() { format!("available for {purpose}") } else { detail }
            }),
            Err(_) => Err(not_tested("needs namespaces, which are missing (see above)")),
        };
        probes.push(probe(name, purpose, *needed, result));
    }
    probes.extend([
        probe("ssh", "nodes on other machines (--testbed ssh)", false, ssh()),
        probe("images", "nodes that run container images", false, image_tools()),
        probe(
            "cgroups",
            "the fault `resource-memory`, which otherwise uses rlimits",
            false,
            cgroups(),
        ),
        probe("disk-space", "logs, histories and the nodes' data", true, disk_space(out)),
        probe("open-files", "connections of clients and nodes", true, open_files()),
        probe(&system.name, "runs of this system", false, programs(system)),
    ]);
    Diagnosis { probes }
}

/// A probe that runs inside the namespaces: name, purpose, whether every run needs it, and the
/// function that performs it. If that function succeeds with an empty string, the output shows the
/// purpose instead.
type Requirement = (&'static str, &'static str, bool, fn() -> ProbeResult);

const REQUIREMENTS: &[Requirement] = &[
    ("network-namespaces", "the network of each node", true, network_namespaces),
    ("fuse", "power cuts and disk faults", false, fuse),
    ("ext4", "power cuts with disk = 'ext4'", false, ext4),
    ("overlay", "nodes that run container images", false, overlay),
    ("iptables", "partitions", true, || {
        rules(RuleKind::Drop, INSTALL_IPTABLES)?;
        Ok(attempt("iptables", &["--version"], INSTALL_IPTABLES)?.trim().to_owned())
    }),
    ("xt_length", "nodes that can only send, or only receive", false, || {
        rules(RuleKind::DropData, &load("xt_length"))
    }),
    ("xt_statistic", "packet loss", false, || rules(RuleKind::Loss, &load("xt_statistic"))),
    ("xt_TEE", "packet duplication", false, || rules(RuleKind::Duplicate, &load("xt_TEE"))),
    ("nfqueue", "packet delay, reordering and corruption, and bandwidth limits", false, queue),
    ("ipt_REJECT", "connection resets", false, || rules(RuleKind::Reset, &load("ipt_REJECT"))),
    ("prlimit", "file descriptor and memory limits", false, || {
        attempt("prlimit", &["--nofile=64:", "true"], "sudo apt-get install util-linux")?;
        Ok("limited the open files of a program".to_owned())
    }),
    ("libfaketime", "clock faults of dynamically linked programs", false, libfaketime),
];

fn namespaces(isolation: Result<&TestNamespaces, &anyhow::Error>) -> ProbeResult {
    match isolation {
        Ok(namespaces) if namespaces.has_user_namespace() => {
            Ok("created as an ordinary user".to_owned())
        }
        Ok(_) => Ok("created as root".to_owned()),
        Err(error) => Err(match error.downcast_ref() {
            Some(NoNamespaces { failure, why, fix }) => missing(format!("{failure}: {why}"), fix),
            None => missing(format!("{error:#}"), ""),
        }),
    }
}

fn network_namespaces() -> ProbeResult {
    const INSTALL: &str = "sudo apt-get install iproute2";
    let name = "labrys-doctor";
    attempt("ip", &["netns", "add", name], INSTALL)?;
    let linked = attempt(
        "ip",
        &["link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name],
        INSTALL,
    );
    let bridged = attempt("ip", &["link", "add", "labrys-bridge", "type", "bridge"], INSTALL);
    // Clean up, so that a second examination can use the same names.
    let removed = attempt("ip", &["netns", "delete", name], INSTALL)
        .and_then(|_| attempt("ip", &["link", "delete", "labrys-bridge"], INSTALL));
    linked.and(bridged).and(removed)?;
    Ok("created a namespace, a veth pair and a bridge".to_owned())
}

const INSTALL_IPTABLES: &str = "sudo apt-get install iptables";

/// Returns the commands that install iptables and load a kernel module.
fn load(module: &str) -> String {
    format!("{INSTALL_IPTABLES}; sudo modprobe {module}")
}

/// Scratch directory, in the namespaces' private `/run`.
const SCRATCH: &str = "/run/labrys-doctor";

fn local_host(directory: &Path) -> Result<LocalHost, String> {
    let namespace = Path::new("/proc/self/ns/net");
    LocalHost::new("this machine", IpAddr::V4(Ipv4Addr::LOCALHOST), namespace, directory)
        .map_err(|error| error.to_string())
}

/// Installs rules as the nemesis does, and removes them.
fn rules(kind: RuleKind, fix: &str) -> ProbeResult {
    local_host(Path::new(SCRATCH))
        .and_then(|host| kind.try_on(&host, None))
        .map_err(|detail| missing(detail, fix))?;
    Ok(String::new())
}

fn fuse() -> ProbeResult {
    const FIX: &str = "sudo modprobe fuse. In a container, add `--device /dev/fuse`. Linux 5.5 or \
        newer is needed, and without root `sudo chmod 666 /dev/fuse`";
    disk(DiskKind::Fuse).map_err(|detail| missing(detail, FIX))?;
    Ok("mounted a fault-injecting disk and wrote a file to it".to_owned())
}

fn ext4() -> ProbeResult {
    const FIX: &str = "sudo apt-get install e2fsprogs; sudo modprobe loop. Run labrys as root, \
        outside of user namespaces. In a container, add the loop devices";
    disk(DiskKind::Ext4).map_err(|detail| missing(detail, FIX))?;
    Ok("mounted ext4 on a loop device and wrote a file to it".to_owned())
}

/// Mounts a disk as the runner does, writes a file to it, and unmounts it.
fn disk(kind: DiskKind) -> Result<(), String> {
    let directory = Path::new(SCRATCH).join(format!("{kind:?}").to_lowercase());
    let host: Arc<dyn Host> = Arc::new(local_host(&directory)?);
    let node = (host, directory.clone());
    let disk =
        Disk::start(node, &disks::disk_program(), kind).map_err(|error| error.to_string())?;
    let write = || std::fs::write(disks::mount_point(&directory).join("probe"), "x");
    let written =
        labrys_nemesis::with_syncs_reported(&disks::command_file(&directory), write).flatten();
    let stopped = disk.stop();
    written.map_err(|error| error.to_string())?;
    stopped.map_err(|error| error.to_string())
}

/// Checks that libfaketime moves a program's clock to another year.
fn libfaketime() -> ProbeResult {
    const INSTALL: &str = "sudo apt-get install faketime";
    let library = find_libfaketime().map_err(|places| {
        let places: Vec<String> = places.iter().map(|place| place.display().to_string()).collect();
        missing(format!("not found: {}", places.join(", ")), INSTALL)
    })?;
    let preload = format!("LD_PRELOAD={}", library.display());
    let ahead = attempt(
        "env",
        &[&preload, "FAKETIME=@4102444800", "FAKETIME_FMT=%s", "date", "-u", "+%Y"],
        INSTALL,
    )?;
    match ahead.trim() {
        "2100" => Ok(library.display().to_string()),
        year => {
            Err(missing(format!("with it, `date` prints the year {year} instead of 2100"), INSTALL))
        }
    }
}

/// Tests an NFQUEUE rule, and checks that the kernel lists its queues, as the nemesis requires.
fn queue() -> ProbeResult {
    const QUEUES: &str = "/proc/self/net/netfilter/nfnetlink_queue";
    rules(RuleKind::Queue, &load("xt_NFQUEUE"))?;
    std::fs::read(QUEUES)
        .map_err(|error| missing(format!("{QUEUES}: {error}"), "sudo modprobe nfnetlink_queue"))?;
    Ok(String::new())
}

fn ssh() -> ProbeResult {
    let output = run("ssh", &["-V"])
        .map_err(|error| missing(format!("ssh: {error}"), "sudo apt-get install openssh-client"))?;
    // ssh prints its version on standard error.
    Ok(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

fn image_tools() -> ProbeResult {
    let version = |tool| Ok(attempt(tool, &["--version"], INSTALL_IMAGE_TOOLS)?.trim().to_owned());
    Ok(format!("{}, {}", version("skopeo")?, version("umoci")?))
}

/// Checks that the kernel can mount the writable layer of an image.
fn overlay() -> ProbeResult {
    const FIX: &str = "sudo modprobe overlay. Without root, Linux 5.11 or newer is needed";
    let script = format!(
        "mkdir -p {SCRATCH} && cd {SCRATCH} && mkdir -p lower upper work root && \
         mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay root && umount root"
    );
    attempt("sh", &["-c", &script], FIX)?;
    Ok("mounted a writable layer".to_owned())
}

/// Finds the memory controller, in either version of cgroups.
fn cgroups() -> ProbeResult {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let lists_memory = |root: &Path| {
        read(&root.join("cgroup.controllers")).split_whitespace().any(|name| name == "memory")
    };
    let has_memory = labrys_host::proc::mounts().iter().any(|mount| match mount.fs_type.as_str() {
        "cgroup" => mount.super_options.contains_key("memory"),
        "cgroup2" => lists_memory(&mount.mount_point),
        _ => false,
    });
    if has_memory {
        Ok("the memory controller is mounted".to_owned())
    } else {
        Err(degraded("the memory controller is not mounted", ""))
    }
}

fn disk_space(out: &Path) -> ProbeResult {
    let absolute = std::path::absolute(out).unwrap_or_else(|_| out.to_owned());
    // The first run creates the directory.
    let existing =
        absolute.ancestors().find(|directory| directory.is_dir()).unwrap_or(Path::new("/"));
    let free_mib = free_mib(existing).map_err(|errno| {
        missing(format!("{}: {errno}", existing.display()), "choose another directory with --out")
    })?;
    let detail = format!("{free_mib} MiB free for {}", out.display());
    let fix = "remove old runs, or choose another directory with --out";
    enough(free_mib, (64, 1024), detail, fix)
}

fn open_files() -> ProbeResult {
    let (soft, hard) =
        getrlimit(Resource::RLIMIT_NOFILE).map_err(|errno| missing(errno.to_string(), ""))?;
    let detail = format!("the limit is {soft}, and can be raised to {hard}");
    enough(soft, (128, 1024), detail, "ulimit -n 4096")
}

fn programs(system: &System) -> ProbeResult {
    let checked = system.description.check_use(None, false);
    checked.map_err(|problem| missing(problem, "complete the description"))?;
    match find_programs(system) {
        Ok(found) => {
            Ok(found.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", "))
        }
        Err(error) => Err(missing(
            error.to_string(),
            system.first_install_command().as_deref().unwrap_or("install it"),
        )),
    }
}

fn run(program: &str, args: &[&str]) -> std::io::Result<std::process::Output> {
    Command::new(program)
        .args(args)
        .env("PATH", labrys_testbed::process::path_with_system_directories())
        .stdin(Stdio::null())
        .output()
}

/// Runs a program that must exit with 0, and returns its output.
fn attempt(program: &str, args: &[&str], fix: &str) -> ProbeResult {
    let failed = |detail: String| missing(format!("`{program} {}`: {detail}", args.join(" ")), fix);
    let output = run(program, args).map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let printed = String::from_utf8_lossy(&output.stderr);
    // The first line states the error; the rest is usage help.
    let first = printed.lines().find(|line| !line.trim().is_empty()).unwrap_or("no error message");
    Err(failed(first.trim().to_owned()))
}

/// Returns the fault families for which a testbed lacks a device or kernel module. Remote machines
/// are not probed, so they are assumed to lack all of them.
fn missing_on_testbed(testbed: Capabilities) -> Vec<Family> {
    let mut missing = Vec::new();
    if !testbed.is_local || OpenOptions::new().read(true).write(true).open("/dev/fuse").is_err() {
        missing.extend([Family::Disk, Family::PowerCut]);
    }
    if !testbed.has_virtual_time && (!testbed.is_local || !*SUPPORTS_PACKET_RULES) {
        missing.push(Family::Network);
    }
    // Runs never draw these two, so they are not missed.
    let is_drawn = |family| ![Family::Reboot, Family::Message].contains(&family);
    missing.extend(
        Family::ALL.into_iter().filter(|&family| is_drawn(family) && !testbed.can_inject(family)),
    );
    missing
}

/// Returns the fault families that `testbed` cannot inject into `system`. Clock faults need
/// libfaketime, unless the system has a clock file.
pub fn missing_families(system: &System, testbed: TestbedKind) -> Vec<Family> {
    let testbed = testbed.capabilities();
    if !testbed.starts_nodes {
        // An attached cluster gets only the faults that the user names.
        return Family::ALL.into();
    }
    let mut missing = missing_on_testbed(testbed);
    let description = &system.description;
    let needs_libfaketime = !testbed.has_virtual_time
        && description.faults.contains(&Family::Clock)
        && description.clock_arguments.is_none();
    let has_libfaketime = || testbed.has_namespaces && find_libfaketime().is_ok();
    if needs_libfaketime && !has_libfaketime() {
        missing.push(Family::Clock);
    }
    missing
}

/// Whether the kernel accepts the iptables rules of network faults and data-only partitions.
///
/// They are tried in a throwaway namespace, which takes a few milliseconds. Reading a file would
/// not be reliable: a container has no module list, and built-in modules may be absent from
/// `/sys/module`.
static SUPPORTS_PACKET_RULES: LazyLock<bool> = LazyLock::new(|| {
    let rule = "iptables -w -t mangle -A OUTPUT -m length --length 1 -m statistic --mode random \
                --probability 0.5";
    // Mount a private `/run`, as runs do: only root can take the host's iptables-legacy lock.
    let script = format!(
        "mount -t tmpfs tmpfs /run; {rule} -j NFQUEUE && {rule} -j TEE --gateway {UNUSED_ADDRESS}"
    );
    let succeeds = |namespaces| {
        run("unshare", &[namespaces, "sh", "-c", &script])
            .is_ok_and(|output| output.status.success())
    };
    // The first attempt works only for root. The second adds a user namespace.
    succeeds("-mn") || succeeds("-rmn")
});

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use labrys_catalog::description::Description;
    use labrys_testbed::probe::{Probe, ProbeStatus};

    use super::*;

    fn find<'a>(diagnosis: &'a Diagnosis, name: &str) -> &'a Probe {
        diagnosis.probes.iter().find(|probe| probe.name == name).expect("probed")
    }

    #[test]
    fn without_namespaces_dependent_probes_are_not_tested() {
        let why = "forbidden".to_owned();
        let fix = "allow it".to_owned();
        let error = anyhow::Error::new(NoNamespaces { failure: "EPERM".to_owned(), why, fix });
        let text = "summary = 'x'\nport = 1\nclient = ['x']\nstart = ['x']";
        let description = Description::parse(text, Path::new("x.toml")).expect("a description");
        let system = System {
            name: "x".to_owned(),
            description,
            text: String::new(),
            directory: PathBuf::new(),
            unpacked_in: PathBuf::new(),
            files: Vec::new(),
            program: None,
            protocol: None,
        };
        let diagnosis = examine(Err(&error), Path::new("labrys-runs"), &system);
        assert_eq!(find(&diagnosis, "namespaces").fix.as_deref(), Some("allow it"));
        for (name, ..) in REQUIREMENTS {
            let probe = find(&diagnosis, name);
            assert_eq!(probe.status, ProbeStatus::NotTested);
            assert_eq!(probe.detail, "needs namespaces, which are missing (see above)");
        }
        assert!(diagnosis.missing().contains(&"namespaces"));
        assert!(!diagnosis.missing().contains(&"iptables"));
        assert_eq!((diagnosis.can_run_tests(), diagnosis.exit_code()), (false, 255));
    }

    #[test]
    fn only_a_missing_requirement_of_the_defaults_prevents_tests() {
        let diagnosis =
            |needed, problem| Diagnosis { probes: vec![probe("x", "y", needed, Err(problem))] };
        assert_eq!(diagnosis(false, missing("gone", "fix")).exit_code(), 0);
        assert!(diagnosis(false, missing("gone", "fix")).missing().is_empty());
        assert_eq!(diagnosis(true, missing("gone", "fix")).exit_code(), 255);
        assert_eq!(diagnosis(true, missing("gone", "fix")).missing(), ["x"]);
        assert_eq!(diagnosis(true, degraded("little", "fix")).exit_code(), 0);
    }

    #[test]
    fn a_missing_program_is_reported_with_the_command_that_installs_it() {
        let problem =
            attempt("no-such-program", &["a"], "apt-get install it").expect_err("missing");
        assert!(problem.detail.starts_with("`no-such-program a`: "), "{}", problem.detail);
        assert_eq!(problem.fix, "apt-get install it");
    }

    #[test]
    fn resources_are_missing_in_the_simulator_and_probed_families_are_missing_over_ssh() {
        assert!(missing_on_testbed(TestbedKind::Sim.capabilities()).contains(&Family::Resource));
        assert_eq!(
            missing_on_testbed(TestbedKind::Ssh.capabilities()),
            [Family::Disk, Family::PowerCut, Family::Network, Family::Membership]
        );
    }
}
