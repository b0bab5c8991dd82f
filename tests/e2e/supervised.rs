//! `labrys sim --system`: unmodified programs under the deterministic supervisor.
#![cfg(target_arch = "x86_64")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use labrys_campaign::{Caller, Tester};
use labrys_checker::verdict::Validity;
use labrys_checker::violation::ViolationId;
use labrys_prerequisites::requires;
use labrys_recorded::result::RunResult;
use labrys_run::runner::{Continuation, Experiment, Purpose, RunRequest};
use tempfile::TempDir;

use crate::common::{Finished, INVALID, USAGE, run, search_seeds};

/// Returns the history and the nodes' logs of a run.
fn records(run: &Path) -> Vec<String> {
    let files = walkdir::WalkDir::new(run)
        .sort_by_file_name()
        .into_iter()
        .map(|entry| entry.unwrap().into_path());
    let is_record = |path: &std::path::PathBuf| {
        path.ends_with("history.jsonl")
            || path.extension().is_some_and(|extension| extension == "log")
    };
    files.filter(is_record).map(|path| fs::read_to_string(path).unwrap()).collect()
}

/// Simulates a valid run, replays it, and compares the two.
fn expect_replay(home: &Path, arguments: &str) {
    let first = run(home, &format!("sim {arguments} --json")).expect_code(0).run_directory();
    let replay = run(home, "sim labrys-runs/latest/test.toml --json").expect_code(0);
    let again = replay.expect_words(&["replayed: identical"]).run_directory();
    assert!(first != again && records(&first).len() > 2);
    assert!(records(&first) == records(&again), "the histories or logs differ");
}

#[test]
#[requires("etcd", "python3")]
fn etcd_replays_under_each_family_of_faults() {
    let faults = "faults = [
        { at-ms = 200, duration-ms = 500, kind = 'partition', shape = { apart = 'n1' } },
        { at-ms = 900, duration-ms = 300, kind = 'pause', target = 'n2' },
        { at-ms = 0, duration-ms = 1700, kind = 'network', target = 'n3', fault = { delay-ms = 20 \
        } },
        { at-ms = 1900, duration-ms = 200, kind = 'kill', target = 'n1' },
        { at-ms = 2400, duration-ms = 300, kind = 'clock', target = 'n2', change = { jump-ms = \
        5000 } },
        { at-ms = 2900, duration-ms = 200, kind = 'power-cut', loss = 'torn', target = 'n3' },
    ]";
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("faults.toml"), faults).unwrap();
    let load = "--nodes 3 --workload register --concurrency 4 --rate 20 --time-limit 4s";
    expect_replay(
        home.path(),
        &format!("--system etcd --seed 7 --swarm false --faults faults.toml {load}"),
    );
}

/// A copy of the example system, which syncs each write before it acknowledges it.
struct Example(TempDir);

const SYNC: &str = "os.fsync(log.fileno())";
const EXAMPLE: &str = "--system ./db --seed 1 --swarm false --faults faults.toml --unique-values \
    true --key-count 1 --concurrency 3 --rate 60 --time-limit 2s";

impl Example {
    fn new(faults: &str) -> Example {
        let example = Example(tempfile::tempdir().unwrap());
        run(example.0.path(), "system new db").expect_code(0);
        fs::write(example.0.path().join("faults.toml"), format!("faults = [{faults}]")).unwrap();
        example
    }

    fn replace_sync(&self, new: &str) {
        let path = self.0.path().join("db/server.py");
        let server = fs::read_to_string(&path).unwrap();
        assert!(server.contains(SYNC));
        fs::write(path, server.replace(SYNC, new)).unwrap();
    }

    /// Performs a run with the options of [`EXAMPLE`], as `labrys shrink` would.
    fn experiment(&self, experiment: Experiment, story: Option<&ViolationId>) -> RunResult {
        let home = self.0.path();
        let flags = EXAMPLE
            .replace("./db", "HOME/db")
            .replace("faults.toml", "HOME/faults.toml")
            .replace("HOME", home.to_str().unwrap());
        let flags = flags.split(' ').chain(["--testbed=sim", "--require-effect=none"]);
        let request = RunRequest {
            purpose: Purpose::Experiment(experiment),
            ..RunRequest::for_measuring(flags, &home.join("labrys-runs")).unwrap()
        };
        Tester::new(crate::common::binary("labrys"), |line| eprintln!("{line}"))
            .run_for(&request, Caller { story, ..Caller::new(&|message| eprintln!("{message:?}")) })
    }

