//! The scenarios of `../own_tests.rs`. `project/` has the same in Python, Go and Java.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::sync::LazyLock;
use std::time::Duration;

use labrys_linearizability::cluster::{
    self, Changes, Cluster, Error, Failure, FaultKind, Link, Node, Shared, State, Test,
};

pub fn run(scenario: &str) {
    match scenario {
        "deposed_leader" => deposed_leader(),
        "restart" => restart(),
        "other_faults" => other_faults(),
        "power_cut" => power_cut(),
        "random_faults" => random_faults(),
        "spare" => spare(),
        "valid_history" => write_and_read("n1", "n1"),
        "invalid_history" => write_and_read("n1", "n2"),
        "failing_assertion" => failing_assertion(),
        "timeout" => timeout(),
        "crash" => crash(),
        "missing_server" => cluster::test("./missing").run(|_| Ok(())),
        "endless" => endless(),
        "hanging" => kv().set("time-limit", "10s").run(|_| sleep_for_ever()),
        "formed" => formed(),
        "first" => first(),
        "same_cluster" => same_cluster(),
        "new_cluster" => new_cluster(),
        _ => panic!("no scenario is called {scenario}"),
    }
}

/// Returns the last line of the reply of Redis.
fn ask(node: &Node, command: &str) -> String {
    let mut connection = TcpStream::connect(&node.address).unwrap();
    connection.write_all(format!("{command}\r\n").as_bytes()).unwrap();
    let mut replies = BufReader::new(connection).lines().map_while(Result::ok);
    let line = replies.next().unwrap_or_default();
    if line.starts_with('$') && line != "$-1" { replies.next().unwrap() } else { line }
}

fn ctl(cluster: &Cluster, node: &Node, words: &[&str]) -> cluster::Result<String> {
    cluster.run(&[&["labrys-store", "ctl", "--endpoints", &node.address], words].concat())
}

fn kv() -> Test {
    cluster::test("./kv").nodes(2)
}

fn store() -> Test {
    cluster::test("labrys-store").nodes(3)
}

/// The cluster of the scenarios in `LABRYS_MEMBERS`, if that is set.
static SHARED: LazyLock<Option<Shared>> = LazyLock::new(|| {
    let test = if std::env::var("LABRYS_MEMBERS").ok()?.starts_with("deposed_leader") {
        store().set("workload", "register").set("needs", "power-cut")
    } else {
        kv().set("spare-nodes", 1)
    };
    Some(test.shared())
});

trait RunOrShare {
    fn run_or_share(self, body: impl FnOnce(&Cluster) -> Result<(), Failure>);
}

impl RunOrShare for Test {
    fn run_or_share(self, body: impl FnOnce(&Cluster) -> Result<(), Failure>) {
        match &*SHARED {
            Some(shared) => shared.run(body),
            None => self.run(body),
        }
    }
}

fn deposed_leader() {
    store().run_or_share(|cluster| {
        let old = cluster.wait_for_leader()?;
        ctl(cluster, &old, &["put", "k", "first"])?;
        let partition = cluster.isolate(&old)?;
        ctl(cluster, &cluster.wait_for_leader_other_than(&old)?, &["put", "k", "second"])?;
        assert!(ctl(cluster, &old, &["get", "k", "--read-mode=local"])?.contains("first"));
        let read = ctl(cluster, &old, &["--timeout-ms=300", "get", "k"]);
        assert!(!read.is_ok_and(|value| value.contains("first")));
        partition.end()?;
        cluster.wait_until_recovered()?;
        assert!(ctl(cluster, &old, &["get", "k"])?.contains("second"));
        Ok(())
    });
}

fn restart() {
    kv().run_or_share(|cluster| {
        let node = &cluster.nodes()?[0];
        ask(node, "SET k v");
        cluster.stop(node)?;
        assert_eq!(cluster.status(node)?.state, State::Down);
        let mark = cluster.mark(node)?;
        let arguments = ["--maxclients", "77"];
        cluster.start_with(node, Changes { arguments: Some(&arguments), ..Changes::default() })?;
        cluster.wait_for_log(node, "Ready to accept", mark)?;
        assert!(!cluster.log(node, mark)?.contains("Received SIGTERM"));
        cluster.restart(node)?;
        assert!(cluster.log(node, mark)?.contains("Received SIGTERM"));
        assert_eq!(cluster.status(node)?.command.last().unwrap(), "77");
        assert_eq!(ask(node, "GET k"), "v");
        Ok(())
    });
}

