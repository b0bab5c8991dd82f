//! Machines that nobody has prepared for Labrys: with containers, other firewalls, other traffic,
//! service managers and jump hosts.

use labrys_faults::types::read_schedule;
use labrys_prerequisites::requires;

use crate::common::{
    ENVIRONMENT, INVALID, IS_FULL_SIZE, UNKNOWN, USAGE, check_of, eventually, nothing, verdict,
};
use crate::ssh::{Machines, TEST};

const ATTACH: &str = "test --swarm false --attach running.toml --rate 50 --seed 1";

const PROCESS: &str = "process = { pid = 'cat /run/store.pid', restart = 'true' }";

const CUT_OFF_N1: &str = "faults = [{ at-ms = 300, duration-ms = 4000, kind = 'partition', \
    shape = { apart = 'n1' } }]";

/// How a cluster that Labrys does not start is deployed.
#[derive(Clone, Copy, Debug, Default)]
struct Site {
    has_only_nft: bool,
    /// Whether the nodes talk to each other over IPv6. The inventory has their IPv4 addresses in
    /// any case.
    has_ipv6_peers: bool,
    /// Whether each node is in a container whose port is published under another number, as with
    /// `docker run -p 7100:7000`.
    has_nat: bool,
}

const CONTAINER: &str = "
    ip netns add box; ip link add out type veth peer name in netns box
    ip address add 172.17.0.1/24 dev out; ip address add fd17::1/64 dev out nodad; ip link set \
    out up
    ip -n box address add 172.17.0.2/24 dev in; ip -n box address add fd17::2/64 dev in nodad; ip \
    -n box link set dev in up
    ip -n box route add default via 172.17.0.1; ip -n box route add default via fd17::1
    sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1";

const NAT_BY_IPTABLES: &str = "
    iptables -t nat -A PREROUTING -i eth0 -p tcp --dport 7100 -j DNAT --to 172.17.0.2:7000
    ip6tables -t nat -A PREROUTING -i eth0 -p tcp --dport 7100 -j DNAT --to [fd17::2]:7000
    for tables in iptables ip6tables; do $tables -t nat -A POSTROUTING -o eth0 -j MASQUERADE; \
    $tables -A FORWARD -j ACCEPT; done";

const NAT_BY_NFT: &str = "nft 'table inet box {
    chain in { type nat hook prerouting priority -100
        iifname eth0 tcp dport 7100 dnat ip to 172.17.0.2:7000
        iifname eth0 tcp dport 7100 dnat ip6 to [fd17::2]:7000
    }
    chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }
}'";

const REMOVE_IPTABLES: &str = "mount --bind /dev/null $(realpath /usr/sbin/iptables-save)";

impl Site {
    /// Starts the reference store under a service manager, beside a program that sends metrics.
    /// Writes `running.toml`, which begins with `keys`.
    fn start(self, machines: &Machines, count: usize, options: &str, keys: &str) {
        let address = |number| {
            if self.has_ipv6_peers {
                format!("[fd09::{number}]")
            } else {
                format!("10.9.0.{number}")
            }
        };
        let peers = (1..=count)
            .map(|number| format!("{number}={}:7100", address(number)))
            .collect::<Vec<_>>()
            .join(",");
        let (inside, port) = if self.has_nat { ("ip netns exec box", 7000) } else { ("", 7100) };
        let inventory = machines.read("hosts.toml");
        let mut running = format!(
            "faults = true\n{keys}\n{}[hosts]\n",
            inventory.split("[[hosts]]").next().unwrap()
        );
        for number in 1..=count {
            if self.has_nat {
                machines.console(number, CONTAINER);
                machines
                    .console(number, if self.has_only_nft { NAT_BY_NFT } else { NAT_BY_IPTABLES });
            }
            if self.has_only_nft {
                machines.console(number, REMOVE_IPTABLES);
            }
            let store = machines.path("labrys-store");
            let script = format!(
                "exec > /run/store.log 2>&1; set +e
                while sleep 0.1; do
                    LABRYS_DEFECTS=1 {inside} {} --id {number} --peers {peers} --listen \
                 [::]:{port} --data-dir /run/store {options} &
                    echo $! > /run/store.pid; wait $!
                done &
                bash -c 'while sleep 0.3; do for to in 1 2 3; do echo up > \
                 /dev/udp/10.9.0.$to/8125; done; done' &
                until [ -s /run/store.pid ]; do sleep 0.1; done",
                store.display()
            );
            machines.console(number, &script);
            running += &format!("n{number} = '10.9.0.{number}:7100'\n");
        }
        machines.write("running.toml", &running);
    }
}

