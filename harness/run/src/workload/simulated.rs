//! Runs all phases of a built-in workload against a function, in virtual time, and checks the
//! history as a run does.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use labrys_checker::Budget;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_config::verdict::check_run;
use labrys_config::{TestConfig, TestOptions};
use labrys_faults::plan::Plan;
use labrys_history::{Event, EventKind, History, Process};
use labrys_seed::Seed;
use labrys_workloads::generator::{self, BoxGenerator, GeneratorExt, Thread};
use labrys_workloads::testing::{End, Reply, Simulation};
use labrys_workloads::{Op, Workload};

use crate::faults::announce;

/// The circumstances of an operation.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub thread: usize,
    pub time_ns: u64,
    /// How many operations have come before it.
    pub number: u64,
    pub is_final_phase: bool,
}

/// Returns the configuration of a run without faults. `options` is TOML.
pub(super) fn config_of(options: &str) -> TestConfig {
    let text = format!("{options}\nnemesis = ['none']");
    TestOptions::parse(&text, Path::new("test.toml")).unwrap().resolve(Seed(1)).unwrap()
}

/// The history of a run, phase by phase.
pub(super) struct Recording<S> {
    system: Rc<RefCell<S>>,
    count: Rc<Cell<u64>>,
    /// How many processes each thread has retired.
    retired: Vec<u64>,
    pub events: Vec<Event>,
}

impl<S: FnMut(Moment, &Op) -> Reply + 'static> Recording<S> {
    /// Begins with the plan. `system` performs each operation.
    pub fn new(config: &TestConfig, system: S) -> Recording<S> {
        let planned = announce(config, &Plan::default(), config.node_names(), Duration::ZERO);
        let started = Observation::RunStarted { unix_us: 0, version: None };
        Recording {
            system: Rc::new(RefCell::new(system)),
            count: Rc::default(),
            retired: vec![0; config.threads()],
            events: vec![started.draft().at(0, 0), planned.unwrap().draft().at(1, 0)],
        }
    }

    fn now_ns(&self) -> u64 {
        self.events.last().unwrap().time_ns
    }

    pub fn observe(&mut self, seen: &Observation) {
        self.events.push(seen.draft().at(self.events.len() as u64, self.now_ns()));
    }

    pub fn run(&mut self, generator: BoxGenerator, is_final_phase: bool) {
        // Each simulation counts events, time and processes from 0.
        let (first, origin_ns) = (self.events.len() as u64, self.now_ns());
        let (system, count) = (Rc::clone(&self.system), Rc::clone(&self.count));
        let threads = self.retired.len();
        let simulation = Simulation::new(threads).reply_at(move |phase_ns, invocation| {
            let Thread::Client(thread) = invocation.thread else {
                unreachable!("there are no faults")
            };
            let number = count.replace(count.get() + 1);
            let moment = Moment { thread, time_ns: origin_ns + phase_ns, number, is_final_phase };
            system.borrow_mut()(moment, &invocation.op)
        });
        let simulated = simulation.run(generator);
        assert_eq!(simulated.end, End::Exhausted);
        // A thread keeps its process, and so its session, from one phase to the next.
        let retired_before = self.retired.clone();
        for event in simulated.events {
            let number = event.process.number().unwrap();
            let thread = number as usize % threads;
            let process = Process::Client(number + retired_before[thread] * threads as u64);
            self.retired[thread] += u64::from(event.kind == EventKind::Info);
            let time_ns = origin_ns + event.time_ns;
            self.events.push(Event { index: first + event.index, time_ns, process, ..event });
        }
    }

    /// Records the recovery, and runs the final phase of `workload`.
    pub fn run_final_phase(&mut self, workload: Workload) {
        self.observe(&Observation::recovery(0, None));
        self.run(generator::phases(vec![workload.again, workload.old_keys]).boxed(), true);
        self.observe(&Observation::FinalReads { is_custom: false });
        self.run(workload.final_generator, true);
    }
}

/// Returns the verdict on a run without faults. `options` is TOML, and `system` performs each
/// operation.
pub(crate) fn run(options: &str, system: impl FnMut(Moment, &Op) -> Reply + 'static) -> Verdict {
    let config = config_of(options);
    let mut workload =
        labrys_workloads::build(&config.workload, &config.workload_options()).unwrap();
    let mut recording = Recording::new(&config, system);
    recording.run(std::mem::replace(&mut workload.generator, Workload::none().generator), false);
    recording.run_final_phase(workload);
    recording.observe(&Observation::RunEnded);
    let events = recording.events;
    let check = |events: &[Event]| {
        check_run(&config, &History::new(events.to_vec()).unwrap(), Budget::unlimited()).unwrap()
    };
    let verdict = check(&events);
    // No prefix of the history may be invalid unless the whole is. `--fail-fast` relies on this.
    if verdict.validity != Validity::Invalid {
        for length in [events.len() / 7, events.len() / 2] {
            assert_ne!(
                check(&events[..length]).validity,
                Validity::Invalid,
                "{length} events of {config:?}"
            );
        }
    }
    verdict
}
