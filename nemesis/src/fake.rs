//! An in-memory [`Host`] for tests: a packet filter with the semantics of
//! `iptables-restore --noflush`, one daemon, a call log, and injectable failures.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use labrys_faults::types::{ActiveFault, Effect, Fault, FaultReport, Nodes, Observation};
use labrys_host::{
    ClockMechanism, DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal,
};
use tempfile::TempDir;

use crate::machine_clock::execute;
use crate::machine_clock::fake::FakeMachine;

/// Returns an active fault with one observation on `n1`.
pub(crate) fn observed_fault(resolved: Fault<Nodes>, effect: Effect) -> ActiveFault {
    let mut report = FaultReport::default();
    report.evidence.extend([Observation { node: "n1".to_owned(), effect }]);
    ActiveFault { resolved, report }
}

/// Called before each action of the host.
type Observer = Box<dyn Fn(&str) + Send + Sync>;

pub(crate) struct FakeHost {
    name: String,
    address: IpAddr,
    state: Mutex<FakeState>,
}

#[derive(Default)]
pub(crate) struct FakeState {
    daemon: Option<ProcessIdentity>,
    processes: BTreeMap<i32, ProcessState>,
    /// The chains of `iptables` and `ip6tables`, with a packet counter for each rule.
    filters: BTreeMap<String, Chains>,
    done: Vec<String>,
    /// Injected failures. Each has a substring that selects actions, the number of matching actions
    /// that still succeed, and the number that then fail.
    failures: Vec<(String, u32, u32)>,
    pub ignored_signals: Vec<Signal>,
    pub exits_at_start: bool,
    pub has_unknown_listener: bool,
    files: BTreeMap<PathBuf, Vec<u8>>,
    pub clock: FakeClock,
    /// The counter of `count up` and `count down`.
    pub count: u64,
    pub ignores_counting: bool,
    failpoints: BTreeMap<String, FakeFailpoint>,
    /// The machine's clock, and the directory of its state file.
    machine: Option<(TempDir, FakeMachine)>,
    pub observer: Option<Observer>,
}

#[derive(Default)]
struct FakeFailpoint {
    action: Option<String>,
    hits: u64,
}

/// The machine's and the daemon's clock. Each write to a file, such as a clock command, advances
/// time by [`BETWEEN_COMMANDS_NS`].
#[derive(Default)]
pub(crate) struct FakeClock {
    machine_ns: u64,
    daemon_ns: u64,
    rate_permille: Option<u64>,
    jumped: BTreeSet<u64>,
    pub ignores_commands: bool,
    /// The daemon has just started, and ignores the jumps in its first command.
    pub is_new: bool,
}

const BETWEEN_COMMANDS_NS: u64 = 50_000_000;

type Chains = BTreeMap<String, Vec<(String, u64)>>;

pub(crate) fn fake_host(number: u8) -> Arc<FakeHost> {
    let host = FakeHost {
        name: format!("n{number}"),
        address: IpAddr::from([10, 0, 0, number]),
        state: Mutex::new(FakeState::default()),
    };
    host.start_daemon(&daemon_spec()).unwrap();
    Arc::new(host)
}

pub(crate) fn fake_ipv6_host(number: u16) -> Arc<FakeHost> {
    let address = IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, number]);
    Arc::new(FakeHost {
        name: format!("n{number}"),
        address,
        state: Mutex::new(FakeState::default()),
    })
}

pub(crate) fn as_hosts(hosts: &[Arc<FakeHost>]) -> Vec<Arc<dyn Host>> {
    hosts.iter().map(|host| Arc::clone(host) as Arc<dyn Host>).collect()
}

const CLOCK_FILE: &str = "/var/store/clock.json";

pub(crate) fn daemon_spec() -> DaemonSpec {
    DaemonSpec {
        program: PathBuf::from("/bin/store"),
        directory: PathBuf::from("/var/store"),
        log_file: PathBuf::from("/var/store/log"),
        port: Some(7000),
        clock: Some(ClockMechanism::File(PathBuf::from(CLOCK_FILE))),
        ..DaemonSpec::default()
    }
}

impl FakeHost {
    pub fn state(&self) -> MutexGuard<'_, FakeState> {
        // A poisoned lock must not hide the message of a panic in an observer.
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub fn done(&self) -> Vec<String> {
        self.state().done.clone()
    }

    pub fn fail_next(&self, what: &str, times: u32) {
        self.fail_after(0, what, times);
    }

    pub fn fail_after(&self, successes: u32, what: &str, times: u32) {
        self.state().failures.push((what.to_owned(), successes, times));
    }

    pub fn repair(&self) {
        let mut state = self.state();
        state.failures.clear();
        state.ignored_signals.clear();
        state.exits_at_start = false;
    }

