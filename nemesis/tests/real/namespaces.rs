//! Helpers: re-executing a test in new namespaces, a second network namespace, helper roles of this
//! binary, and polling.

use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use labrys_nemesis::{hold_packets, limit_cpu, run_disk};
use tempfile::{NamedTempFile, TempDir};

use crate::bench::{self, Nemesis};
use crate::local_host::LocalHost;
use crate::{ext4, survival};

/// Environment variable that selects one of [`ROLES`] in a re-executed process.
const ROLE: &str = "LABRYS_TEST_ROLE";

/// The helper processes that this binary can act as. Each takes one argument.
const ROLES: [(&str, fn(&str)); 5] = [
    ("disk", |file| run_disk(Path::new(file)).unwrap()),
    ("packets", |file| hold_packets(Path::new(file)).unwrap()),
    ("cpu", |file| limit_cpu(Path::new(file)).unwrap()),
    ("writer", |directory| ext4::write_forever(Path::new(directory))),
    ("nemesis", survival::run_nemesis),
];

/// Returns the command line of a role; the caller appends its argument. The test runner's output is
/// discarded.
pub fn role(name: &str) -> Vec<String> {
    let program = std::env::current_exe().unwrap();
    let command = format!(
        "{ROLE}={name} exec '{}' namespaces::this_is_a_role --exact --nocapture \"$0\" >/dev/null",
        program.display()
    );
    ["sh".to_owned(), "-c".to_owned(), command].into()
}

/// Not a real test: the entry point of a process in a role.
#[test]
fn this_is_a_role() {
    if let Ok(name) = std::env::var(ROLE) {
        let (_, work) = ROLES.into_iter().find(|(role, _)| *role == name).unwrap();
        work(&std::env::args().next_back().unwrap());
    }
}

/// Set inside the namespaces. Names a file that the test removes, to prove that it ran.
const INSIDE: &str = "LABRYS_TEST_INSIDE_NAMESPACES";

const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Probes the prerequisites of the tests: iptables and a veth pair.
const PROBE: &str =
    "iptables-save -t filter >/dev/null && ip link add probe0 type veth peer name probe1";

/// Probes whether an ext4 image can be created, mounted and unmounted.
const EXT4_PROBE: &str = "d=$(mktemp -d) && truncate -s 8M $d/image && PATH=$PATH:/usr/sbin:/sbin \
    && mkfs.ext4 -q -F $d/image && mkdir $d/mount && mount -t ext4 -o loop $d/image $d/mount && \
    umount $d/mount && rm -r $d";

/// Returns the name, with its module, of the test in which a closure is defined.
pub fn test_of<F>(_closure: &F) -> &'static str {
    let path = std::any::type_name::<F>().trim_end_matches("::{{closure}}");
    path.split_once("::").map_or(path, |(_, test)| test)
}

fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some_and(|begun| {
        let _ = std::fs::remove_file(begun);
        true
    })
}

/// Runs `body`, which is the test called `name` (with its module), inside new namespaces.
pub fn inside_namespaces(name: &str, body: impl FnOnce()) {
    if is_inside() {
        return body();
    }
    run_inside(working_unshare().expect("namespaces with iptables and veth can be created"), name);
}

/// Like [`inside_namespaces`], but without a user namespace, so that a real file system can be
/// mounted. Asserts that no loop device is left behind.
pub fn inside_root_namespaces(name: &str, body: impl FnOnce()) {
    if is_inside() {
        return body();
    }
    let directory = tempfile::tempdir().unwrap();
    let mut unshare = unshare(&[]);
    unshare.env("TMPDIR", directory.path());
    assert!(
        works(&mut unshare, EXT4_PROBE),
        "mounting ext4 requires root, mkfs.ext4 and loop devices"
    );
    let mut inside = self::unshare(&[]);
    inside.env("TMPDIR", directory.path());
    run_inside(inside, name);
    wait_for("the loop devices to be free", || {
        loop_files(directory.path()).is_empty().then_some(())
    });
}

