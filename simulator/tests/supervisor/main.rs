//! Runs the programs in `programs/` under the supervisor.
#![cfg(target_arch = "x86_64")]

mod busy;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use labrys_prerequisites::requires;
use labrys_simulator::trace::{Record, first_difference};
use labrys_simulator::{Error, OUTPUT, Summary};
use tempfile::TempDir;

/// Debian's build, because a version manager's shim may need a writable home directory.
const PYTHON: &str = "/usr/bin/python3";

/// The modules of CPython's tests that exercise system calls.
const CPYTHON_MODULES: &str = "test_socket test_select test_poll test_epoll test_selectors \
    test_signal test_threading test_os test_posix
    test_subprocess test_time test_mmap test_fcntl test_asyncio.test_events \
    test_asyncio.test_streams test_asyncio.test_sock_lowlevel
    test_asyncio.test_sendfile";

fn programs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs")
}

struct Run {
    directory: TempDir,
    result: Result<Summary, Error>,
}

impl Run {
    fn new(seed: u64, arguments: &[&str]) -> Run {
        Run::with_files(seed, arguments, Vec::new())
    }

    /// Runs a program of `programs/` beside copies of further `files`.
    fn with_files(seed: u64, arguments: &[&str], mut files: Vec<PathBuf>) -> Run {
        let directory = TempDir::new().unwrap();
        let work = directory.path().join("work");
        std::fs::create_dir(&work).unwrap();
        files.extend(["inside.py", arguments[0]].map(|name| programs().join(name)));
        for file in files {
            std::fs::copy(&file, work.join(file.file_name().unwrap())).unwrap();
        }
        let mut command = Command::new(env!("CARGO_BIN_EXE_supervise"));
        let output = command
            .arg(seed.to_string())
            .arg(work)
            .args([PYTHON, "-SB"])
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        Run { directory, result: serde_json::from_slice(&output.stdout).unwrap() }
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.path().join("work").join(name)).unwrap()
    }

    fn digest(&self) -> u64 {
        self.result.as_ref().unwrap().digest
    }

    fn trace(&self) -> PathBuf {
        self.directory.path().join("work.trace")
    }

    /// Returns the output of a program that must have succeeded.
    fn output(&self) -> String {
        let output = self.read(OUTPUT);
        assert_eq!(self.result.as_ref().map(|summary| summary.exit_code), Ok(0), "{output}");
        output
    }
}