    /// Returns the daemon's clock offset in milliseconds and its rate in permille.
    pub fn clock(&self) -> (i64, u64) {
        let clock = &self.state().clock;
        let ahead_ns = clock.daemon_ns.cast_signed() - clock.machine_ns.cast_signed();
        (ahead_ns / 1_000_000, clock.rate_permille.unwrap_or(1000))
    }

    /// Returns the rate in the clock file, which a newly started daemon would use.
    pub fn requested_rate_permille(&self) -> u64 {
        let state = self.state();
        let command = state.files.get(Path::new(CLOCK_FILE));
        let command =
            command.map(|command| serde_json::from_slice::<serde_json::Value>(command).unwrap());
        command.map_or(1000, |command| command["rate_permille"].as_u64().unwrap())
    }

    /// Gives access to the machine's clock, which `move-clock here` changes.
    pub fn machine<T>(&self, work: impl FnOnce(&mut FakeMachine) -> T) -> T {
        work(&mut machine_of(&mut self.state()).1)
    }

    /// Hits a failpoint. The daemon dies if the action is `exit`.
    pub fn pass(&self, at: &str) {
        let mut state = self.state();
        let Some(failpoint) = state.failpoints.get_mut(at) else { return };
        let Some(action) = failpoint.action.clone() else { return };
        failpoint.hits += 1;
        if action == "exit" {
            state.failpoints.clear();
            drop(state);
            self.crash();
        }
    }

    pub fn failpoint(&self, at: &str) -> Option<String> {
        self.state().failpoints.get(at)?.action.clone()
    }

    pub fn crash(&self) {
        let mut state = self.state();
        let daemon = state.daemon.expect("a daemon to crash");
        state.processes.insert(daemon.pid, ProcessState::Gone);
    }

    pub fn daemon_state(&self) -> ProcessState {
        let daemon = self.daemon().unwrap().expect("a daemon");
        self.process_state(daemon).unwrap()
    }

    /// Inserts a third-party rule at the front of INPUT.
    pub fn insert_foreign_rule(&self, rule: &str) {
        let mut state = self.state();
        let chains = chains_of(&mut state, "iptables");
        chains.get_mut("INPUT").unwrap().insert(0, (rule.to_owned(), 0));
    }

    /// Delivers a packet from `source` and returns whether it gets through. Updates the counter of
    /// a rule that drops it.
    pub fn receives_from(&self, source: IpAddr) -> bool {
        let mut state = self.state();
        let family = if source.is_ipv4() { "iptables" } else { "ip6tables" };
        let chains = chains_of(&mut state, family);
        let jumps = chains["INPUT"].iter().filter_map(|(rule, _)| rule.strip_prefix("-j "));
        let targets: Vec<String> = jumps.map(str::to_owned).collect();
        for target in targets {
            for (rule, packets) in chains.get_mut(&target).into_iter().flatten() {
                if rule.starts_with(&format!("-s {source}/")) && rule.ends_with("-j DROP") {
                    *packets += 1;
                    return false;
                }
            }
        }
        true
    }

    /// Returns the lines of `iptables-save`, without the built-in chains.
    pub fn filter_lines(&self) -> Vec<String> {
        let mut state = self.state();
        let mut lines = Vec::new();
        for family in ["iptables", "ip6tables"] {
            let saved = render(chains_of(&mut state, family));
            let is_ours = |line: &&str| line.contains("-A ") || line.contains("LABRYS");
            lines.extend(saved.lines().filter(is_ours).map(str::to_owned));
        }
        lines
    }

    fn begin(&self, what: String) -> Result<MutexGuard<'_, FakeState>, HostError> {
        let mut state = self.state();
        if let Some(observer) = &state.observer {
            observer(&what);
        }
        let mut failing = state.failures.iter_mut();
        match failing.find(|(part, _, times)| *times > 0 && what.contains(part.as_str())) {
            Some((_, successes @ 1.., _)) => *successes -= 1,
            Some((_, _, times)) => {
                *times -= 1;
                return Err(self.error(&what, "made to fail"));
            }
            None => {}
        }
        state.done.push(what);
        Ok(state)
    }

    fn error(&self, command: &str, detail: &str) -> HostError {
        HostError::Command {
            host: self.name.clone(),
            exit_code: None,
            command: command.to_owned(),
            detail: detail.to_owned(),
        }
    }
}