    /// Keys are soon replaced, so no later write hides a loss from the final reads.
    fn simulate(&self) -> Finished {
        run(self.0.path(), &format!("sim {EXAMPLE} --ops-per-key 10"))
    }
}

const POWER_CUT: &str =
    "{ at-ms = 1500, duration-ms = 600, kind = 'power-cut', loss = 'everything', target = 'n1' }";

#[test]
#[requires("python3")]
fn a_power_cut_loses_what_was_not_synced() {
    let example = Example::new(POWER_CUT);
    example.simulate().expect_code(0);
    example.replace_sync("pass");
    example
        .simulate()
        .expect_code(INVALID)
        .expect_words(&["the second run was identical", "power"]);
}

#[test]
#[requires("python3")]
fn a_call_of_sync_reaches_the_disk() {
    let example = Example::new(POWER_CUT);
    example.replace_sync("os.sync()");
    example.simulate().expect_code(0);
}

#[test]
#[requires("python3")]
fn a_slow_sync_is_durable_only_when_it_returns() {
    let slow = "{ at-ms = 0, duration-ms = 2000, kind = 'disk', target = 'n1', fault = { \
                slow-sync-ms = 1400 } }";
    let example = Example::new(&format!("{slow}, {}", POWER_CUT.replace("1500", "1200")));
    example.replace_sync("threading.Thread(target=os.fsync, args=[log.fileno()]).start()");
    example.simulate().expect_code(INVALID);
}

#[test]
#[requires("python3")]
fn a_power_cut_at_an_io_point_replays() {
    let example = Example::new(
        "{ at-ms = 700, duration-ms = 600, kind = 'io-point', target = 'n1', action = \
         'power-cut', point = 'sync data/values' }",
    );
    expect_replay(example.0.path(), EXAMPLE);
}

/// The disk kills the server and its child at once. The one that has more memory ends last.
#[test]
#[requires("python3")]
fn a_replay_does_not_depend_on_the_order_in_which_killed_processes_end() {
    const DUMP: &str = "import mmap
def ballast(mib):
    memory = mmap.mmap(-1, mib << 20, mmap.MAP_PRIVATE | mmap.MAP_POPULATE)
    memory.madvise(mmap.MADV_DONTFORK)
    return memory
kept = ballast(SERVER_MIB)
def dump():
    if os.fork():
        return os.wait()
    kept, name = ballast(CHILD_MIB), os.path.dirname(path) + '/dump'
    open(name, 'w').close()
    os.unlink(name)
    os._exit(0)
class Handler";
    let kill = "duration-ms = 250, kind = 'io-point', target = 'n1', action = 'kill', point = \
                'create data/dump'";
    let kills: Vec<_> =
        (0..12).map(|number| format!("{{ at-ms = {}, {kill} }}", 100 + 450 * number)).collect();
    let example = Example::new(&kills.join(", "));
    let home = example.0.path();
    let path = example.0.path().join("db/server.py");
    let server = fs::read_to_string(&path).unwrap().replace("class Handler", DUMP);
    let server = server.replace(STORED, &format!("{STORED}            dump()\n"));
    let weigh = |own, child| {
        fs::write(&path, server.replace("SERVER_MIB", own).replace("CHILD_MIB", child))
    };
    for seed in ["--seed 1", "--seed 3", "--seed 4"] {
        weigh("40", "1").unwrap();
        let options = EXAMPLE.replace("2s", "6s").replace("--seed 1", seed);
        // Now and then, no write comes while a kill is armed.
        let first = run(home, &format!("sim {options} --require-effect none")).expect_code(0);
        assert!(
            first.stdout.contains("12 disk (") && !first.stdout.contains("(0 took"),
            "{}",
            first.stdout
        );
        weigh("1", "40").unwrap();
        run(home, "sim labrys-runs/latest/test.toml")
            .expect_code(0)
            .expect_words(&["replayed: identical"]);
    }
}

