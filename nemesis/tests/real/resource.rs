//! CPU and memory faults. The tests check the kernel's accounting, and that nothing is left behind.
//!
//! Memory limits are tested with and without control groups.

use std::path::PathBuf;

use labrys_faults::types::{Effect, Fault, FaultReport, LimitMechanism, Nodes, ResourceFault};
use labrys_host::{DaemonSpec, Host, ProcessState};
use labrys_prerequisites::requires;
use nix::sys::signal::{Signal as System, kill};
use nix::unistd::Pid;

use crate::bench::{Bench, effects, processes_with};
use crate::local_host::{idle_daemon, stat_of};
use crate::namespaces::{inside_namespaces, test_of, wait_for};

/// Daemons: a busy loop, and one that allocates without bound once the file `go` exists.
const BUSY: &str = "while :; do :; done";
const GROWING: &str =
    "while [ ! -e go ]; do sleep 0.01; done; x=0123456789abcdef; while :; do x=$x$x; done";

/// Runs `body` on a node that keeps allocating memory, with or without control groups. `body` must
/// be a closure defined in the test, because the test's name is derived from it.
fn with_growing_process(has_groups: bool, body: impl Fn(&Bench)) {
    inside_namespaces(test_of(&body), || {
        if !has_groups {
            // Hides the control groups from this process and its children.
            let status =
                std::process::Command::new("mount").args(["-t", "tmpfs", "none", "/sys"]).status();
            assert!(status.unwrap().success());
        }
        run(GROWING, body);
    });
}

/// Runs `body` on a node with a busy daemon.
fn with_busy_process(body: impl Fn(&Bench)) {
    inside_namespaces(test_of(&body), || run(BUSY, body));
}

fn run(script: &str, body: impl FnOnce(&Bench)) {
    let mut bench = Bench::running(|directory| {
        let script = format!("cd '{}' && {script}", directory.display());
        DaemonSpec {
            program: "sh".into(),
            args: vec!["-c".to_owned(), script],
            ..idle_daemon(directory)
        }
    });
    bench.config.run_tag = run_tag().parse().unwrap();
    body(&bench);
    assert_eq!((bench.groups(), bench.cpu_limiters()), (Vec::new(), Vec::new()));
    let names = std::fs::read_dir(&bench.host.directory).unwrap();
    let files = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let is_command = |name: &String| name.starts_with("processor-") && !name.ends_with(".log");
    assert_eq!(files.filter(is_command).collect::<Vec<_>>(), Vec::<String>::new());
}

impl Bench {
    /// Returns this run's cgroups.
    fn groups(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut directories = vec![PathBuf::from("/sys/fs/cgroup")];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    let is_ours = entry
                        .file_name()
                        .to_string_lossy()
                        .starts_with(&format!("labrys-{}-n1-", run_tag()));
                    if is_ours { found.push(entry.path()) } else { directories.push(entry.path()) }
                }
            }
        }
        found
    }

    fn cpu_limiters(&self) -> Vec<i32> {
        let directory = self.directory.path().to_string_lossy().into_owned();
        processes_with(|word| word.contains(&directory) && word.contains("processor-"))
    }

    /// Returns the daemon's CPU time: fields 14 and 15 of `/proc/PID/stat`, in ticks of 10 ms.
    fn used_ticks(&self) -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/stat", self.daemon().pid)).unwrap();
        let fields: Vec<u64> = text[text.rfind(')').unwrap()..]
            .split(' ')
            .skip(12)
            .take(2)
            .map(|field| field.parse().unwrap())
            .collect();
        fields.iter().sum()
    }

    /// Waits until the daemon has used `ticks` more CPU time.
    fn uses(&self, ticks: u64) {
        let wanted = self.used_ticks() + ticks;
        wait_for("the daemon to use CPU time", || (self.used_ticks() >= wanted).then_some(()));
    }
}