impl Host for FakeHost {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> IpAddr {
        self.address
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError> {
        let command = format!("{program} {}", args.join(" "));
        let mut state = self.begin(command.clone())?;
        let stdout = match (program, args) {
            ("iptables-save" | "ip6tables-save", ["-c", "-t", "filter"]) => {
                let family = program.trim_end_matches("-save");
                render(chains_of(&mut state, family))
            }
            ("sh", ["-c", pipe, "sh", script]) => {
                let family =
                    if pipe.contains("ip6tables-restore") { "ip6tables" } else { "iptables" };
                assert!(pipe.contains("--noflush -w"), "{pipe}");
                let mut changed = chains_of(&mut state, family).clone();
                restore(&mut changed, script).map_err(|detail| self.error(&command, &detail))?;
                state.filters.insert(family.to_owned(), changed);
                String::new()
            }
            ("failpoint", words) => {
                let daemon = state
                    .daemon
                    .filter(|daemon| state.processes[&daemon.pid] == ProcessState::Running);
                daemon.ok_or_else(|| self.error(&command, "no response"))?;
                match words {
                    ["set", at, action] => {
                        let set = FakeFailpoint { action: Some((*action).to_owned()), hits: 0 };
                        state.failpoints.insert((*at).to_owned(), set);
                    }
                    ["clear", at] => {
                        state.failpoints.entry((*at).to_owned()).or_default().action = None
                    }
                    _ => {}
                }
                let listed = state.failpoints.iter().map(|(name, failpoint)| {
                    serde_json::json!({
                        "name": name,
                        "action": failpoint.action,
                        "hits": failpoint.hits,
                    })
                });
                listed.collect::<serde_json::Value>().to_string()
            }
            ("move-clock", ["here", words @ ..]) => {
                let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
                let (notes, machine) = machine_of(&mut state);
                let done = execute(notes.path(), machine, &words);
                done.map_err(|error| self.error(&command, &error.to_string()))?
            }
            ("count", [what]) => {
                match *what {
                    "up" if !state.ignores_counting => state.count += 1,
                    "down" => state.count = 0,
                    _ => {}
                }
                format!("{{\"count\":{}}}", state.count)
            }
            _ => return Err(self.error(&command, "no such program")),
        };
        Ok(stdout)
    }

    fn start_daemon(&self, _: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        let mut state = self.begin("start".to_owned())?;
        let is_alive =
            |process: ProcessIdentity| state.processes[&process.pid] != ProcessState::Gone;
        if state.daemon.is_some_and(is_alive) {
            return Err(self.error("start", "it is still alive"));
        }
        let pid = 100 + i32::try_from(state.processes.len()).unwrap();
        let process = ProcessIdentity { pid, start_ticks: 7 };
        let exits_at_start = state.exits_at_start;
        state
            .processes
            .insert(pid, if exits_at_start { ProcessState::Gone } else { ProcessState::Running });
        state.daemon = Some(process);
        Ok(process)
    }

    fn has_unknown_listener(&self, _: u16) -> Result<bool, HostError> {
        Ok(self.state().has_unknown_listener)
    }

    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        Ok(self.state().daemon)
    }

    fn process_state(&self, process: ProcessIdentity) -> Result<ProcessState, HostError> {
        Ok(self.state().processes[&process.pid])
    }

    fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError> {
        let mut state = self.begin(format!("signal {signal:?} {}", process.pid))?;
        if state.processes[&process.pid] == ProcessState::Gone {
            return Err(self.error("signal", "no such process"));
        }
        if !state.ignored_signals.contains(&signal) {
            let becomes = match signal {
                Signal::Stop => ProcessState::Stopped,
                Signal::Continue => ProcessState::Running,
                Signal::Kill | Signal::Terminate => ProcessState::Gone,
            };
            state.processes.insert(process.pid, becomes);
        }
        Ok(())
    }

    fn read_file(&self, path: &Path) -> Result<Vec<u8>, HostError> {
        let missing = || HostError::File {
            host: self.name.clone(),
            path: path.to_owned(),
            source: std::io::ErrorKind::NotFound.into(),
        };
        self.state().files.get(path).cloned().ok_or_else(missing)
    }

    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), HostError> {
        let mut state = self.begin(format!("write {}", path.display()))?;
        state.files.insert(path.to_owned(), content.to_owned());
        apply_clock_command(&mut state);
        Ok(())
    }
}

