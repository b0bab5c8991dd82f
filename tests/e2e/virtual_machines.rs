//! The ssh testbed on three Debian guests under QEMU's software emulation. They have their own
//! kernels and clocks, and are slow: one call of `iptables` takes a good part of a second.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use labrys_faults::types::read_schedule;
use labrys_prerequisites::requires;

use crate::common::{
    ENVIRONMENT, INVALID, UNKNOWN, check_of, eventually, expect_effects, finish, root, verdict,
};
use crate::ssh::Machines;

const COUNT: usize = 3;

const TEST: &str = "test --swarm false --testbed ssh --hosts hosts.toml --rate 10 --concurrency 3 \
    --operation-timeout 5s --option election-timeout-ms=2000 --failover-time 4s \
    --recovery-timeout 120s";

/// Each family that the agents support. The first faults overlap, and the partition is slow to
/// apply. The network and clock faults can take three minutes here. They come last, because the
/// disk and resource faults have an effect only while the clients run.
const EACH_FAMILY: &str = "faults = [
  { at-ms = 3000, duration-ms = 4000, kind = 'kill', target = 'all' },
  { at-ms = 6000, duration-ms = 6000, kind = 'partition', \
    shape = { links = [{ from = 'n1', to = 'n2' }, { from = 'n2', to = 'n1' }, \
    { from = 'n3', to = 'n1' }] } },
  { at-ms = 9000, duration-ms = 3000, kind = 'pause', target = 'n3' },
  { at-ms = 25000, duration-ms = 6000, kind = 'disk', target = 'all', \
    fault = { slow-sync-ms = 100 } },
  { at-ms = 32000, duration-ms = 2000, kind = 'power-cut', target = 'n1' },
  { at-ms = 40000, duration-ms = 4000, kind = 'resource', target = 'n2', \
    fault = { cpu-percent = 1 } },
  { at-ms = 45000, duration-ms = 1000, kind = 'application', target = 'n3', \
    command = { command = 'mark' } },
  { at-ms = 47000, duration-ms = 2000, kind = 'restart', target = 'n2', data = 'intact' },
  { at-ms = 60000, duration-ms = 6000, kind = 'network', target = 'n1', \
    fault = { delay-ms = 100, loss-permille = 100 } },
  { at-ms = 60000, duration-ms = 4000, kind = 'clock', target = 'n2', \
    change = { jump-ms = 3600000 } },
  { at-ms = 60000, duration-ms = 4000, kind = 'clock', target = 'n3', \
    change = { drift-percent = 5 } },
]";

const UNTIL_KILLED: &str = "faults = [
  { at-ms = 1000, duration-ms = 600000, kind = 'partition', \
    shape = { links = [{ from = 'n1', to = 'n2' }] } },
  { at-ms = 1000, duration-ms = 600000, kind = 'network', target = 'n3', \
    fault = { delay-ms = 100 } },
  { at-ms = 1000, duration-ms = 600000, kind = 'pause', target = 'n3' },
  { at-ms = 1000, duration-ms = 600000, kind = 'clock', target = 'n2', \
    change = { jump-ms = 3600000 } },
]";

#[requires("root", "qemu-system-x86_64", "mmdebstrap", "/dev/net/tun")]
#[test]
#[ignore = "slow: builds and boots three virtual machines"]
fn every_family_works_and_is_undone_even_if_the_harness_is_killed() {
    let machines = guests(COUNT);
    machines.write("hosts.toml", &format!("real-clock = true\n{}", machines.read("hosts.toml")));
    machines.run("doctor --hosts hosts.toml").expect_code(0);

    // The run is valid only if each fault of the list has taken effect.
    let mark = "commands.mark = { run = ['touch', '/run/mark'], undo = ['rm', '-f', '/run/mark'] }";
    machines.write("campaign.toml", &format!("{EACH_FAMILY}\n{mark}\n"));
    let test = format!("{TEST} campaign.toml --time-limit 200s --json");
    let run = machines.run(&test).expect_code(0).run_directory();
    let faults = read_schedule(&run.join("internal/schedule.jsonl")).unwrap();
    assert_eq!(faults.len(), EACH_FAMILY.matches("at-ms").count());
    for fault in faults {
        let planned_ms = fault.planned.as_ref().unwrap().duration_ms;
        let lasted_ms = fault.undone_at_ms.unwrap() - fault.applied_at_ms.unwrap();
        println!("{planned_ms} ms planned, {lasted_ms} ms until undone: {}", fault.resolved);
        assert!(fault.took_effect && lasted_ms >= planned_ms, "{fault:?}");
    }
    expect_as_before(&machines, "a whole run");
    assert!(fs::metadata(run.join("nodes/n1/labrys-store.log")).unwrap().len() > 0);

    let mut run = machines.start_run("killed", UNTIL_KILLED, &format!("{TEST} --time-limit 11m"));
    let traces = machines.traces(1..=COUNT);
    assert!(
        ["LABRYS-", "NFQUEUE", "T (stopped)"].iter().all(|trace| traces.contains(trace)),
        "{traces}"
    );
    assert_eq!(clock(&machines, 2), (1, false));
    run.kill();
    expect_as_before(&machines, "the harness was killed");
    machines.run(&format!("heal {}", run.directory)).expect_code(0);
}