/// The first fault silences the leader, so a new leader and a stale read are witnesses that owe
/// nothing to the firewall's counters.
const EACH_LINK_FAULT: &str = "faults = [
  { at-ms = 1000, duration-ms = 3000, kind = 'partition', shape = 'leader' },
  { at-ms = 5000, duration-ms = 1500, kind = 'network', target = 'all', \
    fault = { duplicate-permille = 500, loss-permille = 20, reset-permille = 10 } },
  { at-ms = 7000, duration-ms = 1000, kind = 'partition', shape = { inbound-data = 'leader' } },
  { at-ms = 9500, duration-ms = 2000, kind = 'partition', shape = { client-replies = 'all' } },
]";

#[requires("root", "sshd", "nft")]
#[test]
fn link_faults_reach_the_system_with_each_firewall_ip_version_and_nat() {
    let rows: &[u8] = if IS_FULL_SIZE { &[0, 1, 2, 3, 4, 5, 6, 7] } else { &[0b110, 0b101] };
    for row in rows {
        let site = Site {
            has_only_nft: row & 1 != 0,
            has_ipv6_peers: row & 2 != 0,
            has_nat: row & 4 != 0,
        };
        println!("{site:?}");
        let machines = Machines::three();
        site.start(&machines, 3, "--defect local-leader-read --check-quorum=false", "");
        machines.write("faults.toml", EACH_LINK_FAULT);
        let test = machines.run(&format!(
            "{ATTACH} --faults faults.toml --time-limit 13s --fail-fast=false --operation-timeout \
             500ms --json"
        ));
        let run = test.expect_code(INVALID).run_directory();
        let faults = read_schedule(&run.join("internal/schedule.jsonl")).unwrap();
        assert!(faults.len() == 4 && faults.iter().all(|fault| fault.took_effect), "{faults:?}");
        let verdict = verdict(&run);
        assert!(
            verdict["coverage"]["leader_changes"].as_u64() > Some(0),
            "{}",
            verdict["coverage"]
        );
        assert!(
            verdict["checks"]
                .as_array()
                .unwrap()
                .iter()
                .all(|check| check["checker"] != "no-crashes")
        );

        let history =
            labrys_config::run_directory::RunDirectory::open(&run).unwrap().read_history().unwrap();
        let muted_ms = faults[3].applied_at_ms.unwrap();
        let mut muted = history.operations();
        muted.retain(|operation| {
            (muted_ms..muted_ms + 700).contains(&(operation.invoke_time_ns() / 1_000_000))
        });
        let has_reply = muted
            .iter()
            .any(|operation| operation.completion().kind() == labrys_history::EventKind::Ok);
        assert!(!muted.is_empty() && !has_reply, "a reply has arrived: {muted:?}");
        machines.expect_clean("link faults");
    }
}

#[requires("root", "sshd")]
#[test]
fn a_partition_that_the_system_gets_around_has_no_effect() {
    let machines = Machines::three();
    Site::default().start(&machines, 3, "", "");
    machines.write("faults.toml", CUT_OFF_N1);
    let test = format!("{ATTACH} --faults faults.toml --time-limit 5s");
    for (case, change, words) in [
        ("reloaded", "iptables -F", "another program changed the firewall of n1"),
        ("bypassed", "iptables -I LABRYS-1 -p tcp -j RETURN", "still received data from"),
    ] {
        let run = machines.spawn(case, &test);
        run.wait_for_faults(&machines, 1);
        (1..=3).for_each(|number| drop(machines.console(number, change)));
        run.finish(&machines).expect_code(UNKNOWN).expect_words(&["had no effect", words]);
    }
    machines.run(&test).expect_code(ENVIRONMENT).expect_words(&["the rules of another run"]);
}