/// If the daemon is running, executes the command in its clock file and writes the response.
fn apply_clock_command(state: &mut FakeState) {
    let runs =
        state.daemon.is_some_and(|daemon| state.processes[&daemon.pid] == ProcessState::Running);
    let clock = &mut state.clock;
    clock.machine_ns += BETWEEN_COMMANDS_NS;
    clock.daemon_ns += BETWEEN_COMMANDS_NS * clock.rate_permille.unwrap_or(1000) / 1000;
    if !runs {
        return;
    }
    let Some(command) = state.files.get(Path::new(CLOCK_FILE)) else { return };
    let command: serde_json::Value = serde_json::from_slice(command).unwrap();
    let before_ns = clock.daemon_ns;
    let is_first = std::mem::take(&mut clock.is_new);
    if is_first {
        let numbers = command["jumps_ms"].as_object().unwrap().keys();
        clock.jumped.extend(numbers.map(|number| number.parse::<u64>().unwrap()));
    }
    if !clock.ignores_commands {
        clock.rate_permille = command["rate_permille"].as_u64();
        for (number, ms) in command["jumps_ms"].as_object().unwrap() {
            if clock.jumped.insert(number.parse().unwrap()) {
                clock.daemon_ns += ms.as_u64().unwrap() * 1_000_000;
            }
        }
    }
    let reading = serde_json::json!({
        "serial": command["serial"], "rate_permille": clock.rate_permille.unwrap_or(1000),
        "machine_ns": clock.machine_ns, "before_ns": before_ns, "after_ns": clock.daemon_ns,
        "is_first": is_first,
    });
    state
        .files
        .insert(PathBuf::from(format!("{CLOCK_FILE}.reading")), reading.to_string().into_bytes());
}

fn machine_of(state: &mut FakeState) -> &mut (TempDir, FakeMachine) {
    state.machine.get_or_insert_with(|| (tempfile::tempdir().unwrap(), FakeMachine::new()))
}

fn chains_of<'a>(state: &'a mut FakeState, family: &str) -> &'a mut Chains {
    let fresh = || Chains::from([("INPUT".to_owned(), Vec::new())]);
    state.filters.entry(family.to_owned()).or_insert_with(fresh)
}

fn render(chains: &Chains) -> String {
    let mut text = "*filter\n".to_owned();
    for name in chains.keys() {
        text += &format!(":{name} {} [0:0]\n", if name == "INPUT" { "ACCEPT" } else { "-" });
    }
    for (name, rules) in chains {
        for (rule, packets) in rules {
            text += &format!("[{packets}:{}] -A {name} {rule}\n", packets * 84);
        }
    }
    text + "COMMIT\n"
}

/// Mimics `iptables-restore --noflush`: declaring an existing chain flushes it. The caller discards
/// the changes on error.
fn restore(chains: &mut Chains, script: &str) -> Result<(), String> {
    let body = script.strip_prefix("*filter\n").and_then(|rest| rest.strip_suffix("COMMIT\n"));
    for line in body.ok_or("no table")?.lines() {
        let mut words = line.splitn(3, ' ');
        let command = words.next().unwrap();
        let chain = words.next().unwrap_or("");
        let rest = words.next().unwrap_or("");
        if let Some(declared) = command.strip_prefix(':') {
            chains.insert(declared.to_owned(), Vec::new());
            continue;
        }
        let rules = chains.get_mut(chain).ok_or(format!("no chain {chain}"))?;
        match command {
            "-I" => {
                let (line, rule) = rest.split_once(' ').ok_or("position")?;
                let line = line.parse().ok().filter(|line| (1..=rules.len() + 1).contains(line));
                rules.insert(line.ok_or("position")? - 1, (with_mask(rule), 0));
            }
            "-A" => rules.push((with_mask(rest), 0)),
            "-D" => {
                let at = rules
                    .iter()
                    .position(|(rule, _)| rule == rest)
                    .ok_or(format!("no rule {rest}"))?;
                rules.remove(at);
            }
            "-X" if rules.is_empty() => {
                let is_used =
                    chains.values().flatten().any(|(rule, _)| *rule == format!("-j {chain}"));
                if is_used {
                    return Err("chain is used".to_owned());
                }
                chains.remove(chain);
            }
            _ => return Err(format!("cannot do {line}")),
        }
    }
    Ok(())
}

/// Adds the prefix length as iptables prints it: `-s 10.0.0.1` becomes `-s 10.0.0.1/32`.
fn with_mask(rule: &str) -> String {
    let words = rule.split(' ').map(|word| match word.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => format!("{address}/32"),
        Ok(IpAddr::V6(address)) => format!("{address}/128"),
        Err(_) => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the groups of a cluster of seven: the shards n1 to n3 and n4 to n6, and the gateway n7.
pub(crate) fn groups() -> Vec<labrys_faults::types::Group> {
    let group =
        |name: &str, role: &str, numbers: std::ops::Range<u8>| labrys_faults::types::Group {
            name: name.to_owned(),
            role: role.to_owned(),
            nodes: numbers.map(|number| format!("n{number}")).collect(),
            has_known_leader: role == "shard",
        };
    vec![
        group("shard-1", "shard", 1..4),
        group("shard-2", "shard", 4..7),
        group("gateway", "gateway", 7..8),
    ]
}
