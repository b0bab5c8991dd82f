//! The ssh testbed on three Debian guests under QEMU's software emulation. They have their own kernels and clocks, and are slow: one call
//! of `iptables` takes a good part of a second.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use labrys_nemesis::read_schedule;
use labrys_prerequisites::requires;

use crate::common::{eventually, finish, root};
use crate::ssh::Machines;

const COUNT: usize = 3;

const TEST: &str = "test --swarm false --testbed ssh --hosts hosts.toml --rate 10 --concurrency 3 --operation-timeout 5s \
    --option election-timeout-ms=2000 --failover-time 4s --recovery-timeout 120s";

/// Each family that the agents support. The first faults overlap, and the partition is slow to apply. The network and clock faults
/// can take three minutes here. They come last, because the disk and resource faults have an effect only while the clients run.
const EACH_FAMILY: &str = r#"faults = [
  { at-ms = 3000, duration-ms = 4000, kind = "kill", target = "all" },
  { at-ms = 6000, duration-ms = 6000, kind = "partition", shape = { links = [{ from = "n1", to = "n2" }, { from = "n2", to = "n1" }, { from = "n3", to = "n1" }] } },
  { at-ms = 9000, duration-ms = 3000, kind = "pause", target = "n3" },
  { at-ms = 25000, duration-ms = 6000, kind = "disk", target = "all", fault = { slow-sync-ms = 100 } },
  { at-ms = 32000, duration-ms = 2000, kind = "power-cut", target = "n1" },
  { at-ms = 40000, duration-ms = 4000, kind = "resource", target = "n2", fault = { cpu-percent = 1 } },
  { at-ms = 45000, duration-ms = 1000, kind = "application", target = "n3", command = { command = "mark" } },
  { at-ms = 47000, duration-ms = 2000, kind = "restart", target = "n2", data = "intact" },
  { at-ms = 60000, duration-ms = 6000, kind = "network", target = "n1", fault = { delay-ms = 100, loss-permille = 100 } },
  { at-ms = 60000, duration-ms = 4000, kind = "clock", target = "n2", change = { jump-ms = 3600000 } },
  { at-ms = 60000, duration-ms = 4000, kind = "clock", target = "n3", change = { drift-percent = 5 } },
]"#;

const UNTIL_KILLED: &str = r#"faults = [
  { at-ms = 1000, duration-ms = 600000, kind = "partition", shape = { links = [{ from = "n1", to = "n2" }] } },
  { at-ms = 1000, duration-ms = 600000, kind = "network", target = "n3", fault = { delay-ms = 100 } },
  { at-ms = 1000, duration-ms = 600000, kind = "pause", target = "n3" },
  { at-ms = 1000, duration-ms = 600000, kind = "clock", target = "n2", change = { jump-ms = 3600000 } },
]"#;

#[requires("root", "qemu-system-x86_64", "mmdebstrap", "/dev/net/tun")]
#[test]
#[ignore = "slow: builds and boots three virtual machines"]
fn every_family_works_and_is_undone_even_if_the_harness_is_killed() {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("guests");
    let mut build = Command::new("sh");
    finish(build.arg(root().join("tests/e2e/guest_image.sh")).arg(COUNT.to_string()).arg(&cache))
        .expect_code(0);
    let machines = Machines::with_script("virtual_machines.sh", COUNT, cache.to_str().unwrap());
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
    assert!(["LABRYS-", "NFQUEUE", "T (stopped)"].iter().all(|trace| traces.contains(trace)), "{traces}");
    assert_eq!(clock(&machines, 2), (1, false));
    run.kill();
    expect_as_before(&machines, "the harness was killed");
    machines.run(&format!("heal {}", run.directory)).expect_code(0);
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