/// A system that keeps no connection: each node sends datagrams to all, over both IP versions, and
/// connects for a moment.
const GOSSIP: &str = r#"port = 8080
start = ['python3', '-c', """
import contextlib, socket, time
server = socket.create_server(('', 8080), backlog=4096)
datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
datagrams.bind(('::', 8080))
while True:
    for number in '123':
        time.sleep(0.05)
        with contextlib.suppress(OSError):
            datagrams.sendto(b'up', ('::ffff:10.9.0.' + number, 8080))
            datagrams.sendto(b'up', ('fd09::' + number, 8080))
            socket.create_connection(('10.9.0.' + number, 8080), 0.05).close()
"""]"#;

#[requires("root", "sshd", "python3")]
#[test]
fn datagrams_and_short_connections_across_a_cut_disprove_it() {
    let crossed = "still received data from";
    let test = "--system gossip.toml --workload none --faults faults.toml";
    for hole in
        [None, Some(("iptables", "udp")), Some(("ip6tables", "udp")), Some(("iptables", "tcp"))]
    {
        let machines = Machines::three();
        machines.write("faults.toml", CUT_OFF_N1);
        machines.write("gossip.toml", GOSSIP);
        let run = machines.spawn("cut", &format!("{TEST} {test} --time-limit 5s"));
        run.wait_for_faults(&machines, 1);
        let Some((tables, protocol)) = hole else {
            run.finish(&machines);
            let faults =
                read_schedule(&machines.path("cut/latest/internal/schedule.jsonl")).unwrap();
            assert!(faults[0].took_effect, "{faults:?}");
            continue;
        };
        let chain = format!("$({tables}-save | grep -om1 'LABRYS-[^ ]*')");
        machines.console(1, &format!("{tables} -I {chain} -p {protocol} -j RETURN"));
        run.finish(&machines).expect_code(UNKNOWN).expect_words(&["had no effect", crossed]);
    }
}

#[requires("root", "sshd", "python3")]
#[test]
fn other_traffic_proves_no_partition() {
    let machines = Machines::three();
    Site::default().start(&machines, 3, "", "");
    machines.write("faults.toml", CUT_OFF_N1);
    machines.write("mute.toml", "start = ['python3', '-m', 'http.server', '{port}']\nport = 8080");
    machines
        .run(&format!(
            "{TEST} --system mute.toml --workload none --faults faults.toml --time-limit 5s"
        ))
        .expect_code(UNKNOWN)
        .expect_words(&["no dropped packet had a port of the system"]);
}

#[requires("root", "sshd", "python3")]
#[test]
fn a_violation_in_the_log_of_a_killed_run_is_reported() {
    let machines = Machines::three();
    let once = "mkdir /run/raced && echo WARNING: DATA RACE; exec python3 -m http.server 8080";
    machines.write("racy.toml", &format!("start = ['sh', '-c', '{once}']\nport = 8080"));
    let series = format!(
        "{TEST} --system racy.toml --workload none --nemesis pause --time-limit 5s \
         --fail-fast=false --test-count 1 --resume"
    );
    let mut run = machines.spawn("killed", &series);
    machines.wait_for("killed/latest/history.jsonl", "nemesis", 1);
    run.kill();
    machines
        .spawn("killed", &series)
        .finish(&machines)
        .expect_code(UNKNOWN)
        .expect_words(&["n1 says: WARNING: DATA RACE"]);
}