#[test]
#[requires("python3")]
fn a_replay_does_not_depend_on_when_mapped_pages_are_written_back() {
    let cuts = ["reordered", "torn", "everything"].into_iter().zip([700, 2000, 6000]).map(
        |(loss, at_ms)| {
            format!(
                "{{ at-ms = {at_ms}, duration-ms = 200, kind = 'power-cut', loss = '{loss}', \
                 target = 'n1' }}"
            )
        },
    );
    let example = Example::new(&cuts.into_iter().collect::<Vec<_>>().join(", "));
    let home = example.0.path();
    let path = example.0.path().join("db/server.py");
    let server = fs::read_to_string(&path).unwrap();
    let server =
        server.replace("class Handler", concat!(include_str!("mapped_files.py"), "class Handler"));
    let server = server.replace("log.write(", "use_mapped_files(); log.write(");
    let write_back = |flags| fs::write(&path, server.replace("WRITE_BACK_FLAGS", flags)).unwrap();

    write_back("0");
    let first = run(home, &format!("sim {} --json", EXAMPLE.replace("2s", "7s"))).expect_code(0);
    let first = records(&first.run_directory());
    let found = first.iter().flat_map(|log| log.lines()).filter(|line| line.contains("found "));
    assert_eq!(found.collect::<BTreeSet<_>>().len(), 4, "each start finds other content");
    write_back("7");
    let replay = run(home, "sim labrys-runs/latest/test.toml --json").expect_code(0);
    assert!(first == records(&replay.run_directory()), "the histories or logs differ");
}

#[test]
#[requires("python3")]
fn each_open_file_hears_once_that_a_mapped_page_was_not_written() {
    const PROBE: &str = "import ctypes, mmap, time
def probe():
    libc, opened = ctypes.CDLL(None), lambda: os.open(path + '.mapped', os.O_RDWR | os.O_CREAT)
    own, other = opened(), opened()
    os.ftruncate(own, 1)
    memory = mmap.mmap(own, 0)
    while libc.fsync(own) == 0:
        time.sleep(0.05)
        memory[0] ^= 1
    files = [opened(), other, other, own]
    print('told', [libc.fsync(file) for file in files], libc.syncfs(own), libc.syncfs(own), \
        flush=True)
threading.Thread(target=probe).start()
class Handler";
    let fault =
        "{ at-ms = 500, duration-ms = 500, kind = 'disk', target = 'n1', fault = 'writes-fail' }";
    let example = Example::new(fault);
    let home = example.0.path();
    let path = example.0.path().join("db/server.py");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("class Handler", PROBE)).unwrap();
    // The fault also hits the server's own log, so the verdict says nothing about the probe.
    example.simulate();
    let logs = records(&home.join("labrys-runs/latest").canonicalize().unwrap()).concat();
    let told = logs.lines().find(|line| line.contains("told ["));
    assert!(told.is_some_and(|line| line.ends_with("told [0, -1, 0, 0] -1 0")), "{told:?}");
}

#[test]
#[requires("python3")]
fn a_replay_names_the_script_that_has_changed() {
    let example = Example::new(POWER_CUT);
    example.simulate().expect_code(0);
    example.replace_sync("os.fdatasync(log.fileno())");
    run(example.0.path(), "sim labrys-runs/latest/test.toml")
        .expect_code(0)
        .expect_words(&["differs from the recorded one", "db/server.py"]);
}

#[test]
fn a_fault_that_cannot_be_simulated_is_refused() {
    let home = tempfile::tempdir().unwrap();
    run(home.path(), "sim --system example --nemesis resource")
        .expect_one_clear_error(USAGE, &["the simulator does not support `resource`"]);
}

const PAUSE_AND_KILL: &str = "{ at-ms = 300, duration-ms = 200, kind = 'pause', target = 'n1' }, \
    { at-ms = 1000, duration-ms = 200, kind = 'kill', target = 'n1' }";

