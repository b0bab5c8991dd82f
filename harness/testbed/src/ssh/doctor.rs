//! `labrys doctor --hosts`: checks whether remote machines can run nodes.
//!
//! Opens one connection to each machine and runs a shell script that prints one line per requirement. Nothing is
//! uploaded, and only Labrys's empty directory is left behind.

use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::command::{SSH, arguments, explain};
use super::in_parallel;
use super::inventory::{Inventory, Login};
use crate::agent::TIME_SERVICES;
use crate::probe::{
    Diagnosis, Probe, ProbeResult, UNUSED_ADDRESS, degraded, enough, missing, not_tested, probe,
};

/// A larger skew makes logs from several machines hard to compare. No checker depends on these clocks.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(500);

/// Name, purpose, whether every run needs it, and the parser of its result.
type Requirement = (&'static str, &'static str, bool, fn(&ScriptOutput<'_>) -> ProbeResult);

const REQUIREMENTS: &[Requirement] = &[
    ("platform", "running labrys on the machine", true, platform),
    ("programs", "checksums of copied programs", true, programs),
    ("root", "partitions and network faults", false, root),
    ("iptables", "partitions and network faults", false, iptables),
    ("packet-modules", "some partitions and network faults", false, modules),
    ("clock", "comparing logs", false, clock),
    ("real-clock", "clock faults with `real-clock` in hosts.toml", false, real_clock),
    ("disk-space", "programs, logs and the nodes' data", true, disk_space),
    ("port", "the node's server", true, port),
    ("fuse", "power cuts and disk faults", false, fuse),
];

/// The netfilter modules that faults need: name, purpose, table, and a rule that uses the module.
const MODULES: &[(&str, &str, &str, &str)] = &[
    (
        "xt_length",
        "--inbound-cut",
        "filter",
        "-p tcp -m tcp ! --tcp-flags SYN SYN -m length --length 53:65535 -j DROP",
    ),
    ("xt_statistic", "packet loss", "filter", "-m statistic --mode random --probability 0.5 -j DROP"),
    ("ipt_REJECT", "connection resets", "filter", "-p tcp -j REJECT --reject-with tcp-reset"),
    ("xt_TEE", "packet duplication", "mangle", "-j TEE --gateway UNUSED"),
    (
        "xt_NFQUEUE",
        "packet delay, reordering and corruption, and bandwidth limits",
        "mangle",
        "-j NFQUEUE --queue-num 1 --queue-bypass",
    ),
];

/// The output of the script on a machine, and the times at which the script was started and finished, by this machine's clock.
struct ScriptOutput<'a> {
    login: &'a Login,
    text: &'a str,
    started_at: SystemTime,
    finished_at: SystemTime,
    /// `real-clock` in hosts.toml.
    uses_real_clock: bool,
}

impl ScriptOutput<'_> {
    /// Returns the rest of the line that starts with `word`.
    fn field(&self, word: &str) -> Option<&str> {
        self.text.lines().find_map(|line| line.strip_prefix(word)?.strip_prefix(' ')).map(str::trim)
    }
}

/// Checks all machines, in parallel.
pub fn examine_machines(inventory: &Inventory, port: u16) -> Diagnosis {
    let script = script(inventory, port);
    let logins: Vec<Login> = inventory.machines.iter().map(|machine| inventory.login(machine)).collect();
    let examined = in_parallel(&logins, |login| Ok(examine(login, &script, inventory.real_clock)));
    Diagnosis { probes: examined.into_iter().flatten().flatten().collect() }
}

fn script(inventory: &Inventory, port: u16) -> String {
    let directory = inventory.directory().display();
    // The format of /proc/net/tcp: address:PORT in hexadecimal digits, and 0A for listening.
    let listening = format!(":{port:04X} [0-9A-F:]* 0A ");
    let modules = modules_script();
    let time_services = TIME_SERVICES.join(" ");
    format!(
        "PATH=$PATH:/usr/sbin:/sbin; s=SUDO; echo \"machine $(uname -s) $(uname -m)\"; \
         echo \"user $(id -un)\"; echo \"root $($s id -u 2>&1 | tail -n 1)\"; echo \"now $(date +%s%N)\"; \
         for p in sha256sum head cut mv; do command -v $p > /dev/null || echo \"lacks $p\"; done; \
         if e=$($s iptables -w -N LABRYS-doctor 2>&1 && $s iptables -w -X LABRYS-doctor 2>&1); then echo 'iptables works'; \
         else echo \"iptables: $e\" | head -n 1; fi; {modules}\
         if e=$(mkdir -p '{directory}' 2>&1 && [ -w '{directory}' ]); then echo \"free $(df -Pk '{directory}' | tail -n 1 | tr -s ' ' | cut -d ' ' -f 4)\"; \
         else echo \"unwritable $e\" | head -n 1; fi; \
         if cat /proc/net/tcp /proc/net/tcp6 2> /dev/null | grep -q '{listening}'; then echo 'port taken {port}'; else echo 'port free {port}'; fi; \
         echo \"capabilities $($s sed -n 's/^CapEff:[[:space:]]*//p' /proc/self/status 2> /dev/null)\"; \
         k=; for u in {time_services}; do systemctl is-active --quiet $u 2> /dev/null && k=\"$k $u\"; done; echo \"time_services${{k:- none}}\"; \
         if [ -c /dev/fuse ]; then echo 'fuse there'; fi; echo 'end .'"
    )
}