#[requires("root", "sshd")]
#[test]
fn a_service_manager_neither_shortens_a_kill_nor_hides_a_crash() {
    let machines = Machines::three();
    Site::default().start(&machines, 3, "", PROCESS);
    let state = || machines.console(2, "grep State /proc/$(cat /run/store.pid)/status || true");
    machines.write(
        "faults.toml",
        r#"faults = [{ at-ms = 300, duration-ms = 3000, kind = "kill", target = "n2" }]"#,
    );
    let run = machines.spawn("killed", &format!("{ATTACH} --faults faults.toml --time-limit 5s"));
    eventually(60, "the new process is stopped", || {
        if state().contains("stopped") { Ok(()) } else { Err(state()) }
    });
    run.finish(&machines).expect_code(0);
    assert!(!state().contains("stopped"));
    assert_eq!(
        check_of(&verdict(&machines.path("killed/latest")), "no-crashes")["validity"],
        "valid"
    );

    let run = machines.spawn("crashed", &format!("{ATTACH} --time-limit 3s"));
    machines.wait_for("crashed/latest/history.jsonl", "invoke", 1);
    machines.console(3, "kill -ABRT $(cat /run/store.pid)");
    run.finish(&machines).expect_code(UNKNOWN).expect_words(&["the process of n3 exited"]);

    let series = format!("{ATTACH} --time-limit 6s --test-count 1 --resume");
    let mut run = machines.spawn("resumed", &series);
    machines.wait_for("resumed/latest/history.jsonl", "invoke", 1);
    machines.console(1, "kill -ABRT $(cat /run/store.pid)");
    run.kill();
    machines
        .spawn("resumed", &series)
        .finish(&machines)
        .expect_code(UNKNOWN)
        .expect_words(&["the process of n1 exited"]);

    machines.write(
        "running.toml",
        &machines.read("running.toml").replace("cat /run/store.pid", "pidof -s bash"),
    );
    machines
        .run(&format!("{ATTACH} --nemesis pause"))
        .expect_code(ENVIRONMENT)
        .expect_words(&["does not serve port 7100"]);
}

#[requires("root", "sshd", "nft", "python3")]
#[test]
fn the_doctor_and_a_run_refuse_the_same_machines_before_any_operation() {
    let machines = Machines::three();
    let directory = machines.directory();
    let server = |port| {
        format!(
            "python3 -m http.server {port} > /dev/null 2>&1 & until ss -ltn | grep -q :{port}; do \
             sleep 0.1; done"
        )
    };
    let cases = [
        (server(7000), "another server listens on 7000"),
        (
            "iptables -t nat -A PREROUTING -p tcp --dport 7000 -j REDIRECT --to 22".to_owned(),
            "10.9.0.2:7000 leads to another server",
        ),
        (
            "iptables -A INPUT -p tcp --dport 7000 -j REJECT".to_owned(),
            "from this machine, 10.9.0.2:7000 refuses",
        ),
        (
            "iptables -A INPUT -s 10.9.0.3 -p tcp --syn -j REJECT".to_owned(),
            "from n3, 10.9.0.2:7000 refuses",
        ),
        (format!("mount -o remount,bind,noexec {directory}"), "mounted with `noexec`"),
        (
            format!("{REMOVE_IPTABLES}; mount --bind /dev/null /usr/sbin/nft"),
            "neither iptables nor nft works",
        ),
    ];
    for (position, (damage, words)) in cases.iter().enumerate() {
        machines.console(2, damage);
        if IS_FULL_SIZE || position % 2 == 0 {
            machines.run(TEST).expect_code(ENVIRONMENT).expect_words(&["n2: ", words]);
            assert!(!machines.path("labrys-runs/latest/history.jsonl").exists());
        }
        if IS_FULL_SIZE || position % 2 == 1 {
            machines
                .run("doctor --hosts hosts.toml")
                .expect_code(ENVIRONMENT)
                .expect_words(&[words]);
        }
        machines.unplug(2);
        machines.boot(2);
        eventually(60, "n2 is back", || nothing(machines.on(2, "true").stderr));
    }
    machines
        .run(&format!("{TEST} --nemesis reboot"))
        .expect_code(USAGE)
        .expect_words(&["`reboot = true`"]);
    machines.write("reboot.toml", &format!("reboot = true\n{}", machines.read("hosts.toml")));
    machines
        .run("doctor --hosts reboot.toml")
        .expect_code(ENVIRONMENT)
        .expect_words(&["it is a container", "shares its kernel"]);
    assert_eq!(machines.here("find disk*/runs -mindepth 1"), "");
}