/// Returns the backing files of loop devices that lie below `directory`.
pub fn loop_files(directory: &Path) -> Vec<String> {
    let devices = std::fs::read_dir("/sys/block").unwrap().map(|device| device.unwrap().path());
    let files =
        devices.filter_map(|device| std::fs::read_to_string(device.join("loop/backing_file")).ok());
    files.filter(|file| Path::new(file).starts_with(directory)).collect()
}

fn run_inside(mut unshare: Command, name: &str) {
    let test = std::env::current_exe().unwrap();
    let begun = NamedTempFile::new().unwrap();
    unshare
        .arg(test)
        .args([name, "--exact", "--nocapture", "--include-ignored"])
        .env(INSIDE, begun.path());
    let status = unshare.status().unwrap();
    assert!(status.success(), "inside the namespaces the test failed: {status}");
    assert!(!begun.path().exists(), "there is no test {name}");
}

fn unshare(user: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    command.args(user).args(NAMESPACES).stdin(Stdio::null());
    command
}

fn works(unshare: &mut Command, probe: &str) -> bool {
    let probe =
        unshare.args(["sh", "-c", probe]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    probe.is_ok_and(|status| status.success())
}

/// Returns an `unshare` command that works here, with or without a user namespace.
fn working_unshare() -> Option<Command> {
    let users: [&[&str]; 2] = [&["--user", "--map-root-user"], &[]];
    users.into_iter().find(|user| works(&mut unshare(user), PROBE)).map(unshare)
}

/// Two hosts joined by a veth pair: `n1` in this process's network namespace, `n2` in another.
pub struct TwoHosts {
    pub directory: TempDir,
    pub first: LocalHost,
    pub second: LocalHost,
    holder: Child,
}

impl TwoHosts {
    /// Creates the hosts with IPv4 or IPv6 addresses. Call it once, inside namespaces.
    pub fn new(version_6: bool) -> TwoHosts {
        let directory = tempfile::tempdir().unwrap();
        let (first, second) =
            if version_6 { ("fd77::1", "fd77::2") } else { ("10.77.0.1", "10.77.0.2") };
        let holder = Command::new("unshare").args(["--net", "sleep", "3600"]).spawn().unwrap();
        let other = holder.id();
        let own_namespace = std::fs::read_link("/proc/self/ns/net").unwrap();
        wait_for("the second network namespace", || {
            let theirs = std::fs::read_link(format!("/proc/{other}/ns/net")).ok()?;
            (theirs != own_namespace).then_some(())
        });
        let host = |name: &str, address: &str, namespace_of| LocalHost {
            name: name.to_owned(),
            address: address.parse::<IpAddr>().unwrap(),
            namespace_of,
            directory: directory.path().join(name),
        };
        let first = host("n1", first, None);
        let second = host("n2", second, Some(other));
        let hosts = TwoHosts { directory, first, second, holder };
        let other = other.to_string();
        let length = if version_6 { "64" } else { "24" };
        ip(
            &hosts.first,
            &["link", "add", "left", "type", "veth", "peer", "name", "right", "netns", &other],
        );
        for (host, link) in [(&hosts.first, "left"), (&hosts.second, "right")] {
            let address = format!("{}/{length}", host.address);
            let mut arguments = vec!["address", "add", &address, "dev", link];
            if version_6 {
                arguments.push("nodad");
            }
            ip(host, &arguments);
            ip(host, &["link", "set", "lo", "up"]);
            ip(host, &["link", "set", link, "up"]);
        }
        hosts
    }

    /// Runs `body` with a nemesis for both hosts.
    pub fn with_nemesis(&self, body: impl FnOnce(&mut Nemesis)) {
        let hosts = [self.first.clone(), self.second.clone()];
        bench::with_nemesis(&bench::config(self.directory.path(), &hosts), &hosts, body);
    }
}

impl Drop for TwoHosts {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

fn ip(host: &LocalHost, arguments: &[&str]) {
    labrys_host::Host::run(host, "ip", arguments).unwrap();
}

/// Polls until `condition` returns a value. Fails the test after a generous timeout.
pub fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        if let Some(seen) = condition() {
            return seen;
        }
        assert!(Instant::now() < deadline, "still waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
