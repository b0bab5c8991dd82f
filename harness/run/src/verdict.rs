//! Derives from a run's configuration what its history must satisfy, and checks the history. Used for real nodes and for the simulator.

use std::sync::Arc;
use std::time::Duration;

use labrys_checker::ModelId;
use labrys_checker::spec::{Availability, RunSpec};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::{Guarantee, Sessions};
use labrys_checker::verdict::Verdict;
use labrys_checker::{Budget, CheckSpec, Checker, Context};
use labrys_history::History;

use crate::config::{Checks, NO_WORKLOAD, TestConfig};

/// Checks the history of a run against the specification that [`spec_of`] derives from its configuration.
pub fn check_run(config: &TestConfig, history: &History, budget: Budget<'_>) -> anyhow::Result<Verdict> {
    check_run_with(config, &[], history, budget)
}

/// Like [`check_run`], for a configuration whose model is a program. `own` holds the checkers that this program provides.
pub fn check_run_with(
    config: &TestConfig,
    own: &[Arc<dyn Checker>],
    history: &History,
    budget: Budget<'_>,
) -> anyhow::Result<Verdict> {
    Ok(labrys_checker::check_with(
        history,
        &spec_of(config)?,
        own,
        &Context { budget, ..Context::default() },
    )?)
}

/// Returns what a run must satisfy: the model of its workload, and its limits on outages.
pub fn spec_of(config: &TestConfig) -> anyhow::Result<CheckSpec> {
    let milliseconds = |duration: Duration| {
        u64::try_from(duration.as_nanos().div_ceil(1_000_000)).ok().filter(|limit_ms| *limit_ms > 0)
    };
    Ok(CheckSpec {
        availability: Availability {
            max_outage_ms: milliseconds(config.max_outage),
            max_outage_percent: Some(config.max_outage_percent).filter(|percent| *percent < 100),
            max_recovery_ms: milliseconds(config.max_recovery),
            min_success_percent: Some(config.min_success_percent).filter(|percent| *percent > 0),
        },
        run: Some(RunSpec { is_black_box: config.checks == Checks::BlackBox }),
        time_limit_ms: Some(milliseconds(config.check_time_limit).unwrap_or(0)),
        ..spec_of_model(config.checked_by(), &config.consistency)
    })
}

/// Returns the specification for the model of a workload. `consistency` selects the isolation level for transactions, and the guarantee
/// for sessions. The checks of other workloads ignore it: there, it only configures the clients.
#[must_use]
pub fn spec_of_model(model: &str, consistency: &str) -> CheckSpec {
    let (model, level) = match model {
        NO_WORKLOAD => return CheckSpec::default(),
        Sessions::NAME => {
            (ModelId::Register.name(), Some(Guarantee::named(consistency).unwrap_or_default().name()))
        }
        _ => (
            model,
            ModelId::named(model)
                .and_then(ModelId::data_model)
                .map(|_| Level::named(consistency).unwrap_or_default().name()),
        ),
    };
    CheckSpec { consistency: level.map(str::to_owned), ..CheckSpec::of_model(model) }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use labrys_checker::Isolation;
    use labrys_checker::verdict::Validity;
    use labrys_history::{Event, EventKind, Process, Value, read_value};
    use labrys_seed::Seed;
    use labrys_workloads::WORKLOADS;
    use labrys_workloads::clients::in_memory::{Breakage, InMemory};
    use labrys_workloads::testing::Reply;

    use super::*;
    use crate::config::TestOptions;
    use crate::workload::simulated;

    /// Returns the verdict on a run of a workload against an in-memory map with this bug.
    fn verdict(name: &str, breakage: Breakage) -> Verdict {
        let map = InMemory::new(breakage);
        let options = format!("workload = '{name}'\ntime-limit = '2s'\nkey-count = 2");
        simulated::run(&options, move |at, op| Reply {
            latency_ns: 1_000_000,
            outcome: map.perform_at(at.time_ns, op),
        })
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
    fn sessions_are_checked_for_the_guarantee_that_is_requested() {
        let guarantee = |consistency: &str| {
            let text = format!("workload = 'sessions'\n{consistency}");
            let options = TestOptions::parse(&text, Path::new("test.toml")).expect("options");
            options.resolve(Seed(1)).expect("a configuration").consistency
        };
        assert_eq!([guarantee(""), guarantee("consistency = 'pram'")], ["causal", "pram"]);
        // One client misses its own last write. Another reads both values in order.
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
            let spec = spec_of_model("session-guarantees", guarantee);
            assert_eq!(
                labrys_checker::check(&history, &spec, &Context::default()).expect("registers").validity,
                expected,
                "{guarantee}"
            );
        }
    }

    #[test]
    fn transactions_are_checked_at_the_requested_level() {
        for name in ["list-append", "rw-register"] {
            let verdict = verdict(name, Breakage::None);
            assert_eq!(verdict.checks[0].checker, Isolation::NAME);
            assert_eq!(verdict.checks[0].levels.as_ref().expect("levels").requested, "strict-serializable");
        }
    }

    #[test]
    fn transactions_on_registers_are_decided_where_no_anomaly_is_found() {
        // The third transaction sees half of each of the other two.
        let transactions = ["[[:w :x 1] [:w :y 1]]", "[[:w :x 2] [:w :y 2]]", "[[:r :x 1] [:r :y 2]]"];
        let mut events = Vec::new();
        for kind in [EventKind::Invoke, EventKind::Ok] {
            for (process, steps) in (0..).zip(transactions) {
                let (index, steps) = (events.len() as u64, read_value(steps).expect("EDN"));
                events.push(Event::new(index, index, Process::Client(process), kind, "txn", steps));
            }
        }
        let spec = CheckSpec::of_model("rw-register");
        let verdict =
            labrys_checker::check(&History::new(events).expect("a history"), &spec, &Context::default())
                .expect("transactions");
        assert_eq!(verdict.validity, Validity::Invalid);
    }
}
