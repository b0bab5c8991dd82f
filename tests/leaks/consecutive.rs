//! A series of runs leaks nothing: no run leaves anything for the next, and file descriptors
//! accumulate neither in the parent process nor in the harness (the child process that performs one
//! run).

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use crate::common::{
    children, eventually, labrys, leaked_since, lock_machine, names_in, nothing, traces,
};

// The number of runs and the length of each. These are small defaults, which
// `LABRYS_CONSECUTIVE_RUNS` and `LABRYS_CONSECUTIVE_SECONDS` override. With this test's short
// nemesis interval, 24 runs of one minute inject as many faults as a day of testing at the default
// interval.
const RUNS: u64 = 3;
const SECONDS: u64 = 6;

/// Allowed growth of the parent's memory. Even without a leak, it grows by whole pages and
/// allocator arenas.
const SLACK_KIB: u64 = 4 * 1024;

/// Allowed growth of a harness's descriptor count, which fluctuates as clients reconnect and faults
/// are applied. Leaking one descriptor per fault would add hundreds within a minute.
const SLACK_DESCRIPTORS: usize = 64;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn a_series_leaks_nothing() {
    let _machine = lock_machine();
    let number = |name, otherwise| {
        std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok()).unwrap_or(otherwise)
    };
    let runs = number("LABRYS_CONSECUTIVE_RUNS", RUNS);
    let seconds = number("LABRYS_CONSECUTIVE_SECONDS", SECONDS);
    let directory = tempfile::tempdir().unwrap();
    let before = traces();
    let arguments = format!(
        "test --swarm false --test-count {runs} --time-limit {seconds}s --seed 1 --rate 300"
    );
    let mut command = labrys(directory.path(), &arguments);
    command.args([
        "--nodes",
        "3",
        "--nemesis",
        // A drift of half a second may be too small to measure, and each of these must take effect.
        "partition,pause,kill,clock-jump,network",
        "--nemesis-interval",
        "500ms",
    ]);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let parent = child.id();
    let (finished, when_finished) = mpsc::channel();
    let watcher = std::thread::spawn(move || watch_harnesses(parent, &when_finished));
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut all = String::new();
    for line in lines.map_while(Result::ok) {
        all.push_str(&line);
        all.push('\n');
    }
    let status = child.wait().unwrap();
    drop(finished);
    let (seen, harnesses): (Vec<Sample>, Vec<Vec<Sample>>) =
        watcher.join().unwrap().into_iter().unzip();
    assert_eq!(status.code(), Some(0), "{all}");
    assert_eq!(seen.len() as u64, runs, "{all}");
    assert!(seen.iter().all(Sample::is_alive), "{seen:?}");
    // The parent has finished its own allocations by the second run.
    let settled = &seen[1.min(seen.len() - 1)..];
    for sample in settled {
        assert_eq!(
            sample.descriptors, settled[0].descriptors,
            "descriptors of the parent: {seen:?}"
        );
        assert!(
            sample.resident_kib <= settled[0].resident_kib + SLACK_KIB,
            "memory of the parent: {seen:?}"
        );
    }
    for (number, samples) in harnesses.iter().enumerate() {
        let most =
            |samples: &[Sample]| samples.iter().map(|sample| sample.descriptors).max().unwrap_or(0);
        let early = most(&samples[..samples.len() / 2]);
        let late = most(&samples[samples.len() / 2..]);
        println!(
            "run {}: at most {early} descriptors in the first half, {late} in the second",
            number + 1
        );
        assert!(early > 0, "run {} was not observed in {} samples", number + 1, samples.len());
        assert!(
            late <= early + SLACK_DESCRIPTORS,
            "run {}: {early} descriptors became {late}",
            number + 1
        );
    }
    eventually(60, "nothing is left of any run", || nothing(leaked_since(&before)));
}

/// A process's resource use at one moment.
#[derive(Clone, Copy, Debug)]
struct Sample {
    descriptors: usize,
    resident_kib: u64,
}

impl Sample {
    fn of(pid: u32) -> Sample {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let resident_kib =
            line.and_then(|line| line.trim().split(' ').next()?.parse().ok()).unwrap_or(0);
        Sample { descriptors: names_in(format!("/proc/{pid}/fd")).len(), resident_kib }
    }

    /// Returns false if the process had already exited.
    fn is_alive(&self) -> bool {
        self.descriptors > 0 && self.resident_kib > 0
    }
}

/// Samples each run until `finished` is closed. For each run, returns the last sample of the parent
/// and all samples of the harness.
fn watch_harnesses(parent: u32, finished: &mpsc::Receiver<()>) -> Vec<(Sample, Vec<Sample>)> {
    // For the init of each run, the samples of each child that looks like the harness.
    let mut runs: Vec<(u32, BTreeMap<u32, Vec<(Sample, Sample)>>)> = Vec::new();
    while finished.recv_timeout(SAMPLE_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
        // The process tree is: series, parent, init, harness.
        let Some(init) = children(parent).into_iter().flat_map(children).next() else { continue };
        for harness in children(init).into_iter().filter(looks_like_the_harness) {
            // Sample the parent first: if the harness is still alive afterwards, the parent was
            // waiting for it.
            let samples = (Sample::of(parent), Sample::of(harness));
            if !samples.1.is_alive() {
                continue;
            }
            if runs.last().is_none_or(|(last, _)| *last != init) {
                runs.push((init, BTreeMap::new()));
            }
            runs.last_mut().unwrap().1.entry(harness).or_default().push(samples);
        }
    }
    let split = |(_, candidates): (u32, BTreeMap<u32, Vec<(Sample, Sample)>>)| {
        let samples = candidates.into_values().max_by_key(Vec::len).unwrap();
        (samples[samples.len() - 1].0, samples.iter().map(|(_, harness)| *harness).collect())
    };
    runs.into_iter().map(split).collect()
}

/// Any other child of init does too, for the moment until it executes its own program.
fn looks_like_the_harness(pid: &u32) -> bool {
    let command_line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    command_line.split(|byte| *byte == 0).any(|argument| argument == b"run-process")
}