#[requires("root", "qemu-system-x86_64", "mmdebstrap", "/dev/net/tun")]
#[test]
#[ignore = "slow: boots three virtual machines"]
fn a_campaign_finds_a_defect_on_machines_that_are_only_named() {
    let machines = guests(COUNT);
    machines.name_in_ssh_config();
    let test = TEST.replace("--testbed ssh --hosts hosts.toml", "--hosts vm1,vm2,vm3");
    let campaign = "--nemesis partition,pause,kill --time-limit 90s --unique-values true";
    let control = machines.run(&format!("{test} {campaign} --json")).expect_code(0);
    println!("{}", control.stderr);
    expect_effects(&control.run_directory(), &["partition", "pause", "kill"]);
    let found = machines.run(&format!("{test} {campaign} --defect follower-read --test-count 3"));
    println!("{}", found.expect_code(INVALID).printed());
}

fn guests(count: usize) -> Machines {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("guests");
    let mut build = Command::new("sh");
    finish(build.arg(root().join("tests/e2e/guest_image.sh")).arg(COUNT.to_string()).arg(&cache))
        .expect_code(0);
    Machines::with_script("virtual_machines.sh", count, cache.to_str().unwrap())
}

#[requires("root", "qemu-system-x86_64", "mmdebstrap", "/dev/net/tun")]
#[test]
#[ignore = "slow: reboots two virtual machines twice"]
fn a_hard_reboot_exposes_a_store_that_does_not_sync() {
    let machines = guests(2);
    machines.write("hosts.toml", &format!("reboot = true\n{}", machines.read("hosts.toml")));
    machines.write(
        "faults.toml",
        r#"faults = [{ at-ms = 12000, duration-ms = 1000, kind = "reboot", target = "all" }]"#,
    );
    let test = format!("{TEST} --faults faults.toml --time-limit 20s --unique-values true");
    postpone_writeback(&machines, 2);
    machines.run(&test).expect_code(0).expect_words(&["1 reboot (1 took effect)"]);

    // Without its first syncs, the store would not even start again.
    let source = "int fsync(int); int calls; int fdatasync(int file) { return calls++ < 10 ? \
        fsync(file) : 0; }";
    machines
        .here(&format!("mkdir lazy; echo '{source}' | cc -shared -fPIC -o lazy/lazy.so -x c -"));
    let description = fs::read_to_string(root().join("systems/labrys-store/system.toml")).unwrap();
    let lazy =
        description.replace("environment = {", "environment = { LD_PRELOAD = '{system}/lazy.so',");
    assert_ne!(lazy, description);
    machines.write("lazy/system.toml", &lazy);
    postpone_writeback(&machines, 2);
    let exposed = machines.run(&format!("{test} --system lazy --json")).expect_code(INVALID);
    assert_eq!(
        check_of(&verdict(&exposed.run_directory()), "linearizable")["validity"],
        "invalid",
        "{exposed:?}"
    );
    machines.expect_clean("two reboots");
}

/// Makes the kernels of `count` guests look for data to write back once an hour instead of every
/// five seconds, until they reboot. If one guest writes its data back just before a reboot, no
/// write is lost, and the run is rightly valid.
fn postpone_writeback(machines: &Machines, count: usize) {
    for number in 1..=count {
        machines.on(number, "sysctl vm.dirty_writeback_centisecs=360000").expect_code(0);
    }
}

