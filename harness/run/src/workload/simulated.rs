//! Runs all phases of a built-in workload against a function, in virtual time, and checks the
//! history as a run does.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use labrys_checker::Budget;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_config::TestOptions;
use labrys_config::verdict::check_run;
use labrys_faults::plan::Plan;
use labrys_history::{Event, EventKind, History, Process};
use labrys_seed::Seed;
use labrys_workloads::generator::{self, GeneratorExt, Thread};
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

/// Returns the verdict on a run without faults. `options` is TOML, and `system` performs each
/// operation.
pub(crate) fn run(options: &str, system: impl FnMut(Moment, &Op) -> Reply + 'static) -> Verdict {
    let options =
        TestOptions::parse(&format!("{options}\nnemesis = ['none']"), Path::new("test.toml"))
            .unwrap();
    let config = options.resolve(Seed(1)).unwrap();
    let Workload { generator, again, old_keys, final_generator, .. } =
        labrys_workloads::build(&config.workload, &config.workload_options()).unwrap();
    let planned = announce(&config, &Plan::default(), config.node_names(), Duration::ZERO).unwrap();
    let phases = [
        (planned, generator),
        (Observation::recovery(0, None), generator::phases(vec![again, old_keys]).boxed()),
        (Observation::FinalReads { is_custom: false }, final_generator),
    ];
    let system = Rc::new(RefCell::new(system));
    let count = Rc::new(Cell::new(0));
    let mut events: Vec<Event> = Vec::new();
    let mut now_ns: u64 = 0;
    let mut retired = vec![0_u64; config.threads()];
    for (phase, (start, generator)) in (0_u64..).zip(phases) {
        events.push(start.draft().at(events.len() as u64, now_ns));
        // Each simulation counts events, time and processes from 0.
        let first = events.len() as u64;
        let origin_ns = now_ns;
        let system = Rc::clone(&system);
        let count = Rc::clone(&count);
        let simulation = Simulation::new(config.threads()).reply_at(move |phase_ns, invocation| {
            let Thread::Client(thread) = invocation.thread else {
                unreachable!("there are no faults")
            };
            let moment = Moment {
                thread,
                time_ns: origin_ns + phase_ns,
                number: count.replace(count.get() + 1),
                is_final_phase: phase > 0,
            };
            system.borrow_mut()(moment, &invocation.op)
        });
        let simulated = simulation.run(generator);
        assert_eq!(simulated.end, End::Exhausted);
        // A thread keeps its process, and so its session, from one phase to the next.
        let retired_before = retired.clone();
        for event in simulated.events {
            let number = event.process.number().unwrap();
            let thread = number as usize % retired.len();
            let process = Process::Client(number + retired_before[thread] * retired.len() as u64);
            retired[thread] += u64::from(event.kind == EventKind::Info);
            now_ns = origin_ns + event.time_ns;
            events.push(Event { index: first + event.index, time_ns: now_ns, process, ..event });
        }
    }
    events.push(Observation::RunEnded.draft().at(events.len() as u64, now_ns));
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