fn other_faults() {
    kv().run_or_share(|cluster| {
        let one = &cluster.node("n1")?;
        let two = &cluster.node("n2")?;
        ask(one, "SET k v");
        cluster.pause(one)?;
        assert_eq!(cluster.status(one)?.state, State::Paused);
        cluster.heal()?;
        let ping = ["redis-cli", "-h", &two.host, "PING"];
        let cut = cluster.cut(one, two)?;
        let reply = cluster.within(Duration::from_millis(300)).run_on(one, &ping);
        assert!(matches!(reply, Err(Error::Failed(_) | Error::Timeout(_))), "{reply:?}");
        cut.end()?;
        let delay = FaultKind::Network(Link { delay_ms: 5, ..Link::default() });
        let delay = cluster.begin(delay.on(one))?;
        assert_eq!(cluster.run_on(one, &ping)?, "PONG\n");
        delay.end()?;
        cluster.kill(one)?.end()?;
        assert_eq!(ask(one, "GET k"), "v");
        cluster.wipe(one)?.end()?;
        assert_eq!(ask(one, "GET k"), "$-1");
        cluster.may_exit(two, true)?;
        ask(two, "SHUTDOWN");
        Ok(cluster.wait_for_exit(two)?)
    });
}

fn power_cut() {
    store().set("workload", "register").set("needs", "power-cut").run_or_share(|cluster| {
        cluster.wait_for("20 operations succeeded")?;
        cluster.power_cut(cluster.nodes()?)?.end()?;
        Ok(cluster.wait_for("20 operations succeeded")?)
    });
}

fn random_faults() {
    let test = store().set("workload", "register").set("nemesis", "kill");
    test.set("nemesis-interval", "500ms").run_or_share(|cluster| {
        let nodes = cluster.nodes()?;
        let is_down = |node: &&Node| cluster.status(node).unwrap().state == State::Down;
        cluster.wait_until(|| nodes.iter().find(is_down).ok_or("no node is down"))?;
        Ok(cluster.wait_for("20 operations succeeded")?)
    });
}

fn spare() {
    kv().set("spare-nodes", 1).run_or_share(|cluster| {
        let first = &cluster.nodes()?[0];
        let spares = cluster.spares()?;
        ask(first, "CONFIG SET repl-diskless-sync-delay 0");
        ask(first, "SET k v");
        let arguments = ["--replicaof", &first.host, &first.port.to_string()];
        let changes = Changes { arguments: Some(&arguments), ..Changes::default() };
        cluster.start_with(&spares, changes)?;
        cluster.wait_until(|| (ask(&spares[0], "GET k") == "v").then_some(()).ok_or("no k"))?;
        assert_eq!(cluster.others(first)?.len(), 2);
        cluster.remove(&spares)?;
        assert_eq!(cluster.spares()?, spares);
        Ok(())
    });
}

fn write_and_read(writer: &str, reader: &str) {
    kv().run_or_share(|cluster| {
        for name in [reader, writer] {
            let value = format!("at-{name}");
            let write = cluster.operation("write", "k", &value);
            ask(&cluster.node(name)?, &format!("SET k {value}"));
            write.ok(value);
        }
        let read = cluster.operation("read", "k", ());
        read.ok(ask(&cluster.node(reader)?, "GET k"));
        Ok(())
    });
}

fn failing_assertion() {
    kv().run_or_share(|cluster| {
        assert_eq!(ask(&cluster.node("n1")?, "GET k"), "v", "k is lost with <{}>", cluster.seed());
        Ok(())
    });
}

fn timeout() {
    kv().run_or_share(|cluster| {
        let cluster = cluster.within(Duration::from_millis(200));
        cluster.wait_for_log(&cluster.node("n1")?, "never logged", 0)?; // The timeout's line.
        Ok(())
    });
}

fn crash() {
    kv().run_or_share(|cluster| {
        ask(&cluster.node("n2")?, "SHUTDOWN");
        Ok(cluster.wait_for_exit(&cluster.node("n2")?)?)
    });
}

fn endless() {
    kv().run_or_share(|cluster| {
        cluster.pause(&cluster.node("n2")?)?;
        let node = cluster.node("n1")?;
        let command = ["sh", "-c", "while :; do redis-cli -h $0 PING; done", &node.host];
        cluster.within(Duration::from_secs(3_600)).run_on(&node, &command)?;
        Ok(())
    });
}

#[inline(never)]
fn sleep_for_ever() -> Result<(), Failure> {
    loop {
        std::thread::park();
    }
}

fn formed() {
    let test = cluster::test("./formed").nodes(2).run_async(async |cluster| {
        cluster.wipe(cluster.nodes()?)?;
        cluster.form_cluster()?;
        assert_eq!(std::future::ready(ask(&cluster.node("n1")?, "GET formed")).await, "yes");
        Ok(())
    });
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(std::pin::pin!(test).poll(&mut context).is_ready());
}

fn first() {
    kv().run_or_share(|cluster| {
        ask(&cluster.node("n1")?, "SET mark first");
        cluster.kill(&cluster.node("n2")?)?;
        Ok(())
    });
}

fn same_cluster() {
    kv().run_or_share(|cluster| {
        assert_eq!(ask(&cluster.node("n2")?, "PING"), "+PONG");
        let read = cluster.operation("read", "mark", ());
        let mark = ask(&cluster.node("n1")?, "GET mark");
        read.ok(&mark);
        assert_eq!(mark, "first");
        Ok(())
    });
}

fn new_cluster() {
    kv().run_or_share(|cluster| {
        assert_eq!(ask(&cluster.node("n1")?, "GET mark"), "$-1");
        Ok(())
    });
}