/// Returns a script that tests each module by adding a rule to an unused chain.
fn modules_script() -> String {
    let mut script = "c=LABRYS-doctor; m=; try() { n=$1; i=\"$s iptables -w -t $2\"; shift 2; $i -N $c; $i -A $c \"$@\" || m=\"$m $n\"; \
         $i -F $c; $i -X $c; } > /dev/null 2>&1; "
        .to_owned();
    for (name, _, table, rule) in MODULES {
        script.push_str(&format!("try {name} {table} {}; ", rule.replace("UNUSED", UNUSED_ADDRESS)));
    }
    script + "echo \"modules${m:- all}\"; "
}

fn examine(login: &Login, script: &str, uses_real_clock: bool) -> Vec<Probe> {
    let script = script.replace("s=SUDO", if login.sudo { "s='sudo -n --'" } else { "s=" });
    let started_at = SystemTime::now();
    let mut command = Command::new(SSH);
    let ssh_result = command.args(arguments(login, &script)).stdin(Stdio::null()).output();
    let finished_at = SystemTime::now();
    let (text, connection) = match ssh_result {
        Err(error) => {
            (String::new(), Err(missing(format!("ssh: {error}"), "sudo apt-get install openssh-client")))
        }
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let result = if text.lines().any(|line| line == "end .") {
                Ok(format!("connected to {}, and its host key is known", login.target))
            } else {
                // This text includes the fix.
                Err(missing(explain(login, &String::from_utf8_lossy(&output.stderr)).0, ""))
            };
            (text, result)
        }
    };
    let script_output = ScriptOutput { login, text: &text, started_at, finished_at, uses_real_clock };
    probes(connection, &script_output)
}

fn probes(connection: ProbeResult, script_output: &ScriptOutput<'_>) -> Vec<Probe> {
    let named = |name: &str| format!("{}: {name}", script_output.login.name);
    let is_connected = connection.is_ok();
    let mut probes = vec![probe(&named("ssh"), "everything", true, connection)];
    for (name, purpose, required, read) in REQUIREMENTS {
        let result = if is_connected {
            read(script_output)
        } else {
            Err(not_tested("needs the connection, which failed (see above)"))
        };
        probes.push(probe(&named(name), purpose, *required, result));
    }
    probes
}

fn platform(script_output: &ScriptOutput<'_>) -> ProbeResult {
    let machine = script_output.field("machine").unwrap_or("unknown");
    let ours = format!("Linux {}", std::env::consts::ARCH);
    if machine == ours {
        return Ok(machine.to_owned());
    }
    let fix = format!("run a labrys that was built for {machine}, on a machine of that kind");
    Err(missing(format!("{machine}, but this labrys was built for {ours}"), fix))
}

fn programs(script_output: &ScriptOutput<'_>) -> ProbeResult {
    match script_output.field("lacks") {
        None => Ok("sha256sum, head, cut and mv".to_owned()),
        Some(program) => Err(missing(format!("`{program}` is missing"), "install coreutils on the machine")),
    }
}

fn root(script_output: &ScriptOutput<'_>) -> ProbeResult {
    let user = script_output.field("user").unwrap_or("unknown");
    match (script_output.field("root"), script_output.login.sudo) {
        (Some("0"), true) => Ok(format!("{user} can use sudo without a password")),
        (Some("0"), false) => Ok(format!("logged in as {user}")),
        (_, false) => Err(missing(
            format!("logged in as {user}"),
            "set `sudo = true` or `user = \"root\"` in hosts.toml",
        )),
        (stderr, true) => Err(missing(
            format!("sudo -n: {}", stderr.unwrap_or("no output")),
            format!(
                "allow sudo without a password: `{user} ALL=(ALL) NOPASSWD: ALL` in /etc/sudoers.d/labrys on the machine"
            ),
        )),
    }
}