#[requires("root", "sshd")]
#[test]
fn a_program_is_needed_only_on_the_machines_which_may_have_ipv6_addresses() {
    let machines = Machines::three();
    machines.write("hosts.toml", &machines.read("hosts.toml").replace("10.9.0.", "fd09::"));
    let description =
        std::fs::read_to_string(crate::common::root().join("systems/labrys-store/system.toml"))
            .unwrap();
    machines.write(
        "db.toml",
        &format!(
            "program-directories = ['/run/db']\n{}",
            description.replace("[\"labrys-store\"", "[\"db\"")
        ),
    );
    machines.write("faults.toml", CUT_OFF_N1);
    let install = |number| {
        machines.console(
            number,
            &format!("mkdir /run/db; ln -s {} /run/db/db", machines.path("labrys-store").display()),
        )
    };
    let test = format!("{TEST} --system db.toml --rate 50 --faults faults.toml --time-limit 5s");
    install(1);
    install(3);
    machines.run(&test).expect_code(ENVIRONMENT).expect_words(&["n2: db: it is not installed"]);
    install(2);
    machines.run(&test).expect_code(0);
}

/// Makes machine 4 the only way to the others.
fn behind_a_jump_host() -> Machines {
    let machines = Machines::with_script("ssh_machines.sh", 4, crate::ssh::SSHD);
    let configuration = format!(
        "IdentityFile {}\nUserKnownHostsFile {}\nHost 10.9.0.? !10.9.0.4\n\
         ProxyJump root@10.9.0.4:22\n",
        machines.path("user").display(),
        machines.path("known_hosts").display()
    );
    machines.write("ssh_config", &configuration);
    machines
        .here("mount --bind ssh_config /etc/ssh/ssh_config; ip route add unreachable 10.9.0.0/30");
    machines
}

const MUTED: &str = "faults = [{ at-ms = 500, duration-ms = 1200, kind = 'partition', \
    shape = { client-replies = 'all' } }]";

#[requires("root", "sshd")]
#[test]
fn a_gate_on_containers_behind_a_jump_host_is_killed_and_resumed() {
    let machines = behind_a_jump_host();
    Site { has_nat: true, ..Site::default() }.start(&machines, 3, "", "");
    let campaign = format!(
        "testbed = 'attached'\nhosts = 'running.toml'\nrate = 50\ntime-limit = '3s'\n{MUTED}"
    );
    machines.write("gate.toml", &format!("test-count = 2\n[campaigns.db]\n{campaign}"));
    let gate = "gate gate.toml --junit gate.xml";
    let mut first = machines.spawn("night", gate);
    machines.wait_for("night.log", "db seed", 1);
    first.wait_for_faults(&machines, 1);
    first.kill();
    let saved: serde_json::Value = serde_json::from_str(&machines.read("night/gate.json")).unwrap();
    assert!(
        saved["interrupted"] == true && saved["summary"]["campaigns"]["db"]["valid"] == 1,
        "{saved}"
    );
    assert!(machines.read("gate.xml").contains("has not finished"));

    machines
        .run(&format!("{gate} --out night --resume --seed 5"))
        .expect_code(USAGE)
        .expect_words(&["other options"]);
    let resumed = machines
        .run(&format!("{gate} --out night --resume --json"))
        .expect_code(0)
        .expect_words(&["runs so far: 1"]);
    assert_eq!(resumed.json()["summary"]["campaigns"]["db"]["valid"], 2);
    assert!(!machines.read("gate.xml").contains("has not finished"));
    assert_eq!(
        machines.here("find disk[123]/runs -mindepth 1; ls night/db/*/nodes/n?/agent.log | wc -l"),
        "3\n"
    );
    let run = machines.spawn("stalled", &format!("{ATTACH} --time-limit 6s --max-outage 1500ms"));
    machines.wait_for("stalled/latest/history.jsonl", "invoke", 1);
    machines.here("pkill -STOP -f '^ssh -N'");
    machines.wait_for("stalled/latest/history.jsonl", "host-lost", 3);
    machines.here("pkill -CONT -f '^ssh -N'");
    run.finish(&machines).expect_code(UNKNOWN).expect_words(&["tunnel through ssh"]);
    machines.expect_clean("a gate was resumed");
    eventually(30, "no tunnel is left", || nothing(machines.here("pgrep -ax ssh || true")));
}

