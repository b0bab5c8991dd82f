//! A cluster that is already running keeps its data, whatever the workload's keys are.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{ENVIRONMENT, Finished, Process, USAGE, eventually, free_port, run};

/// The existing data, as the example's server stores it: one line for each write.
const DATA: &str = "{\"/user:0\": 7}\n{\"/0\": 7}\n";

/// A running server of the example.
struct Cluster {
    _server: Process,
    directory: TempDir,
    port: u16,
}

impl Cluster {
    fn start() -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        run(directory.path(), "system new db").expect_code(0);
        fs::write(directory.path().join("values"), DATA).unwrap();
        let port = free_port();
        let mut server = Command::new("python3");
        server.args(["db/server.py", "127.0.0.1", &port.to_string(), "./values"]);
        let server = Process(server.current_dir(&directory).stdin(Stdio::null()).spawn().unwrap());
        eventually(60, "the server listens", || TcpStream::connect(("127.0.0.1", port)));
        Cluster { _server: server, directory, port }
    }

    /// Tests it with an inventory that begins with `keys`.
    fn test(&self, keys: &str, options: &str) -> Finished {
        let hosts = format!("{keys}\nhosts.n1 = '127.0.0.1:{}'", self.port);
        fs::write(self.directory.path().join("hosts.toml"), hosts).unwrap();
        let test = "test --attach hosts.toml --system db --time-limit 500ms --rate 60 \
            --concurrency 1 --seed 1";
        run(self.directory.path(), &format!("{test} {options}"))
    }

    /// Tests it with a workload that writes and reads the register `key`, a Python expression.
    fn test_key(&self, keys: &str, key: &str) -> Finished {
        let workload = format!(
            "import itertools\nmodel = 'register'\ndef generate(random, client):\n  \
             for value in itertools.count():\n    \
             yield dict(f='write', key={key}, value=value)\n    yield dict(f='read', key={key})\n"
        );
        fs::write(self.directory.path().join("own.py"), workload).unwrap();
        self.test(keys, "--workload own.py")
    }

    fn written(&self) -> String {
        let values = fs::read_to_string(self.directory.path().join("values")).unwrap();
        values.strip_prefix(DATA).unwrap().to_owned()
    }
}

#[requires("python3")]
#[test]
fn named_keys_are_moved_or_refused_unless_the_cluster_is_disposable() {
    let cluster = Cluster::start();
    cluster.test_key("", "None").expect_one_clear_error(USAGE, &["no key", "disposable = true"]);
    cluster
        .test("disposable = true", "--workload register")
        .expect_one_clear_error(ENVIRONMENT, &["key 0 is not empty"]);
    assert_eq!(cluster.written(), "");
    cluster.test_key("", "'user:0'").expect_code(0);
    let written = cluster.written();
    assert!(written.contains("user:0") && !written.contains("\"/user:0"), "{written}");
    cluster.test_key("disposable = true", "'user:0'").expect_code(0);
    assert!(cluster.written().contains("\"/user:0"));
}

#[requires("python3")]
#[test]
fn an_own_fault_is_refused_before_the_run_unless_the_inventory_provides_what_it_needs() {
    let cluster = Cluster::start();
    let file = cluster.directory.path().join("db/system.toml");
    let description = fs::read_to_string(&file).unwrap();
    fs::write(file.with_file_name("faults.py"), "def mine(cluster, random): pass").unwrap();
    for (needs, words) in [
        ("", "must say what"),
        (", needs = ['kill']", "`process = "),
        (", needs = ['restart-empty']", "attached"),
    ] {
        let fault = format!("own-faults.mine = {{ file = 'faults.py'{needs} }}");
        fs::write(&file, format!("{fault}\n{description}")).unwrap();
        cluster
            .test("faults = true", "--nemesis mine")
            .expect_one_clear_error(USAGE, &["`mine`", words]);
    }
    assert_eq!(cluster.written(), "");
}

#[requires("python3")]
#[test]
fn a_leads_that_works_on_no_node_is_reported_before_the_run() {
    let cluster = Cluster::start();
    let file = cluster.directory.path().join("db/system.toml");
    fs::write(&file, format!("leads = ['false']\n{}", fs::read_to_string(&file).unwrap())).unwrap();
    cluster
        .test("", "--recovery-timeout 2s")
        .expect_one_clear_error(ENVIRONMENT, &["`leads` succeeds on no node", "`false`"]);
    assert_eq!(cluster.written(), "");
}