/// Returns a tag that is unique to the test: cgroups are not namespaced, and tests run
/// concurrently.
fn run_tag() -> String {
    let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap();
    let number =
        namespace.to_string_lossy().chars().filter(char::is_ascii_digit).collect::<String>();
    format!("t{number}")
}

fn short_of(fault: ResourceFault) -> Fault<Nodes> {
    Fault::Resource { target: vec!["n1".to_owned()], fault }
}

fn cpu(percent: u32) -> Fault<Nodes> {
    short_of(ResourceFault::CpuPercent(percent))
}

fn paused() -> Fault<Nodes> {
    Fault::Pause { target: vec!["n1".to_owned()] }
}

/// Returns the number of stops, the CPU time used, and the elapsed time.
fn throttled(report: &FaultReport) -> (u64, u64, u64) {
    let throttled = effects(report).into_iter().find_map(|effect| match effect {
        Effect::CpuThrottled { times, used_ms, within_ms, .. } => {
            Some((*times, *used_ms, *within_ms))
        }
        _ => None,
    });
    throttled.expect("the report has a `CpuThrottled` effect")
}

#[test]
fn a_busy_process_is_throttled_until_the_undo() {
    with_busy_process(|bench| {
        bench.uses(1);
        bench.with_nemesis(|nemesis| {
            let report = nemesis.apply(0, cpu(10)).unwrap();
            assert_eq!(bench.cpu_limiters().len(), 1);
            assert!(
                !report.evidence.took_effect,
                "the process has not been throttled yet: {report:?}"
            );
            bench.uses(5);
            let report = nemesis.undo(0).unwrap();
            assert!(report.evidence.took_effect, "{report:?}");
            let (times, used_ms, within_ms) = throttled(&report);
            // The limit is 10 %. If it works, the daemon runs less than half of the time, however
            // busy the machine is.
            assert!(times > 0 && used_ms * 2 < within_ms, "{times} {used_ms} {within_ms}");
            assert_eq!(bench.cpu_limiters(), Vec::<i32>::new());
            bench.uses(5);
        });
    });
}

#[test]
fn a_process_that_stays_stopped_after_an_overdraft_counts_as_throttled() {
    with_busy_process(|bench| {
        let stops = || {
            let files = std::fs::read_dir(&bench.host.directory).unwrap().flatten();
            let texts = files.filter_map(|file| std::fs::read(file.path()).ok());
            let mut answers =
                texts.filter_map(|text| serde_json::from_slice::<serde_json::Value>(&text).ok());
            answers.find_map(|answer| answer["stops"].as_u64())
        };
        bench.with_nemesis(|nemesis| {
            nemesis.apply(0, cpu(1)).unwrap();
            let limiter = bench.cpu_limiters()[0];
            let daemon = bench.daemon().pid;
            // Behind the limiter's back, the daemon uses its share of the next 100 s.
            kill(Pid::from_raw(limiter), System::SIGSTOP).unwrap();
            wait_for("the limiter to be stopped", || (stat_of(limiter)?.0 == 'T').then_some(()));
            kill(Pid::from_raw(daemon), System::SIGCONT).unwrap();
            bench.uses(100);
            kill(Pid::from_raw(daemon), System::SIGSTOP).unwrap();
            let before = wait_for("an answer", stops);
            kill(Pid::from_raw(limiter), System::SIGCONT).unwrap();
            wait_for("more throttled periods", || stops().filter(|&now| now > before + 5));
            assert!(nemesis.undo(0).unwrap().evidence.took_effect);
        });
    });
}

