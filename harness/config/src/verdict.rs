//! Derives from a run's configuration what its history must satisfy, and checks the history. Used
//! for real nodes and for the simulator.

use std::sync::Arc;
use std::time::{Duration, Instant};

use labrys_checker::spec::{Availability, RunSpec};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::{Guarantee, Sessions};
use labrys_checker::verdict::Verdict;
use labrys_checker::{Budget, CheckSpec, Checker, Context, ModelId};
use labrys_history::History;
use labrys_import::memory::memory_budget_bytes;

use crate::{Checks, NO_WORKLOAD, TestConfig};

/// Checks the history of a run against the specification that [`spec_of`] derives from its
/// configuration.
pub fn check_run(
    config: &TestConfig,
    history: &History,
    budget: Budget<'_>,
) -> anyhow::Result<Verdict> {
    check_run_with(config, &[], history, budget)
}

/// Like [`check_run`], for a configuration whose model is a program. `own` holds the checkers that
/// this program provides.
pub fn check_run_with(
    config: &TestConfig,
    own: &[Arc<dyn Checker>],
    history: &History,
    budget: Budget<'_>,
) -> anyhow::Result<Verdict> {
    Ok(labrys_import::check_with(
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

/// Returns the specification for the model of a workload. `consistency` selects the isolation level
/// for transactions, and the guarantee for sessions. The checks of other workloads ignore it:
/// there, it only configures the clients.
#[must_use]
pub fn spec_of_model(model: &str, consistency: &str) -> CheckSpec {
    let (model, level) = match model {
        NO_WORKLOAD => return CheckSpec::default(),
        Sessions::NAME => (
            ModelId::Register.name(),
            Some(Guarantee::named(consistency).unwrap_or_default().name()),
        ),
        _ if ModelId::named(model).and_then(ModelId::data_model).is_some() => {
            (model, Some(Level::named(consistency).unwrap_or_default().name()))
        }
        _ => (model, None),
    };
    CheckSpec { consistency: level.map(str::to_owned), ..CheckSpec::of_model(model) }
}

/// Like [`check_run_with`], within the time limit of the run and the memory of this machine.
pub fn check_within_limits(
    config: &TestConfig,
    own_checkers: &[Arc<dyn Checker>],
    history: &History,
) -> anyhow::Result<Verdict> {
    within_limits(config, |budget| check_run_with(config, own_checkers, history, budget))
}

/// Calls `check` with the time limit of the run and the memory of this machine.
pub fn within_limits<T>(config: &TestConfig, check: impl FnOnce(Budget<'_>) -> T) -> T {
    let started = Instant::now();
    let clock = || started.elapsed();
    let budget = Budget::unlimited()
        .with_time_limit(&clock, config.check_time_limit)
        .with_memory_limit_bytes(memory_budget_bytes());
    check(budget)
}