#[requires("root", "sshd", "python3")]
#[test]
fn a_client_program_gets_through_a_jump_host_that_may_only_use_ssh() {
    let machines = behind_a_jump_host();
    machines.console(1, "iptables -A INPUT -i eth0 -p tcp --syn ! --dport 22 -j REJECT");
    machines.write(
        "faults.toml",
        &MUTED.replace(
            "}]",
            "}, { at-ms = 3000, duration-ms = 1000, kind = 'kill', target = 'all' }]",
        ),
    );
    let test = format!(
        "{TEST} --system example --nodes 1 --concurrency 2 --rate 20 --faults faults.toml \
         --time-limit 6s"
    );
    machines.run(&test).expect_code(0);
    let history = machines.read("labrys-runs/latest/history.jsonl");
    assert!(
        history.to_lowercase().contains("refused"),
        "a node that is down must refuse connections: {history}"
    );
}

#[requires("root", "sshd")]
#[test]
fn a_machine_that_restarts_is_not_blamed_on_the_system_and_hides_no_violation() {
    let machines = Machines::three();
    machines.write(
        "faults.toml",
        "faults = [{ at-ms = 500, duration-ms = 60000, kind = 'partition', \
         shape = { apart = 'one of followers' } }]",
    );
    for (case, options, code) in [
        (
            "correct",
            "--nodes 1 --nemesis none --max-outage 3s --min-success-percent 90",
            ENVIRONMENT,
        ),
        ("defective", "--defect follower-read --faults faults.toml", INVALID),
    ] {
        let run = machines.spawn(
            case,
            &format!("{TEST} --rate 100 --time-limit 60s --fail-fast=false {options}"),
        );
        let history = format!("{case}/latest/history.jsonl");
        machines.wait_for(&history, "invoke", 200);
        machines.unplug(1);
        machines.wait_for(&history, "host-lost", 1);
        machines.boot(1);
        run.finish(&machines)
            .expect_code(code)
            .expect_words(&["n1: the machine has restarted", "report"]);
        machines.run(&format!("heal --end {case}/latest")).expect_code(0);
        assert_ne!(machines.read(&format!("{case}/latest/nodes/n1/labrys-store.log")), "");
    }
    assert_eq!(
        check_of(&verdict(&machines.path("correct/latest")), "available")["validity"],
        "unknown"
    );
    assert_eq!(machines.here("find disk*/runs -mindepth 1"), "");
}

#[requires("root", "sshd")]
#[test]
fn machines_with_private_addresses_need_only_ssh() {
    let machines = Machines::three();
    let mut inventory = machines.read("hosts.toml");
    for number in 1..=3 {
        machines
            .console(number, "iptables -A INPUT -s 10.9.0.254 -p tcp --syn ! --dport 22 -j DROP");
        let public = format!("address = \"10.9.0.{number}\"");
        inventory =
            inventory.replace(&public, &format!("address = '172.31.0.{number}'\nssh-{public}"));
    }
    machines.write("hosts.toml", &inventory);
    machines.write("faults.toml", CUT_OFF_N1);
    let test = machines.run(&format!("{TEST} --rate 50 --faults faults.toml --time-limit 5s"));
    test.expect_code(0).expect_words(&["1 took effect"]);
}