fn iptables(script_output: &ScriptOutput<'_>) -> ProbeResult {
    match script_output.field("iptables:") {
        None if script_output.field("iptables").is_some() => Ok("created a chain and removed it".to_owned()),
        error => Err(missing(
            error.unwrap_or("no output"),
            "sudo apt-get install iptables on the machine. Root is needed (see above)",
        )),
    }
}

fn modules(script_output: &ScriptOutput<'_>) -> ProbeResult {
    if script_output.field("iptables").is_none() {
        return Err(not_tested("needs iptables, which is missing (see above)"));
    }
    match script_output.field("modules") {
        Some("all") => Ok("all required modules are available".to_owned()),
        Some(absent) => {
            let words = absent.split_ascii_whitespace().map(|name| {
                let purpose = MODULES.iter().find(|module| module.0 == name).map_or("?", |module| module.1);
                format!("{name} ({purpose})")
            });
            let detail = format!("missing in the kernel: {}", words.collect::<Vec<_>>().join(", "));
            Err(degraded(detail, "sudo modprobe MODULE on the machine, or leave these faults out"))
        }
        None => Err(missing("no output", "")),
    }
}

fn clock(script_output: &ScriptOutput<'_>) -> ProbeResult {
    let ns = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as i128;
    let remote_ns = script_output.field("now").and_then(|now| now.parse::<i128>().ok());
    let Some(remote_ns) = remote_ns else { return Err(degraded("`date` does not print nanoseconds", "")) };
    // The remote machine read its clock between `started_at` and `finished_at`, so only a reading outside that interval proves a skew.
    let off_ns =
        (remote_ns - ns(script_output.finished_at)).max(ns(script_output.started_at) - remote_ns).max(0);
    let off_ms = off_ns / 1_000_000;
    if off_ms <= MAX_CLOCK_SKEW.as_millis() as i128 {
        return Ok("agrees with this machine's clock".to_owned());
    }
    let direction = if remote_ns > ns(script_output.finished_at) { "ahead of" } else { "behind" };
    Err(degraded(
        format!("at least {off_ms} ms {direction} this machine's clock"),
        "run an NTP client on the machine",
    ))
}

/// Checks whether the machine's clock can be changed, without changing it.
fn real_clock(script_output: &ScriptOutput<'_>) -> ProbeResult {
    const CAP_SYS_TIME: u64 = 1 << 25;
    if !script_output.uses_real_clock {
        return Ok("not used: clock faults do not change the machine's clock".to_owned());
    }
    let capabilities =
        script_output.field("capabilities").and_then(|text| u64::from_str_radix(text, 16).ok());
    if capabilities.is_none_or(|all| all & CAP_SYS_TIME == 0) {
        return Err(missing(
            "the user on the machine may not set the clock (CAP_SYS_TIME is missing)",
            "set `sudo = true` or `user = \"root\"` in hosts.toml. In a container, remove `real-clock`: the clock is the host's",
        ));
    }
    match script_output.field("time_services") {
        Some("none") | None => Ok("may be set; no known time service is running".to_owned()),
        Some(time_services) => Ok(format!("may be set; stopped during clock faults: {time_services}")),
    }
}

fn disk_space(script_output: &ScriptOutput<'_>) -> ProbeResult {
    const FIX: &str = "free disk space on the machine, or set another `directory` in hosts.toml";
    let Some(free_mib) =
        script_output.field("free").and_then(|free| free.parse::<u64>().ok()).map(|kib| kib >> 10)
    else {
        let why = script_output.field("unwritable").unwrap_or("no output");
        return Err(missing(format!("the directory is not writable: {why}"), FIX));
    };
    enough(free_mib, (256, 1024), format!("{free_mib} MiB free"), FIX)
}

fn port(script_output: &ScriptOutput<'_>) -> ProbeResult {
    let (state, port) = script_output.field("port").and_then(|line| line.split_once(' ')).unwrap_or_default();
    if state == "free" {
        return Ok(format!("{port} is free"));
    }
    Err(missing(
        format!("another process listens on {port}"),
        format!(
            "find it with `ss -ltnp 'sport = :{port}'` on the machine. If an interrupted run left it: `labrys heal RUN_DIR`"
        ),
    ))
}