#[test]
#[requires("python3")]
fn a_continuation_shares_the_past_and_not_the_future() {
    let example = Example::new(PAUSE_AND_KILL);
    let history = |continuation| {
        let result = example.experiment(Experiment { continuation, ..Experiment::default() }, None);
        assert!(result.is(Validity::Valid), "{result}");
        let run = result.run_directory.unwrap();
        let history = fs::read_to_string(run.join("history.jsonl")).unwrap();
        let time_ns = |line: &String| {
            serde_json::from_str::<serde_json::Value>(line).unwrap()["time_ns"].as_u64()
        };
        history
            .lines()
            .map(str::to_owned)
            .partition::<Vec<_>, _>(|line| time_ns(line) < Some(700_000_000))
    };
    let continued = |kept| Some(Continuation { at_ns: 700_000_000, number: Some(0), kept });
    let [original, other, calm] = [None, continued(vec![1, 2]), continued(Vec::new())].map(history);
    assert!(
        original.0.len() > 10 && original.0 == other.0 && original.0 == calm.0,
        "the pasts differ"
    );
    assert_ne!(original.1, other.1);
    let has_kill = |future: &[String]| future.iter().any(|line| line.contains(r#""f":"kill""#));
    assert_eq!([original.1, other.1, calm.1].map(|future| has_kill(&future)), [true, true, false]);
}

#[test]
#[requires("python3")]
fn one_command_leads_from_a_real_violation_to_its_cause() {
    let example = Example::new(PAUSE_AND_KILL);
    let home = example.0.path();
    let server = example.0.path().join("db/server.py");
    // The writes stay in the process's buffer, so a kill loses them.
    fs::write(&server, fs::read_to_string(&server).unwrap().replace("log.flush()", "pass"))
        .unwrap();
    run(home, &format!("test {EXAMPLE} --ops-per-key 10")).expect_code(INVALID);

    let shrunk =
        run(home, "shrink labrys-runs/latest --property linearizable --runs 1 --repeat 1 --json")
            .expect_code(0);
    let found =
        shrunk.expect_words(&["not needed", "It became inevitable", "fsync data/values"]).json();
    assert_eq!(found["needed"], serde_json::json!(["kill n1"]), "{found:#}");
    let kill_ns = found["cause"]["faults"][1]["from_ns"].as_u64().unwrap();
    for end_ns in found["moment_ns"].as_array().unwrap() {
        assert!(end_ns.as_u64().unwrap().abs_diff(kill_ns) < 30_000_000, "{found:#}");
    }
    for report in ["report", "shrunk.cause/report"] {
        let page =
            fs::read_to_string(home.join("labrys-runs/latest").join(report).join("index.html"))
                .unwrap();
        assert!(
            page.find("<h2>Cause").is_some_and(|at| Some(at) < page.find("id=\"explanation\"")),
            "{report}"
        );
    }

    // Before the kill, the server is stopped, and its file lacks the writes that the history has.
    // A process with a pending SIGSTOP shows as stopped only once it gets a CPU.
    let look = "stopped() { grep -l stopped /proc/*/status | wc -l; }; for try in $(seq 300); do \
                [ $(stopped) -gt 2 ] && break; sleep 0.1; done; grep -c write history.jsonl; wc \
                -c < nodes/n1/data/values; stopped; exit 7";
    let mut inspect =
        crate::common::labrys(home, "inspect labrys-runs/latest/shrunk.cause --at 900ms -- sh -c");
    let inside = crate::common::finish(inspect.arg(look)).expect_code(7);
    let numbers: Vec<u64> = inside.printed().lines().filter_map(|line| line.parse().ok()).collect();
    assert!(
        matches!(numbers[..], [writes, 0, stopped] if writes > 0 && stopped > 2),
        "{}",
        inside.printed()
    );
    run(home, "inspect labrys-runs/latest --at 1s")
        .expect_one_clear_error(USAGE, &["Simulate it first"]);
    run(home, "inspect labrys-runs/latest/shrunk.cause --at 1h")
        .expect_one_clear_error(USAGE, &["the history ends"]);
}

#[test]
#[requires("python3")]
fn a_run_with_a_long_history_can_be_inspected() {
    let example = Example::new(PAUSE_AND_KILL);
    example.simulate().expect_code(0);
    let home = example.0.path();
    let path = example.0.path().join("labrys-runs/latest/history.jsonl");
    // The readers divide a file of this size among threads.
    let padded =
        fs::read_to_string(&path).unwrap().replace('\n', &format!("{}\n", " ".repeat(16 << 10)));
    assert!(padded.len() > 2 << 20);
    fs::write(path, padded).unwrap();
    run(home, "inspect labrys-runs/latest --at 900ms -- ls nodes/n1/data")
        .expect_code(0)
        .expect_words(&["values"]);
}

/// A planted bug, which one mechanism of the default search finds.
struct Planted {
    /// Replacements in the example's server that give it a feature. `BUG` in them is `True` or
    /// `False`.
    changes: &'static [(&'static str, &'static str)],
    /// Replacements in its description.
    described: &'static [(&'static str, &'static str)],
}

impl Planted {
    fn simulate(&self, has_bug: bool, options: &str) -> Finished {
        let home = tempfile::tempdir().unwrap();
        run(home.path(), "system new db").expect_code(0);
        for (file, changes) in [("db/server.py", self.changes), ("db/system.toml", self.described)]
        {
            let mut text = fs::read_to_string(home.path().join(file)).unwrap();
            for (old, new) in changes {
                assert!(text.contains(old), "{file} has no `{old}`");
                text = text.replacen(
                    old,
                    &new.replace("BUG", if has_bug { "True" } else { "False" }),
                    1,
                );
            }
            fs::write(home.path().join(file), text).unwrap();
        }
        let load =
            "--swarm false --unique-values true --key-count 1 --concurrency 2 --ops-per-key 20";
        run(home.path(), &format!("sim --system ./db {load} --require-effect none {options}"))
    }

    /// Expects that the faults `new` find the bug and pass the correct server, and that the faults
    /// `old` miss it twice in a row. They too can hit it by chance, as when a thread stalls.
    fn expect_found(&self, new: &str, old: &str) {
        self.simulate(true, &format!("{new} --test-count 30")).expect_code(INVALID);
        self.simulate(false, &format!("{new} --test-count 2")).expect_code(0);
        search_seeds(3, "the old faults miss the bug", |pair| {
            let series = self.simulate(true, &format!("{old} --seed {} --test-count 2", 2 * pair));
            if series.code == Some(0) { Ok(()) } else { Err(series) }
        });
    }
}

const STORED: &str = "            values[self.path] = value\n";

#[test]
#[requires("python3")]
#[ignore = "slow: searches over many simulated runs"]
fn a_kill_at_a_rare_point_finds_a_compaction_that_is_not_atomic() {
    const COMPACT: &str = "            values[self.path] = value
            if next(writes) % 10 == 0:
                with open(path + '.new', 'w') as new:
                    new.write(json.dumps(values) + '\\n')
                if BUG:
                    os.unlink(path)
                os.rename(path + '.new', path)
                log = open(path, 'a')
";
    let changes = &[
        (STORED, COMPACT),
        ("        value = json.loads(", "        global log\n        value = json.loads("),
        ("log.seek(0)\n", "log.seek(0)\nwrites = itertools.count(1)\n"),
    ];
    let planted = Planted { changes, described: &[("faults = [\"power-cut\"]", "")] };
    planted.expect_found(
        "--rate 40 --time-limit 6s --nemesis disk-point-kill:all=500ms",
        "--rate 40 --time-limit 6s --nemesis kill=500ms",
    );
}

#[test]
#[requires("python3")]
#[ignore = "slow: searches over many simulated runs"]
fn a_brief_kill_finds_a_recovery_that_is_skipped() {
    const SKIP: &str = "import time\n\
        if BUG and time.time() - os.path.getmtime(path) < 0.1:\n    lines = lines[:1]\n\
        log.truncate(";
    let planted = Planted { changes: &[("log.truncate(", SKIP)], described: &[] };
    planted.expect_found(
        "--rate 200 --time-limit 2s --nemesis brief-kill=200ms",
        "--rate 200 --time-limit 2s --nemesis kill=600ms",
    );
}

#[test]
#[requires("python3")]
#[ignore = "slow: searches over many simulated runs"]
fn exposure_finds_a_write_that_a_full_disk_has_dropped() {
    const APPEND: &str = "            line, size = (json.dumps({self.path: value}) + \
        '\\n').encode(), os.path.getsize(path)
            try:
                if os.write(log.fileno(), line) < len(line):
                    raise OSError('a short write')
            except OSError:
                os.truncate(path, size)
                if not BUG:
                    raise
";
    let changes = &[("            log.write(json.dumps({self.path: value}) + \"\\n\")\n", APPEND)];
    let planted = Planted {
        changes,
        described: &[("[\"power-cut\"]", "[\"disk\"]\nlogs.allowed = ['Traceback']")],
    };
    planted.expect_found(
        "--rate 40 --time-limit 4s --nemesis exposed-disk-full=2s",
        "--rate 40 --time-limit 4s --nemesis disk-full=500ms",
    );
}

#[test]
#[requires("python3")]
fn digests_show_a_replica_that_no_client_reads() {
    const FORWARD: &str = "            values[self.path] = value
            if address == '10.0.0.1' and not (BUG and self.path == '/1' and value < 1000):
                backup = __import__('http.client').client.HTTPConnection('10.0.0.2', port)
                backup.request('PUT', self.path, json.dumps(value))
                backup.getresponse()
";
    const CLIENT: (&str, &str) = ("{client} {address}", "{client} 10.0.0.1");
    // The last line of each key. The final phase's update of key 1 would repair the backup.
    const DIGEST: (&str, &str) =
        ("faults = ", "digest = ['sh', '-c', 'tac {data}/values | sort -s -u -k 1,1']\nfaults = ");
    let options =
        "--seed 1 --rate 40 --nodes 2 --nemesis none --time-limit 2s --recovery-timeout 2s";
    let planted = Planted { changes: &[(STORED, FORWARD)], described: &[CLIENT, DIGEST] };
    planted
        .simulate(true, options)
        .expect_code(INVALID)
        .expect_words(&["replicas differ at rest: n1 has"]);
    let agree = |printed: &str| {
        printed.lines().any(|line| line.starts_with("  passed ") && line.contains("replicas-agree"))
    };
    assert!(agree(&planted.simulate(false, options).expect_code(0).stdout));
    Planted { described: &[CLIENT], ..planted }.simulate(true, options).expect_code(0);
    let blind = Planted {
        described: &[CLIENT, ("faults = ", "digest = ['echo', '0']\nfaults = ")],
        ..planted
    };
    let printed = blind
        .simulate(true, options)
        .expect_code(crate::common::UNKNOWN)
        .expect_words(&["were not compared"])
        .printed();
    assert!(!agree(&printed), "{printed}");
    let unreadable =
        Planted { described: &[CLIENT, ("faults = ", "digest = ['false']\nfaults = ")], ..planted };
    unreadable
        .simulate(false, options)
        .expect_code(crate::common::UNKNOWN)
        .expect_words(&["cannot be compared"]);
}

/// The first node copies each write to the second, and waits until that has succeeded. `BUG` is in
/// the `changes` of a test.
const REPLICATE: (&str, &str) = (
    STORED,
    "            values[self.path] = value
            began = time.time()
            while address == '10.0.0.1' and not evicted and ask('10.0.0.2', 'PUT', self.path, \
     json.dumps(value)) is None:
                time.sleep(0.1)
            # copied
",
);
const ASK: (&str, &str) = (
    "log.seek(0)\n",
    "import http.client, time
evicted = []
def ask(peer, *request):
    try:
        # Without the timeout, the backoff of TCP would stretch several short partitions into one \
     long outage.
        connection = http.client.HTTPConnection(peer, port, timeout=0.3)
        connection.request(*request)
        return json.load(connection.getresponse())
    except (OSError, http.client.HTTPException):
        return None
log.seek(0)
",
);
const PAIR: &[(&str, &str)] = &[
    ("{client} {address}", "{client} 10.0.0.1"),
    (
        "faults = [\"power-cut\"]",
        "digest = ['sort', '-u', '{data}/values']\nlogs.allowed = ['Traceback']",
    ),
];

#[test]
#[requires("python3")]
#[ignore = "slow: searches over many simulated runs"]
fn a_long_partition_finds_a_replica_that_is_evicted_for_good() {
    const EVICT: &str =
        "            if BUG and time.time() - began > 6:\n                evicted.append(1)\n";
    let changes = &[REPLICATE, ASK, ("            # copied\n", EVICT)];
    let load = "--nodes 2 --rate 4 --time-limit 30s --operation-timeout 30s --recovery-timeout 20s";
    Planted { changes, described: PAIR }.expect_found(
        &format!("{load} --nemesis partition:one=8s"),
        &format!("{load} --nemesis partition:one=1s"),
    );
}

#[test]
#[requires("python3")]
#[ignore = "slow: searches over many simulated runs"]
fn a_restart_without_data_finds_a_replica_that_does_not_catch_up() {
    const CATCH_UP: &str = "while address == '10.0.0.2' and not lines and not BUG:
    if (lines := ask('10.0.0.1', 'GET', '/log')) is not None:
        log.writelines(lines)
        log.flush()
        break
    time.sleep(0.1)
for line in lines:";
    const SERVE: &str = "        if self.path == '/log':\n            return self.reply(200, \
        open(path).readlines())\n        with lock:";
    let changes =
        &[REPLICATE, ASK, ("for line in lines:", CATCH_UP), ("        with lock:", SERVE)];
    let load = "--nodes 2 --rate 20 --time-limit 4s --recovery-timeout 4s";
    Planted { changes, described: PAIR }.expect_found(
        &format!("{load} --nemesis restart-empty:n2=1s"),
        &format!("{load} --nemesis kill:n2=1s"),
    );
}

#[test]
#[requires("python3")]
fn watching_changes_nothing_and_shows_how_calls_ended() {
    // The kill is armed for two dozen operations, so that one of them is a write.
    let example = Example::new(
        "{ at-ms = 0, duration-ms = 400, kind = 'io-point', target = 'n1', action = 'kill', \
         point = 'sync data/values' }, { at-ms = 600, duration-ms = 600, kind = 'disk', target = \
         'n1', fault = { slow-sync-ms = 50 } }, { at-ms = 1300, duration-ms = 690, kind = 'disk', \
         target = 'n1', fault = 'writes-fail' }",
    );
    let story = ViolationId::of_checker("linearizable");
    let watched = example.experiment(Experiment::default(), Some(&story)).run_directory.unwrap();
    // Only a repetition that is identical writes this file.
    let steps = fs::read_to_string(watched.join("internal/steps.txt")).unwrap();
    for words in [
        "write disk/data/values (failed: Input/output error",
        "fsync disk/data/values (the process died",
        "fsync disk/data/values (took 5",
        "n1 → clients",
    ] {
        assert!(steps.contains(words), "no `{words}` in {steps}");
    }
    assert_eq!(steps.matches("the process died").count(), 1, "{steps}");
}

#[test]
fn an_idle_second_costs_few_stops() {
    let project = crate::services::project(&[(
        "system.toml",
        "port = 1\nstart = ['sleep', '999']\nready = ['true']",
    )]);
    let [shorter, longer] = [2, 12].map(|seconds| {
        let at_ms = seconds * 1000 - 500;
        let faults = format!(
            "faults = [{{ at-ms = {at_ms}, duration-ms = 100, kind = 'pause', target = 'n1' }}]"
        );
        std::fs::write(project.path().join("faults.toml"), faults).unwrap();
        let line = format!(
            "sim faults.toml --system . --nodes 3 --workload none --time-limit {seconds}s --seed 1"
        );
        run(project.path(), &line).expect_code(0);
        let costs =
            std::fs::read(project.path().join("labrys-runs/latest/internal/costs.json")).unwrap();
        serde_json::from_slice::<serde_json::Value>(&costs).unwrap()["labrys"]["stops"]
            .as_i64()
            .unwrap()
    });
    assert!(longer - shorter <= 1000, "{shorter} stops, and {longer} with ten more seconds");
}