#[test]
fn the_lower_cpu_limit_wins_and_the_last_undo_cleans_up() {
    let share = |report: &FaultReport| {
        let shares = effects(report).into_iter().filter_map(|effect| match effect {
            Effect::CpuLimited { percent, .. } => Some(*percent),
            _ => None,
        });
        shares.collect::<Vec<_>>()
    };
    with_busy_process(|bench| {
        bench.with_nemesis(|nemesis| {
            assert_eq!(share(&nemesis.apply(0, cpu(5)).unwrap()), [5]);
            assert_eq!(share(&nemesis.apply(1, cpu(50)).unwrap()), [5]);
            assert_eq!(bench.cpu_limiters().len(), 1);
            let report = nemesis.undo(0).unwrap();
            assert!(effects(&report).contains(&&Effect::StillHeld), "{report:?}");
            assert_eq!(share(&nemesis.apply(2, cpu(60)).unwrap()), [50]);
            nemesis.undo(1).unwrap();
            assert_eq!(bench.cpu_limiters().len(), 1);
            nemesis.undo(2).unwrap();
        });
    });
}

#[test]
fn a_paused_and_throttled_process_resumes_when_both_faults_end() {
    with_busy_process(|bench| {
        bench.with_nemesis(|nemesis| {
            nemesis.apply(0, cpu(10)).unwrap();
            nemesis.apply(1, paused()).unwrap();
            let before = bench.used_ticks();
            // Each command is acknowledged, so the limiter has run many times by the end.
            for id in 2..12 {
                nemesis.apply(id, cpu(20)).unwrap();
            }
            assert_eq!((bench.state(), bench.used_ticks()), (ProcessState::Stopped, before));
            for id in (2..12).chain([0]) {
                nemesis.undo(id).unwrap();
            }
            assert_eq!((bench.state(), bench.used_ticks()), (ProcessState::Stopped, before));
            nemesis.apply(12, cpu(20)).unwrap();
            assert_eq!(
                bench.state(),
                ProcessState::Stopped,
                "a limit that starts during the pause does not resume the process"
            );
            nemesis.undo(1).unwrap();
            bench.uses(2);
            nemesis.apply(13, paused()).unwrap();
            nemesis.undo(12).unwrap();
            assert_eq!(bench.state(), ProcessState::Stopped);
            nemesis.undo(13).unwrap();
            bench.uses(2);
        });
    });
}

#[test]
fn a_cpu_limit_is_undone_from_the_journal_alone_even_if_its_process_was_killed() {
    with_busy_process(|bench| {
        bench.with_nemesis(|nemesis| {
            nemesis.apply(0, cpu(2)).unwrap();
            let journal = bench.kept_journal("killed.jsonl");
            let [cpu_limiter] = bench.cpu_limiters()[..] else {
                panic!("{:?}", bench.cpu_limiters())
            };
            let send = |signal| kill(Pid::from_raw(cpu_limiter), signal).unwrap();
            wait_for("the daemon to be stopped", || {
                send(System::SIGSTOP);
                wait_for("the limiter to be stopped", || {
                    (stat_of(cpu_limiter)?.0 == 'T').then_some(())
                });
                let is_stopped = stat_of(bench.daemon().pid)?.0 == 'T';
                if !is_stopped {
                    send(System::SIGCONT);
                }
                is_stopped.then_some(())
            });
            send(System::SIGKILL);
            wait_for("the limiter to exit", || bench.cpu_limiters().is_empty().then_some(()));
            assert_eq!(stat_of(bench.daemon().pid).unwrap().0, 'T');
            assert_eq!(bench.heal(&journal), 1);
            bench.uses(5);
            assert_eq!(bench.heal(&journal), 0);
            // The nemesis is still alive, and finds nothing left to undo.
            nemesis.undo(0).unwrap();
            bench.uses(5);
        });
    });
}

#[requires("cgroup v1")]
#[test]
fn a_process_over_its_memory_limit_is_restarted_with_cgroups() {
    with_growing_process(true, |bench| exceed_memory_limit(bench, true));
}

#[test]
fn a_process_over_its_memory_limit_is_restarted_without_cgroups() {
    with_growing_process(false, |bench| exceed_memory_limit(bench, false));
}