/// A version whose program names its own directory, and a driver that the first node imports.
const INSTALLED: &str = r#"
python-packages = ["./driver-1-py3-none-any.whl"]
form-cluster = [["python3", "-c", "import driver"]]
version = ["{program}", "--version"]
versions.install = ["sh", "-ec", """
mkdir -p {directory}; ln -s /usr/bin/python3 {directory}/python
echo 'exec {directory}/python "$@"' | sed '1i #!/bin/sh' > {directory}/db
chmod +x {directory}/db"""]
versions.program = "{directory}/db"
"#;

const WHEEL: &str = "mkdir driver-1.dist-info; touch driver.py; cd driver-1.dist-info; touch RECORD
    printf 'Metadata-Version: 2.1\\nName: driver\\nVersion: 1\\n' > METADATA
    printf 'Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\n' > WHEEL; cd ..
    python3 -m zipfile -c driver-1-py3-none-any.whl driver.py driver-1.dist-info";

#[requires("root", "sshd", "python3")]
#[test]
fn what_was_installed_reaches_the_machines_once_and_replaces_older_uploads() {
    let machines = Machines::with_script("ssh_machines.sh", 1, crate::ssh::SSHD);
    machines.run("system new db").expect_code(0);
    let description =
        machines.read("db/system.toml").replace("start = [\"python3", "start = [\"db");
    machines.write("db/system.toml", &format!("{INSTALLED}{description}"));
    machines.here(WHEEL);
    machines.run("system install ./db@1").expect_code(0);
    let test = format!("{TEST} --system ./db@1 --rate 50 --nemesis none --time-limit 1s");
    let uploads = || machines.here("cd disk1; stat -c '%n %i' installed/* bin/*");
    machines.run(&test).expect_code(0);
    let first = uploads();
    assert_eq!(first.matches("installed/").count(), 2, "{first}");

    machines.here(
        "cd disk1; touch bin/labrys-0000000000000000; touch -d '8 days ago' \
         bin/other-0000000000000000
         for new in installed/*; do mkdir ${new%-*}-0000000000000000; done",
    );
    machines.run(&test).expect_code(0);
    assert_eq!(uploads(), first);

    machines.console(1, "mount --bind /bin/false $(realpath /usr/bin/python3)");
    for command in [&test, "doctor --hosts hosts.toml --system ./db@1"] {
        let refused = machines.run(command).expect_code(ENVIRONMENT);
        refused.expect_words(&["n1: db-", "it cannot run there"]);
    }
}

/// Settings for a user's own sessions, each of which would break a script.
const INTERACTIVE: &str = "IgnoreUnknown UseKeychain\nUseKeychain yes\nRemoteCommand tmux new -A\n\
    RequestTTY force\nSessionType none\nStdinNull yes\nForkAfterAuthentication yes\n\
    PermitLocalCommand yes\nLocalCommand touch greeted\nControlMaster auto\n\
    ControlPath ./master-%h\nControlPersist 10m\nLocalForward 10.9.0.1:1 localhost:1\n\
    ExitOnForwardFailure yes\nLogLevel QUIET\n";

/// A login shell that is noisy, and understands nothing but words.
const ODD_SHELL: &str = r#"#!/bin/sh
printf 'machine is in use\nneed coffee\nready\n\377 no line break'
echo 'rc: Permission denied' >&2
case $2 in *[!a-z\ -]*) echo 'Illegal variable name.' >&2; exit 1 ;; esac
$2
"#;

#[requires("root", "sshd")]
#[test]
fn any_login_shell_and_an_ordinary_configuration_of_ssh_work() {
    let machines = Machines::with_script("ssh_machines.sh", 1, crate::ssh::SSHD);
    machines.write("shell", ODD_SHELL);
    machines.write("ssh_config", &format!("{INTERACTIVE}Port 2222\n"));
    // Only ssh reaches the machine, on the port of the configuration, so clients need the tunnel.
    machines.console(
        1,
        &format!(
            "cd {}; chmod +x shell; sed \"/^root:/s|[^:]*\\$|$PWD/shell|\" /etc/passwd > passwd
            mount --bind passwd /etc/passwd
            iptables -t nat -A PREROUTING -p tcp --dport 2222 -j REDIRECT --to-ports 22
            iptables -A INPUT -i eth0 -p tcp -m conntrack ! --ctorigdstport 2222 -j DROP",
            machines.path("").display()
        ),
    );
    machines.here("mount --bind ssh_config /etc/ssh/ssh_config");
    machines.run(&format!("{TEST} --nemesis none --time-limit 1s --rate 50")).expect_code(0);
    assert!(!machines.path("greeted").exists() && !machines.path("master-10.9.0.1").exists());
    machines.write("known_hosts", "");
    machines.run(TEST).expect_code(ENVIRONMENT).expect_words(&["ssh-keyscan -p 2222 10.9.0.1"]);
}

/// Programs that only `program-directories` finds. One is named by an option.
const OWN_PROGRAMS: &str = r#"
program-directories = ["bin"]
options.binary.default = "idle"
prepare = [["greet"]]
join = ["{first}"]
roles.a = { start = ["idle"], count = 2 }
roles.b.start = ["{binary}", "chosen"]
"#;

#[requires("root", "sshd")]
#[test]
#[ignore = "slow: a variation of the upload of programs"]
fn programs_in_directories_of_the_description_reach_the_machines() {
    let machines = Machines::three();
    machines.here(
        "mkdir -p db/bin; cd db/bin; printf '#!/bin/sh\\n' > greet
         printf '#!/bin/sh\\necho \"started with <$*>\"; exec sleep 999\\n' > idle; chmod +x *",
    );
    machines.write("db/system.toml", OWN_PROGRAMS);
    let test = "test --testbed ssh --hosts hosts.toml --system ./db --workload none --nemesis \
                pause --time-limit 3s --seed 1 --json";
    let run = machines.run(test).expect_code(0).run_directory();
    for (node, arguments) in [("n1", ""), ("n2", "10.9.0.1"), ("n3", "chosen")] {
        let log = std::fs::read_to_string(run.join(format!("nodes/{node}/db.log"))).unwrap();
        assert_eq!(log.trim(), format!("started with <{arguments}>"));
    }
}

#[requires("root", "sshd")]
#[test]
fn names_that_ssh_knows_are_enough_and_a_slow_login_is_waited_for() {
    let machines = Machines::three();
    machines.name_in_ssh_config();
    // The default directory is then each machine's own.
    for number in 1..=3 {
        machines.console(number, &format!("mount --bind {} /var/tmp", machines.directory()));
    }
    let configuration = machines.read("ssh_config");
    let slow = "Host vm3\nProxyCommand sh -c '[ -e woken ] || sleep 7; touch woken; exec bash -c \
        \"exec 3<>/dev/tcp/%h/22; cat <&3 & cat >&3; kill \\$!\"'\n";
    machines.write("ssh_config", &format!("{slow}{configuration}"));
    let test = "test --hosts vm1,vm2,vm3 --swarm false --nemesis none --rate 20 --time-limit 2s";
    machines.run(test).expect_code(0).expect_words(&["waiting for an ssh login on vm3"]);
    assert!(machines.read("labrys-runs/latest/test.toml").contains("address = \"10.9.0.2\""));
    let history = machines.read("labrys-runs/latest/history.jsonl");
    assert!(history.lines().any(|line| line.contains("open-files") && line.contains("vm2")));

    machines.here("rm woken");
    machines.write("ssh_config", &format!("ConnectTimeout 1\n{slow}{configuration}"));
    machines.run(test).expect_code(ENVIRONMENT).expect_words(&["vm3: ", "ConnectTimeout"]);

    // As Vagrant writes it.
    let careless = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n";
    machines.write("ssh_config", &format!("{careless}{configuration}"));
    machines.run(test).expect_code(ENVIRONMENT).expect_words(&["host key", "ssh-keyscan"]);
    machines.here("mkdir .ssh; cp known_hosts .ssh");
    machines.run("doctor --hosts vm1,vm2,vm3").expect_code(0);
}