#[requires("root", "qemu-system-x86_64", "mmdebstrap", "/dev/net/tun")]
#[test]
#[ignore = "slow: boots two virtual machines"]
fn systemd_neither_shortens_a_kill_nor_hides_a_crash_and_nft_delays_packets() {
    let machines = guests(2);
    for number in 1..=2 {
        machines.here(&format!(
            "ssh -i user -o UserKnownHostsFile=known_hosts root@10.9.0.{number} 'cat > /store' < \
             labrys-store"
        ));
        let start = format!(
            "rm /usr/sbin/xtables-*-multi; chmod +x /store; systemd-run --unit store --property \
             Restart=always /store --id {number} --peers 1=10.9.0.1:7000,2=10.9.0.2:7000 \
             --data-dir /var/lib/store --election-timeout-ms 2000"
        );
        machines.on(number, &start).expect_code(0);
    }
    let process = "process = { pid = 'systemctl show --value --property MainPID store', restart = \
        'systemctl start store' }";
    machines.write(
        "running.toml",
        &format!("faults = true\n{process}\n{}", machines.read("hosts.toml")),
    );
    machines.write(
        "faults.toml",
        "faults = [
          { at-ms = 3000, duration-ms = 8000, kind = 'network', target = 'n1', \
            fault = { delay-ms = 100 } },
          { at-ms = 20000, duration-ms = 15000, kind = 'kill', target = 'n2' },
        ]",
    );
    let test = TEST
        .replace("--testbed ssh --hosts hosts.toml", "--attach running.toml")
        .replace("--option election-timeout-ms=2000", "");
    machines.run(&format!("{test} --faults faults.toml --time-limit 60s")).expect_code(0);
    assert!(
        machines
            .read("labrys-runs/latest/history.jsonl")
            .contains("restarted by its service manager, and kept stopped")
    );

    let run = machines.spawn("crashed", &format!("{test} --time-limit 20s"));
    machines.wait_for("crashed/latest/history.jsonl", "invoke", 1);
    machines.on(1, "systemctl kill --signal ABRT store").expect_code(0);
    run.finish(&machines).expect_code(UNKNOWN).expect_words(&["the process of n1 exited"]);
    for number in 1..=2 {
        assert_eq!(
            machines
                .on(
                    number,
                    "systemctl show --value --property NRestarts store; systemctl is-active store"
                )
                .stdout,
            "1\nactive\n"
        );
    }
    machines.expect_clean("a service of systemd");
}

#[requires("root", "qemu-system-aarch64", "aarch64-linux-gnu-gcc", "mmdebstrap", "/dev/net/tun")]
#[test]
#[ignore = "slow: builds Labrys for arm64, and boots a virtual machine"]
fn an_arm64_host_runs_the_release_for_its_architecture() {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("arm64");
    finish(Command::new("sh").arg("tests/e2e/arm64_image.sh").arg(&cache).current_dir(root()))
        .expect_code(0);
    let machines = Machines::with_script("virtual_machines.sh", 1, cache.to_str().unwrap());
    machines
        .run("doctor --hosts hosts.toml")
        .expect_code(ENVIRONMENT)
        .expect_words(&["aarch64", "`release = "]);
    machines.write(
        "hosts.toml",
        &format!("release = {:?}\n{}", cache.join("release"), machines.read("hosts.toml")),
    );
    machines.write(
        "faults.toml",
        "faults = [
          { at-ms = 3000, duration-ms = 6000, kind = 'partition', \
            shape = { client-replies = 'all' } },
          { at-ms = 14000, duration-ms = 1000, kind = 'kill', target = 'all' },
        ]",
    );
    machines.run(&format!("{TEST} --faults faults.toml --time-limit 30s")).expect_code(0);
    machines.expect_clean("arm64");
}

fn expect_as_before(machines: &Machines, case: &str) {
    machines.expect_clean(case);
    for number in 1..=COUNT {
        eventually(120, &format!("the clock of n{number} is right: {case}"), || {
            match clock(machines, number) {
                (0, true) => Ok(()),
                other => Err(other),
            }
        });
    }
}

/// Returns by how many hours a machine's clock is ahead, rounded, and whether chrony runs.
fn clock(machines: &Machines, number: usize) -> (i64, bool) {
    let output = machines.on(number, "date +%s; systemctl is-active chrony").stdout;
    let (seconds, chrony) = output.trim().split_once('\n').unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed();
    ((seconds.parse::<i64>().unwrap() - now + 1_800).div_euclid(3_600), chrony == "active")
}
