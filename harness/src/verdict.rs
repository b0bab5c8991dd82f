//! [`check_run`]: from the history of a run and its description to the verdict, for real nodes and for the simulator.

use labrys_checker::linearizable::Initial;
use labrys_checker::models::ModelChoiceError;
use labrys_checker::transactions::DataModel;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::{Guarantee, Sessions};
use labrys_checker::verdict::Verdict;
use labrys_checker::{Budget, CheckConfig, Isolation, check};
use labrys_history::{History, Value};

use crate::config::{Checks, TestConfig};
use crate::faults::coverage;

/// Checks the history of a run against the model of its workload, its limits on outages, and what every run must show: invariants of the
/// nodes, recovery, final reads, and the effects of its faults. What the system does not show is not checked, nor what it need not show if nodes
/// are to be black boxes.
pub fn check_run(config: &TestConfig, history: &History, budget: Budget<'_>) -> anyhow::Result<Verdict> {
    let model = labrys_workloads::entry(&config.workload)?.model;
    let has_faults = config.has_faults()?;
    let mut checkers = checkers_of(model, &config.consistency)?
        .with_run_checkers(history, has_faults)
        .that_can_tell(history)
        .with_availability(config.availability())
        .within(budget);
    if config.checks == Checks::BlackBox {
        checkers = checkers.of_black_boxes();
    }
    if has_faults {
        checkers = checkers.with(coverage(config)?);
    }
    Ok(check(history, &checkers)?)
}

/// The checkers of a workload with this model: isolation of transactions, guarantees of sessions, linearizability, or a specification. The first two
/// are checked at the level `consistency`. If it is none of theirs, at their default.
pub fn checkers_of<'a>(model: &str, consistency: &str) -> Result<CheckConfig<'a>, ModelChoiceError> {
    if let Some(data) = DataModel::named(model) {
        let level = Level::named(consistency).unwrap_or_default();
        return Ok(CheckConfig::default().with(Isolation { level, ..Isolation::of(data) }));
    }
    if model == Sessions::NAME {
        let guarantee = Guarantee::named(consistency).unwrap_or_default();
        let sessions =
            Sessions { model: "register".to_owned(), initial: Initial::Value(Value::Nil), guarantee };
        return Ok(CheckConfig::default().with(sessions));
    }
    CheckConfig::linearizable(model, None)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use labrys_checker::verdict::Validity;
    use labrys_history::{Event, EventKind, Process, read_value};
    use labrys_seed::Seed;
    use labrys_workloads::clients::in_memory::{Breakage, InMemory};
    use labrys_workloads::generator::phases;
    use labrys_workloads::testing::{Reply, Simulation};
    use labrys_workloads::{WORKLOADS, Workload};

    use super::*;
    use crate::config::TestOptions;

    /// The verdict on a run of a workload against a map in memory that does this wrong.
    fn verdict(name: &str, breakage: Breakage) -> Verdict {
        let text = format!("workload = '{name}'\nnemesis = ['none']\ntime-limit = '2s'\nkey-count = 2");
        let options = TestOptions::parse(&text, Path::new("test.toml")).expect("options");
        let config = options.resolve(Seed(1)).expect("a configuration");
        let Workload { generator, final_generator } =
            labrys_workloads::build(name, &config.workload_options()).expect("a workload");
        let map = InMemory::new(breakage);
        let simulated = Simulation::new(config.threads())
            .reply(move |invocation| Reply { latency_ns: 1_000_000, outcome: map.perform(&invocation.op) })
            .run(phases(std::iter::once(generator).chain(final_generator).collect()));
        let history = History::new(simulated.events).expect("a history");
        check_run(&config, &history, Budget::unlimited()).expect("the model fits")
    }

    #[test]
    fn every_workload_is_valid_on_a_correct_map_and_invalid_on_one_with_stale_reads() {
        for entry in WORKLOADS {
            let correct = verdict(entry.name, Breakage::None);
            let reasons: Vec<&str> = correct.checks.iter().map(|check| check.reason.as_str()).collect();
            assert_eq!(correct.validity, Validity::Valid, "{}: {reasons:?}", entry.name);
            let broken = verdict(entry.name, Breakage::StaleReads);
            assert_eq!(broken.validity, Validity::Invalid, "{}", entry.name);
        }
    }

    #[test]
    fn a_lock_without_fencing_that_several_clients_get_is_found() {
        let verdict = verdict("lock", Breakage::SetsWithoutComparing);
        let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
        let by: Vec<&str> = invalid.map(|check| check.checker.as_str()).collect();
        assert_eq!(by, ["linearizable", "locks-exclude"]);
    }

    #[test]
    fn sessions_are_checked_for_the_guarantee_that_is_asked_for() {
        let guarantee = |consistency: &str| {
            let text = format!("workload = 'sessions'\n{consistency}");
            let options = TestOptions::parse(&text, Path::new("test.toml")).expect("options");
            options.resolve(Seed(1)).expect("a configuration").consistency
        };
        assert_eq!([guarantee(""), guarantee("consistency = 'pram'")], ["causal", "pram"]);
        // A client does not see its last write. Another one reads both values in their order.
        let event = |(index, (process, kind, f, value)): (u64, (u64, EventKind, &str, Value))| {
            let mut event = Event::new(index, index, Process::Client(process), kind, f, value);
            event.key = Some(Value::Int(0));
            event
        };
        let operation = |process: u64, f: &'static str, argument: Value, result: Value| {
            [(process, EventKind::Invoke, f, argument), (process, EventKind::Ok, f, result)]
        };
        let write = |process, value: i64| operation(process, "write", Value::Int(value), Value::Int(value));
        let read = |process, value: i64| operation(process, "read", Value::Nil, Value::Int(value));
        let operations = [write(0, 1), write(0, 2), read(0, 1), read(1, 1), read(1, 2)].into_iter().flatten();
        let history = History::new((0..).zip(operations).map(event).collect()).expect("a history");
        for (guarantee, expected) in
            [("monotonic-reads", Validity::Valid), ("read-your-writes", Validity::Invalid)]
        {
            let config = checkers_of("session-guarantees", guarantee).expect("a model");
            assert_eq!(check(&history, &config).expect("registers").validity, expected, "{guarantee}");
        }
    }

    #[test]
    fn transactions_are_checked_at_the_level_that_is_asked_for() {
        for name in ["list-append", "rw-register"] {
            let verdict = verdict(name, Breakage::None);
            assert_eq!(verdict.checks[0].checker, Isolation::NAME);
            assert_eq!(verdict.checks[0].statistics["level"], "strict-serializable");
        }
    }

    #[test]
    fn transactions_on_registers_are_decided_where_no_anomaly_is_found() {
        // The third one sees a part of each of the others.
        let transactions = ["[[:w :x 1] [:w :y 1]]", "[[:w :x 2] [:w :y 2]]", "[[:r :x 1] [:r :y 2]]"];
        let mut events = Vec::new();
        for kind in [EventKind::Invoke, EventKind::Ok] {
            for (process, steps) in (0..).zip(transactions) {
                let (index, steps) = (events.len() as u64, read_value(steps).expect("EDN"));
                events.push(Event::new(index, index, Process::Client(process), kind, "txn", steps));
            }
        }
        let config = checkers_of("rw-register", Level::default().name()).expect("a model");
        let verdict = check(&History::new(events).expect("a history"), &config).expect("transactions");
        assert_eq!(verdict.validity, Validity::Invalid);
    }
}