fn fuse(script_output: &ScriptOutput<'_>) -> ProbeResult {
    match script_output.field("fuse") {
        Some(_) => Ok("/dev/fuse exists".to_owned()),
        None => Err(missing("/dev/fuse is missing", "sudo modprobe fuse on the machine")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::ProbeStatus;

    const COMPLETE: &str = "machine Linux ARCHITECTURE\nuser u\nroot 0\nnow 5000000000\ncapabilities 000001ffffffffff\niptables works\nmodules all\nfree 4194304\nport free 7000\nfuse there\nend .\n";

    fn probes_from(text: &str, connection: ProbeResult) -> Vec<Probe> {
        let login =
            Login { name: "n1".to_owned(), target: "10.0.0.1".to_owned(), sudo: true, ..Login::default() };
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let (started_at, finished_at) = (at(4), at(6));
        let script_output =
            ScriptOutput { login: &login, text, started_at, finished_at, uses_real_clock: true };
        probes(connection, &script_output)
    }

    fn probes_of(text: &str) -> Vec<Probe> {
        let text = text.replace("ARCHITECTURE", std::env::consts::ARCH);
        probes_from(&text, Ok("connected".to_owned()))
    }

    #[test]
    fn a_machine_that_meets_every_requirement_can_run_tests() {
        let probes = probes_of(COMPLETE);
        assert!(probes.iter().all(|probe| probe.status == ProbeStatus::Ok), "{probes:?}");
        assert_eq!(probes.len(), REQUIREMENTS.len() + 1);
        assert_eq!(probes[0].name, "n1: ssh");
    }

    #[test]
    fn each_missing_requirement_is_reported_with_the_machine_and_a_fix() {
        for (complete, broken, name, can_run_tests) in [
            ("Linux ARCHITECTURE", "Linux riscv64", "n1: platform", false),
            ("iptables works", "lacks sha256sum\niptables works", "n1: programs", false),
            ("root 0", "root sudo: a password is required", "n1: root", true),
            ("iptables works", "iptables: Permission denied", "n1: iptables", true),
            ("modules all", "modules xt_length xt_TEE", "n1: packet-modules", true),
            ("1ffffffffff", "1fffdffffff", "n1: real-clock", true),
            ("now 5000000000", "now 9000000000", "n1: clock", true),
            ("free 4194304", "free 1024", "n1: disk-space", false),
            ("free 4194304", "unwritable Permission denied", "n1: disk-space", false),
            ("port free", "port taken", "n1: port", false),
            ("fuse there\n", "", "n1: fuse", true),
        ] {
            let diagnosis = Diagnosis { probes: probes_of(&COMPLETE.replace(complete, broken)) };
            let is_bad = |probe: &&Probe| !matches!(probe.status, ProbeStatus::Ok | ProbeStatus::NotTested);
            let bad: Vec<&Probe> = diagnosis.probes.iter().filter(is_bad).collect();
            let [bad] = &bad[..] else { panic!("{broken}: {bad:?}") };
            assert_eq!((bad.name.as_str(), bad.fix.is_some()), (name, true), "{broken}");
            assert_eq!(diagnosis.can_run_tests(), can_run_tests, "{broken}");
        }
    }

    /// The shell of this machine runs the script, with another program in place of iptables.
    #[test]
    fn a_missing_module_is_named_and_its_chain_is_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).display().to_string();
        let fake = "#!/bin/sh\necho \"$@\" >> DONE\ncase \"$*\" in *length*|*TEE*) exit 2;; esac\n";
        std::fs::write(path("iptables"), fake.replace("DONE", &path("done"))).expect("written");
        let script =
            format!("chmod 755 {0}; PATH={1}:$PATH; s=; {2}", path("iptables"), path(""), modules_script());
        let output = Command::new("sh").args(["-c", &script]).output().expect("sh");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "modules xt_length xt_TEE\n");
        let done = std::fs::read_to_string(path("done")).expect("it was called");
        for (action, times) in [("-N", 5), ("-A", 5), ("-F", 5), ("-X", 5)] {
            let count = done.matches(&format!(" {action} LABRYS-doctor")).count();
            assert_eq!(count, times, "{action} in\n{done}");
        }
        assert!(done.contains("-w -t mangle -A LABRYS-doctor -j TEE --gateway 192.0.2.1\n"), "{done}");
        let text = COMPLETE.replace("modules all", "modules xt_length xt_TEE");
        let modules = probes_of(&text).into_iter().find(|probe| probe.name == "n1: packet-modules");
        let detail = modules.expect("probed").detail;
        assert!(detail.contains("xt_length (--inbound-cut), xt_TEE"), "{detail}");
    }

    #[test]
    fn requirements_of_an_unreachable_machine_are_not_tested() {
        let probes = probes_from("", Err(missing("n1: no", "")));
        assert!(probes[1..].iter().all(|probe| probe.status == ProbeStatus::NotTested));
        assert!(!Diagnosis { probes }.can_run_tests());
    }
}
