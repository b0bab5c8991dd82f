//! Installs missing system packages with apt-get.

use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::IsTerminal;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::succeed;

/// A Debian package, and a program or an absolute path whose presence shows that it is installed.
type Package = (&'static str, &'static str);

const FOR_LABRYS: &[Package] = &[("iproute2", "ip"), ("iptables", "iptables")];

const FOR_LINTS: &[Package] = &[
    ("golang-go", "go"),
    ("python3-venv", "/usr/share/doc/python3-venv"),
    ("shellcheck", "shellcheck"),
    ("libzookeeper-java", "/usr/share/java/zookeeper.jar"),
];

const FOR_JAVA: &[Package] =
    &[("default-jdk-headless", "javac"), ("junit5", "/usr/share/java/junit-jupiter-api.jar")];

const FOR_TESTS: &[Package] = &[
    ("chromium", "chromium"),
    ("curl", "curl"),
    ("e2fsprogs", "mkfs.ext4"),
    ("etcd-client", "etcdctl"),
    ("faketime", "faketime"),
    ("golang-go", "go"),
    ("jq", "jq"),
    ("nftables", "nft"),
    ("openssh-client", "ssh"),
    ("python3", "python3"),
    ("python3-etcd3", "/usr/lib/python3/dist-packages/etcd3/__init__.py"),
    ("python3-pytest", "pytest-3"),
    ("python3-pytest-cov", "/usr/share/doc/python3-pytest-cov/copyright"),
    ("python3-pytest-rerunfailures", "/usr/share/doc/python3-pytest-rerunfailures/copyright"),
    ("python3-pytest-subtests", "/usr/share/doc/python3-pytest-subtests/copyright"),
    ("python3-pytest-timeout", "/usr/share/doc/python3-pytest-timeout/copyright"),
    ("python3-pytest-xdist", "/usr/share/doc/python3-pytest-xdist/copyright"),
    ("python3-venv", "/usr/share/doc/python3-venv"),
    ("skopeo", "skopeo"),
    ("umoci", "umoci"),
];

/// Servers that the tests start themselves.
const SERVERS: &[Package] = &[
    ("docker.io", "dockerd"),
    ("docker-compose", "docker-compose"),
    ("docker-registry", "docker-registry"),
    ("etcd-server", "etcd"),
    ("nats-server", "nats-server"),
    ("openssh-server", "sshd"),
    ("redis-server", "redis-server"),
    ("redis-sentinel", "redis-sentinel"),
];

/// Servers that only the slow tests start. Debian keeps `postgres` itself out of `PATH`.
const SERVERS_OF_SLOW_TESTS: &[Package] = &[
    ("mariadb-server", "mariadb-install-db"),
    ("postgresql", "pg_ctlcluster"),
    ("rabbitmq-server", "rabbitmqctl"),
    ("tarantool", "tarantool"),
    ("libzookeeper-java", "/usr/share/java/zookeeper.jar"),
];

/// Storage engines and an exerciser for the fault-injecting disk, tests for the simulator, and the
/// tools for virtual machines and a bare system.
const FOR_SLOW_TESTS: &[Package] = &[
    ("liblmdb-dev", "/usr/include/lmdb.h"),
    ("libpython3.11-testsuite", "/usr/lib/python3.11/test/test_socket.py"),
    ("rocksdb-tools", "ldb"),
    ("stress-ng", "stress-ng"),
    ("mmdebstrap", "mmdebstrap"),
    ("cpio", "cpio"),
    ("kmod", "depmod"),
    ("qemu-system-x86", "qemu-system-x86_64"),
    ("qemu-system-arm", "qemu-system-aarch64"),
    ("gcc-aarch64-linux-gnu", "aarch64-linux-gnu-gcc"),
    ("libc6-dev-arm64-cross", "/usr/aarch64-linux-gnu/lib/libc.a"),
];

/// Installs what `labrys test` needs.
pub fn install_for_labrys() -> Result<()> {
    install(FOR_LABRYS)
}

/// Installs what the lints need.
pub fn install_for_lints() -> Result<()> {
    install(&[FOR_LINTS, FOR_JAVA].concat())
}

/// Installs what the jar needs.
pub fn install_for_java() -> Result<()> {
    install(FOR_JAVA)
}

/// Installs what the tests need. If a package cannot be installed, this fails when `all` is set.
/// Otherwise it prints a warning, and the tests that need the package are ignored.
pub fn install_for_tests(all: bool) -> Result<()> {
    install_for_labrys()?;
    let large = [FOR_JAVA, if all { FOR_SLOW_TESTS } else { &[] }].concat();
    let servers = [SERVERS, if all { SERVERS_OF_SLOW_TESTS } else { &[] }].concat();
    for result in [install(FOR_TESTS), install_servers(&servers), install(&large)] {
        match result {
            Err(error) if !all => {
                eprintln!("xtask: {error:#}. Tests that need them will be ignored")
            }
            result => result?,
        }
    }
    Ok(())
}

/// Installs the missing servers. Under systemd, installing a server also starts it and enables it
/// at boot. The user should decide that, so outside CI this returns an error on such a machine
/// instead.
fn install_servers(servers: &[Package]) -> Result<()> {
    let missing = missing(servers).join(" ");
    let would_start = Path::new("/run/systemd/system").exists() && env::var_os("CI").is_none();
    ensure!(
        missing.is_empty() || !would_start,
        "not installing servers, because systemd would start them. To install them anyway: sudo \
         apt-get install {missing}"
    );
    install(servers)
}

fn missing(packages: &[Package]) -> Vec<&'static str> {
    packages.iter().filter(|(_, program)| !is_installed(program)).map(|(name, _)| *name).collect()
}

fn install(packages: &[Package]) -> Result<()> {
    let names = missing(packages);
    if names.is_empty() {
        return Ok(());
    }
    eprintln!("xtask: installing {}", names.join(", "));
    apt_get(&["update", "-qq"])
        .and_then(|()| {
            apt_get(&[&["install", "-y", "-qq", "--no-install-recommends"], &names[..]].concat())
        })
        .with_context(|| format!("packages are missing (sudo apt-get install {})", names.join(" ")))
}

fn apt_get(args: &[&str]) -> Result<()> {
    ensure!(is_installed("apt-get"), "this machine has no apt-get");
    let mut command = Command::new(if is_root() { "env" } else { "sudo" });
    if !is_root() && !std::io::stdin().is_terminal() {
        // A password prompt would hang a script.
        command.arg("-n");
    }
    succeed(
        command
            .args(["DEBIAN_FRONTEND=noninteractive", "apt-get"])
            .args(args)
            .stdout(Stdio::null()),
    )
}

fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|metadata| metadata.uid() == 0)
}

pub fn is_installed(program: &str) -> bool {
    // A package without files of its own, such as python3-venv, has only a link to a directory.
    if Path::new(program).is_absolute() {
        return Path::new(program).symlink_metadata().is_ok();
    }
    program_directories().iter().any(|directory| directory.join(program).is_file())
}

/// Returns a hash that changes with the user, and when a program is installed.
pub fn machine_fingerprint() -> u64 {
    let mut hasher = DefaultHasher::new();
    is_root().hash(&mut hasher);
    for directory in program_directories() {
        directory.metadata().and_then(|metadata| metadata.modified()).ok().hash(&mut hasher);
    }
    hasher.finish()
}

/// Returns `PATH` and the sbin directories, which an ordinary user's `PATH` may lack.
fn program_directories() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let sbin = ["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from);
    env::split_paths(&path).chain(sbin).collect()
}