fn on_the_real_kernel(arguments: &[&str]) -> String {
    let directory = TempDir::new().unwrap();
    let mut command = Command::new(PYTHON);
    command
        .arg("-SB")
        .arg(programs().join("calls.py"))
        .args(arguments)
        .env_clear()
        .env("PATH", "/usr/bin:/bin");
    let output = command.current_dir(&directory).output().unwrap();
    assert!(output.status.success() && !output.stdout.is_empty(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[requires("/usr/bin/python3", "IPv6")]
fn emulated_calls_behave_as_on_the_real_kernel() {
    for (seed, case) in (0..).zip(on_the_real_kernel(&[]).split_whitespace()) {
        assert_eq!(
            Run::new(seed, &["calls.py", case]).output(),
            on_the_real_kernel(&[case]),
            "{case}"
        );
    }
}

#[test]
#[requires("/usr/bin/python3")]
fn requests_have_their_effects() {
    for case in [
        "a_cut_holds_bytes_in_one_direction",
        "a_delay_keeps_the_order",
        "a_loss_costs_a_retransmission",
        "a_cut_of_data_lets_connections_through",
        "a_reset_breaks_both_ends",
        "datagrams_are_lost_and_duplicated",
        "a_link_can_be_narrow_or_grow_slower",
        "connections_time_out_as_tcp_7_says",
        "an_acknowledgement_is_lost_with_its_reply",
        "a_machine_that_forgets_a_connection_resets_it_when_asked",
        "a_loop_without_end_does_not_stop_the_others",
        "a_thread_that_always_computes_lets_its_process_work",
        "machines_have_their_own_ports",
        "machines_have_their_own_clocks",
        "the_machine_is_read_only",
    ] {
        assert_eq!(Run::new(1, &["effects.py", case]).output(), "", "{case}");
    }
}

#[test]
#[requires("/usr/bin/python3")]
fn a_hostile_program_gets_nothing() {
    let run = Run::new(1, &["hostile.py"]);
    assert_eq!(run.output(), "");
    assert_eq!(run.directory.path().join("work/setuid").metadata().unwrap().mode() & 0o7777, 0o755);
    assert!(!run.result.unwrap().programs.contains(Path::new("/etc/group")));
}

#[test]
#[requires("/usr/bin/python3")]
fn the_seed_decides_everything_that_varies() {
    let [first, again, other] =
        [1, 1, 2].map(|seed| Run::new(seed, &["effects.py", "print_what_varies"]));
    assert_eq!(first.output(), again.output());
    assert_eq!(first.digest(), again.digest());
    assert_eq!(first_difference(&first.trace(), &again.trace()).unwrap(), None);

    // The order of the threads, the time of the start, and the random numbers.
    for (ours, theirs) in first.output().lines().zip(other.output().lines()).take(3) {
        assert_ne!(ours, theirs);
    }
    let difference = first_difference(&first.trace(), &other.trace()).unwrap().unwrap();
    // Even the id of the first thread differs.
    assert!(
        difference.index == 0 && difference.to_string().contains(" on 10.0.0.254 at "),
        "{difference}"
    );
}

#[test]
#[requires("/usr/bin/python3")]
fn a_spin_with_backoff_takes_the_same_time_wherever_it_is_interrupted() {
    let case = ["effects.py", "print_how_long_a_spin_with_backoff_takes"];
    let [first, second, third] = [1, 1, 1].map(|seed| Run::new(seed, &case).output());
    assert_eq!([&second, &third], [&first, &first]);
}

#[test]
#[requires("/usr/bin/python3")]
fn what_cannot_be_run_ends_the_run_with_its_name() {
    let error = |case| Run::new(1, &["effects.py", case]).result.unwrap_err();
    // The seed decides the first process id.
    let thread = "python3 (thread 1670 on 10.0.0.254)".to_owned();
    assert_eq!(error("block_in_the_kernel"), Error::Blocked { thread, call: "openat2".to_owned() });
    assert_eq!(error("wait_for_ever"), Error::Deadlock);
}

#[test]
#[requires("/usr/bin/python3")]
fn what_is_not_simulated_fails_and_is_named() {
    let run = Run::new(1, &["effects.py", "call_something_unknown"]);
    assert_eq!(run.output(), "");
    let missing = run.result.unwrap().missing.into_iter().collect::<Vec<_>>().join(", ");
    assert!(missing.contains("msgget") && missing.contains("1234"), "{missing}");
    assert!(missing.contains("resident sizes") && !missing.contains("load"), "{missing}");
}

#[test]
#[requires("/usr/bin/python3", "etcd")]
fn a_cluster_of_etcd_replays_under_faults() {
    let [first, again] = [7, 7].map(|seed| Run::new(seed, &["etcd.py"]));
    assert_eq!(first.output(), again.output());
    assert_eq!(first.digest(), again.digest());
    for log in ["10.0.0.1.log", "10.0.0.2.log", "10.0.0.3.log"] {
        assert_eq!(first.read(log), again.read(log));
    }
    // Go reads the clock through the vDSO. The third member's is a day ahead.
    let last_day = |log: &str| first.read(log).rsplit_once("\"ts\":\"").unwrap().1[..10].to_owned();
    assert!(last_day("10.0.0.1.log") == last_day("10.0.0.2.log"));
    assert!(last_day("10.0.0.1.log") < last_day("10.0.0.3.log"));

    let overlaps = writes_during_syncs(&first.trace());
    let busy = overlaps.iter().filter(|writes| **writes > 0).count();
    assert!(
        10 * busy > overlaps.len(),
        "a member has written during only {busy} of {} syncs",
        overlaps.len()
    );
}

/// Returns, for each `fdatasync`, how often other threads of its machine have written meanwhile.
fn writes_during_syncs(trace: &Path) -> Vec<u32> {
    let mut trace = std::io::BufReader::new(std::fs::File::open(trace).unwrap());
    let mut syncing = BTreeMap::new();
    let mut finished = Vec::new();
    while let Some(Record { machine, number, result, .. }) = Record::read(&mut trace).unwrap() {
        match (number.cast_signed(), result) {
            (libc::SYS_fdatasync, None) => drop(syncing.insert(machine, 0)),
            (libc::SYS_fdatasync, Some(_)) => finished.extend(syncing.remove(&machine)),
            (libc::SYS_write, _) => drop(syncing.entry(machine).and_modify(|writes| *writes += 1)),
            _ => {}
        }
    }
    finished
}

#[test]
#[requires("/usr/bin/python3")]
fn the_digest_covers_arguments_and_results() {
    let digest = |numbers| Run::new(1, &["effects.py", "read_part_of_a_file", numbers]).digest();
    let original = digest("0 5");
    assert_eq!(original, digest("0 05"));
    assert_ne!(original, digest("0 6"), "only an argument differs");
    assert_ne!(original, digest("1 5"), "only a result differs");
    let [first, other] =
        ["0 5", "0 6"].map(|numbers| Run::new(1, &["effects.py", "read_part_of_a_file", numbers]));
    assert!(first_difference(&first.trace(), &other.trace()).unwrap().unwrap().index > 0);
}

/// Returns the tests of a module of CPython that have passed, from the file that `cpython.py`
/// writes.
fn passed(results: &str) -> BTreeSet<&str> {
    results.lines().filter_map(|line| line.strip_prefix("passed ")).collect()
}

#[test]
#[ignore = "slow: runs 2,000 of CPython's tests twice"]
fn the_tests_of_cpython_differ_only_as_listed() {
    let listed =
        include_str!("../cpython-differences.txt").lines().filter(|line| line.starts_with("test."));
    let listed: Vec<_> = listed.into_iter().collect();
    for module in CPYTHON_MODULES.split_whitespace() {
        // Some of the listed tests would end the run.
        let arguments = [&["cpython.py", module][..], &listed].concat();
        let outside = TempDir::new().unwrap();
        let mut command = Command::new("unshare");
        command.args(["-rn", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh", PYTHON, "-SB"]);
        command
            .arg(programs().join(arguments[0]))
            .args(&arguments[1..])
            .current_dir(&outside)
            .output()
            .unwrap();
        let real = std::fs::read_to_string(outside.path().join("results")).unwrap();
        let simulated = Run::new(1, &arguments).read("results");
        let real = passed(&real);
        let simulated = passed(&simulated);
        assert!(
            !real.is_empty() && real.is_subset(&simulated),
            "{module}: {:?}",
            real.difference(&simulated)
        );
    }
}