fn exceed_memory_limit(bench: &Bench, has_groups: bool) {
    let go = bench.host.directory.join("go");
    bench.with_nemesis(|nemesis| {
        let report = nemesis.apply(0, short_of(ResourceFault::MemoryMarginKib(4_096))).unwrap();
        let is_by_rlimit = |effect: &&Effect| {
            matches!(effect, Effect::MemoryLimited { by: LimitMechanism::Rlimit, .. })
        };
        assert_eq!(effects(&report).iter().any(is_by_rlimit), !has_groups, "{report:?}");
        assert!(!report.evidence.took_effect, "{report:?}");
        let first = bench.daemon();
        std::fs::write(&go, "").unwrap();
        wait_for("the daemon to exit", || {
            (bench.host.process_state(first).unwrap() == ProcessState::Gone).then_some(())
        });
        std::fs::remove_file(&go).unwrap();
        let report = nemesis.undo(0).unwrap();
        let effects = effects(&report);
        assert!(
            report.evidence.took_effect
                && effects.contains(&&Effect::ExitedUnderMemoryLimit { process: first })
        );
        assert!(effects.contains(&&Effect::Restarted { process: bench.daemon() }), "{effects:?}");
        let refusals = effects
            .iter()
            .any(|effect| effect.shows_effect() && matches!(effect, Effect::MemoryRefused { .. }));
        assert_eq!(refusals, has_groups, "{effects:?}");
    });
}

#[requires("cgroup v1")]
#[test]
fn a_process_within_its_memory_limit_survives_with_cgroups() {
    with_growing_process(true, |bench| stay_within_memory_limit(bench, true));
}

#[test]
fn a_process_within_its_memory_limit_survives_without_cgroups() {
    with_growing_process(false, |bench| stay_within_memory_limit(bench, false));
}

fn stay_within_memory_limit(bench: &Bench, has_groups: bool) {
    bench.with_nemesis(|nemesis| {
        let limits =
            || std::fs::read_to_string(format!("/proc/{}/limits", bench.daemon().pid)).unwrap();
        let first = bench.daemon();
        let before = limits();
        for (id, kib) in [(0, 65_536), (1, 131_072)] {
            nemesis.apply(id, short_of(ResourceFault::MemoryMarginKib(kib))).unwrap();
        }
        assert_eq!(
            (bench.groups().len(), limits() == before),
            (usize::from(has_groups), has_groups)
        );
        nemesis.undo(0).unwrap();
        assert_eq!(
            bench.groups().len() + usize::from(limits() != before),
            1,
            "the other fault keeps the limit active"
        );
        let report = nemesis.undo(1).unwrap();
        assert!(!report.evidence.took_effect, "{report:?}");
        assert_eq!((bench.daemon(), limits()), (first, before));
    });
}

#[test]
fn undo_restores_the_original_rlimits() {
    let bench = Bench::running(|directory| {
        // A limit that differs from the node's default.
        let script = "ulimit -S -n 512; exec sleep 3600".to_owned();
        DaemonSpec {
            program: "sh".into(),
            args: vec!["-c".to_owned(), script],
            ..idle_daemon(directory)
        }
    });
    let open_files = || {
        let limits =
            std::fs::read_to_string(format!("/proc/{}/limits", bench.daemon().pid)).unwrap();
        let line =
            limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap().to_owned();
        line.split_whitespace().next().unwrap().parse::<u64>().unwrap()
    };
    wait_for("the daemon to have its limit", || (open_files() == 512).then_some(()));
    bench.with_nemesis(|nemesis| {
        let report = nemesis.apply(0, short_of(ResourceFault::Descriptors)).unwrap();
        assert!(report.evidence.took_effect && open_files() < 512, "{report:?}");
        nemesis.apply(1, short_of(ResourceFault::Descriptors)).unwrap();
        nemesis.undo(0).unwrap();
        assert!(open_files() < 512, "the other fault keeps the limit active");
        nemesis.undo(1).unwrap();
        assert_eq!(open_files(), 512);
    });
}
