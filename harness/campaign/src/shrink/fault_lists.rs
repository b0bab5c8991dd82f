//! Turns the faults of a plan or of a recorded run into a list, which can be shrunk.

use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_faults::plan::TimedFault;
use labrys_faults::types::{Fault, InjectedFault, Scheduled, Target, read_schedule};
use labrys_host::NodeCommandName;
use labrys_sort::SharedSort as _;

use super::with_faults;

pub(super) fn schedule(directory: &RunDirectory) -> anyhow::Result<Vec<InjectedFault>> {
    // A run without faults has no such file.
    let path = directory.schedule();
    Ok(if path.exists() { read_schedule(&path)? } else { Vec::new() })
}

/// Returns the plan of `config` as an explicit list. A plan may name a standard command that the
/// system lacks, but a list may not, so such a command is replaced by one that the system has.
pub(super) fn planned(config: &TestConfig) -> anyhow::Result<Vec<TimedFault>> {
    let defined = labrys_run::runner::configure(&config.to_options(), config.seed)?
        .1
        .standard_commands(config);
    let runnable = |mut planned: Scheduled| {
        if let Fault::Application { command, .. } = &mut planned.fault
            && NodeCommandName::STANDARD.contains(command)
            && !defined.contains(command)
        {
            command.clone_from(defined.first()?);
        }
        Some(TimedFault::from(planned))
    };
    Ok(labrys_run::faults::planned(config)?
        .schedule
        .faults
        .into_iter()
        .filter_map(runnable)
        .collect())
}

/// Returns `config` with the [`listed`] faults of `schedule`.
pub(super) fn explicit(config: &TestConfig, schedule: Vec<InjectedFault>) -> TestConfig {
    with_faults(config, listed(&schedule).into_iter().map(|(_, timed)| timed).collect())
}

/// Returns the planned faults of `schedule`, each with its entry for a list, which has the times at
/// which it was due. Random targets become the nodes that were hit. Targets such as `leader` stay,
/// because another node may lead in the next run.
pub(super) fn listed(schedule: &[InjectedFault]) -> Vec<(&InjectedFault, TimedFault)> {
    let plan = schedule.iter().filter_map(|fault| Some((fault, fault.planned.as_ref()?)));
    let mut plan: Vec<(&InjectedFault, &Scheduled)> = plan.collect();
    plan.shared_sort_by_key(|(_, planned)| planned.id);
    let entry = |fault: &InjectedFault, planned: &Scheduled| {
        let mut timed = TimedFault::from(planned.clone());
        // A fault may begin later than planned, and a trial ends as soon as its point has come.
        if let (Some((at_ms, end_ms)), None) = (fault.due_ms, &planned.trigger) {
            timed.at_ms = at_ms;
            // The duration of a user's fault counts from when it has been applied.
            if !matches!(timed.fault, Fault::Own { .. }) {
                timed.duration_ms = end_ms.saturating_sub(at_ms);
            }
        }
        // Outside its sequence, it would wait for its point for the rest of the run.
        if fault.resolved.point().is_some() && !fault.took_effect {
            timed.sequence = planned.sequence_at_ms;
        }
        if !planned.is_relative_to_leader() {
            timed.fault = fault.resolved.clone().into();
            return timed;
        }
        // Keep the command that ran and the point that was armed. The plan may have left them open,
        // or have a command that the system lacks.
        match (&mut timed.fault, &fault.resolved) {
            (Fault::Application { command, .. }, Fault::Application { command: ran, .. }) => {
                command.clone_from(ran);
            }
            (Fault::IoPoint { point, .. }, Fault::IoPoint { point: armed, .. }) => {
                point.clone_from(armed);
            }
            _ => {}
        }
        let shares_leader = |(_, other): &(&InjectedFault, &Scheduled)| {
            other.id != planned.id
                && other.sequence_at_ms == planned.sequence_at_ms
                && other.is_relative_to_leader()
        };
        // A handover prefers another leader than the last, which a fault outside a sequence does
        // not.
        let may_be_handover = matches!(planned.fault, Fault::Partition(_) | Fault::Network { .. });
        if may_be_handover
            || plan.iter().any(shares_leader)
            || planned.fault.target().is_some_and(has_numbers)
        {
            timed.sequence = planned.sequence_at_ms;
        }
        timed
    };
    plan.iter().map(|(fault, planned)| (*fault, entry(fault, planned))).collect()
}

fn has_numbers(target: &Target) -> bool {
    target.largest_number() > 0
}

/// Returns `config` with faults that no longer depend on its seed: those that it lists, or else
/// those of `run`.
pub(crate) fn with_faults_of(
    config: &TestConfig,
    run: &RunDirectory,
) -> anyhow::Result<TestConfig> {
    Ok(if config.faults.0.is_empty() { explicit(config, schedule(run)?) } else { config.clone() })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use labrys_config::TestOptions;
    use labrys_seed::Seed;

    use super::*;

    #[test]
    fn a_plan_becomes_a_list_with_only_the_commands_that_the_system_has() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("system.toml");
        let description = "summary = 'a'\nstart = ['db']\nport = 1\nclient = ['db-client']\n\
            commands.by-name.defrag = ['db-ctl']";
        fs::write(&file, description).expect("written");
        let toml = format!(
            "system = '{}'\nnemesis = ['application=1s']\ntime-limit = '1m'",
            file.display()
        );
        let options = TestOptions::parse(&toml, Path::new("test.toml")).expect("options");
        let (config, system) =
            labrys_run::runner::configure(&options, Seed(1)).expect("a configuration");
        let faults = planned(&config).expect("a list");
        assert_eq!(
            faults.len(),
            labrys_run::faults::planned(&config).expect("a plan").schedule.faults.len()
        );
        assert!(faults.len() > 10, "{faults:?}");
        system
            .check(&with_faults(&config, faults))
            .expect("the system has every command in the list");
    }
}
