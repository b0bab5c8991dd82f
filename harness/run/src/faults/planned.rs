//! Derives a run's fault schedule, and the faults that must take effect, from its configuration.

use std::time::Duration;

use labrys_catalog::description::Description;
use labrys_checker::lasting::Promise;
use labrys_checker::observer::{Observation, Planned, RequestedFaults};
use labrys_config::{ConfigError, NO_WORKLOAD, TestConfig, example_of, milliseconds, name_of};
use labrys_faults::plan::{FaultKind, LeftOut, Plan, PlanConfig, plan};
use labrys_faults::types::{Family, Fault, PointAction, Schedule, Scheduled};
use labrys_sort::InsertAll as _;

use super::trial_log::TrialLog;
use crate::swarm::tables::UNIVERSAL_FAMILIES;
use crate::under_test::Cluster;

/// Returns the run's plan: the explicit faults if there are any, otherwise a plan from the seed.
pub fn planned(config: &TestConfig) -> Result<Plan, ConfigError> {
    if !config.faults.0.is_empty() {
        return Ok(Plan { schedule: config.faults.clone().into(), ..Plan::default() });
    }
    if !config.points().is_empty() {
        let faults = config.faults_at_points();
        return Ok(Plan { schedule: Schedule { faults }, ..Plan::default() });
    }
    let mut plan = plan(config.seed, &plan_config(config)?);
    plan.leave_out(&config.unavailable);
    Ok(plan)
}

/// Returns what a run must be prepared for: the faults of its `plan`, and examples of its lasting
/// faults and of those that the user's programs need.
pub(crate) fn possible_faults(config: &TestConfig, plan: &Plan) -> Result<Schedule, ConfigError> {
    let examples = config.needed_kinds()?.into_iter().flat_map(|kind| kind.examples());
    let examples = examples.chain(config.lasting()?.into_iter().map(|it| example_of(it.harm)));
    let mut possible = plan.possible();
    possible.faults.extend(examples.map(|fault| Scheduled::at(0, 0, fault)));
    Ok(possible)
}

/// Returns a warning for each requested fault kind that the plan does not contain.
pub fn unplanned_faults(plan: &Plan) -> Vec<String> {
    // The command line has already reported the unavailable families.
    plan.left_out
        .iter()
        .filter(|(_, why)| *why != LeftOut::Unavailable)
        .map(|(kind, why)| format!("no {kind} will happen in this run: {why}"))
        .collect()
}

/// Removes the fault kinds that do not fit into the plan, so that a randomized configuration lists
/// only what the run contains. Removes nothing if no kind would remain, or if `--require-effect` is
/// set.
pub fn without_unplanned_faults(mut config: TestConfig) -> Result<TestConfig, ConfigError> {
    // Repeat until nothing changes: removing a kind gives the others more faults, which may leave
    // no room for yet another kind.
    loop {
        let missing = plan(config.seed, &plan_config(&config)?).left_out;
        let mut kinds = config.nemesis.clone();
        kinds.retain(|entry| missing.iter().all(|(kind, _)| kind.to_string() != name_of(entry)));
        if kinds.is_empty() || kinds == config.nemesis || !config.require_effect.is_empty() {
            return Ok(config);
        }
        config.nemesis = kinds;
    }
}

/// Returns the observation that says what the run is meant to test. `start` is the time that the
/// cluster took to start.
pub fn announce(
    config: &TestConfig,
    plan: &Plan,
    client_nodes: Vec<String>,
    start: Duration,
) -> Result<Observation, ConfigError> {
    Ok(Observation::Planned(intent(config, (plan, &TrialLog::default()), client_nodes, start)?))
}

/// Like [`announce`], with the `trials` so far, and what other runs of this cluster's system have.
pub(crate) fn announce_for(
    cluster: &Cluster,
    config: &TestConfig,
    plan_and_trials: (&Plan, &TrialLog),
    start: Duration,
    client_period: usize,
) -> Result<Observation, ConfigError> {
    let client_nodes = cluster.client_nodes().into_iter().map(|(name, _)| name).collect();
    let mut planned = intent(config, plan_and_trials, client_nodes, start)?;
    planned.client_period = client_period as u64;
    planned.promise = promise_of(config, &cluster.system.description);
    // Kinds that the user names are required to take effect.
    if planned.are_random && !planned.faults.is_empty() && config.require_effect.is_empty() {
        planned.default_families = default_families(config, &cluster.system.description);
    }
    Ok(Observation::Planned(planned))
}

/// Returns the system's promise to stay available, if this run could show that it is broken.
pub(crate) fn promise_of(config: &TestConfig, description: &Description) -> Option<Promise> {
    if config.workload == NO_WORKLOAD || config.nodes < 3 {
        return None;
    }
    // Somebody else has configured an attached cluster.
    let options = config.capabilities().starts_nodes.then_some(&config.option[..]);
    Some(Promise {
        deadline_ms: milliseconds(config.outage_deadline()),
        except: description.exceptions_to_availability(options)?,
    })
}

fn intent(
    config: &TestConfig,
    (plan, trials): (&Plan, &TrialLog),
    mut client_nodes: Vec<String>,
    start: Duration,
) -> Result<Planned, ConfigError> {
    if config.workload == NO_WORKLOAD {
        client_nodes.clear();
    }
    Ok(Planned {
        failover_ms: milliseconds(config.failover_time),
        start_ms: milliseconds(start),
        client_nodes,
        faults: requested_faults(config, plan, &trials.faults())?,
        are_random: config.faults.0.is_empty() && config.points().is_empty(),
        trials: trials.coverage(),
        ..Planned::default()
    })
}

/// Returns the families that default runs like this one draw their faults from, and the user's own
/// kinds in them.
fn default_families(config: &TestConfig, description: &Description) -> Vec<String> {
    let is_possible = |family: &&Family| {
        let needs_peers =
            matches!(family, Family::Partition | Family::Network | Family::Membership);
        config.capabilities().can_inject(**family) && (config.nodes > 1 || !needs_peers)
    };
    let is_drawn = |family: &&Family| {
        let is_tolerated =
            UNIVERSAL_FAMILIES.contains(family) || description.faults.contains(family);
        is_tolerated && config.capabilities().starts_nodes
    };
    let ours = Family::ALL.iter().filter(is_drawn).filter(is_possible).map(Family::to_string);
    let own = config.own_default_kinds().filter(|_| config.capabilities().starts_nodes);
    ours.chain(own.map(str::to_owned)).collect()
}

/// Returns an entry for each listed fault or each kind of the plan, and one for each family that
/// `--require-effect` names. `of_trials` are the faults that trials have added to the plan.
pub(crate) fn requested_faults(
    config: &TestConfig,
    plan: &Plan,
    of_trials: &[(Scheduled, FaultKind)],
) -> Result<Vec<RequestedFaults>, ConfigError> {
    let all = || {
        let of_trials = of_trials.iter().map(|(fault, kind)| (fault, kind));
        plan.schedule.faults.iter().zip(&plan.kinds).chain(of_trials)
    };
    let is_named = |name: &str| config.require_effect.iter().any(|required| required == name);
    let listed = (1..).zip(&config.faults.0).map(|(id, timed)| RequestedFaults {
        name: format!("fault {id} ({})", timed.fault.kind_name()),
        ids: vec![id],
        is_required: !timed.optional && !is_named("none"),
        left_out: None,
    });
    let mut requested: Vec<RequestedFaults> = listed.collect();
    for (id, point) in (1..).zip(config.points()) {
        requested.push(RequestedFaults {
            name: format!("`{point}`"),
            ids: vec![id],
            ..RequestedFaults::default()
        });
    }
    let kinds = if requested.is_empty() { config.fault_kinds()? } else { Vec::new() };
    for kind in &kinds {
        // In a sequence, only the faults of the kind's own family count. The others prepare for
        // them, as does the stall before a point.
        let of_kind = all().filter(|(fault, of)| {
            let is_stall = matches!(fault.fault, Fault::IoPoint { action: PointAction::Delay, .. });
            *of == kind && Some(fault.fault.family()) == kind.family() && !is_stall
        });
        let ids: Vec<u64> = of_kind.map(|(fault, _)| fault.id).collect();
        let is_required = is_named("all") || is_named(&kind.to_string());
        let missing = plan.left_out.iter().find(|(missing, _)| missing == kind);
        let mut left_out = missing.map(|(_, why)| *why);
        if kind.is_in_trials() && ids.is_empty() && left_out.is_none() {
            // A run has time for only a part of its list of trials.
            if !is_required && !of_trials.is_empty() {
                continue;
            }
            left_out = Some(LeftOut::TooLittleTime);
        }
        requested.push(RequestedFaults {
            name: format!("the fault `{kind}`"),
            ids,
            is_required,
            left_out: left_out.map(|why| why.to_string()),
        });
    }
    for family in config.required_families()? {
        if !kinds.iter().any(|kind| kind.family() == Some(family) && is_named(&kind.to_string())) {
            // Listed faults have no kind, but they do have a family.
            let faults =
                plan.schedule.faults.iter().chain(of_trials.iter().map(|(fault, _)| fault));
            let of_family = faults.filter(|fault| fault.fault.family() == family);
            let ids = of_family.map(|fault| fault.id).collect();
            requested.push(RequestedFaults {
                name: format!("the fault `{family}`"),
                ids,
                is_required: true,
                left_out: None,
            });
        }
    }
    Ok(requested)
}

fn plan_config(config: &TestConfig) -> Result<PlanConfig, ConfigError> {
    let own_interval =
        |(kind, interval): (FaultKind, Duration)| (kind.to_string(), milliseconds(interval));
    // With an interval of zero, all durations scale with the failover time, including fault-free
    // periods.
    let interval_ms = milliseconds(config.nemesis_interval);
    let failover_ms = milliseconds(config.failover_time);
    let defaults = PlanConfig::new(
        config.fault_kinds()?,
        if interval_ms == 0 { failover_ms } else { interval_ms },
        milliseconds(config.time_limit),
        config.nodes,
    );
    Ok(PlanConfig {
        interval_ms,
        failover_ms,
        intervals_ms: config.kind_intervals()?.into_iter().map(own_interval).insert_all(),
        fault_period_ms: if config.fault_free.is_zero() {
            0
        } else {
            milliseconds(config.fault_period())
        },
        fault_free_ms: milliseconds(config.fault_free),
        outage_percent: config.outage_budget,
        groups: config.groups.clone(),
        prepared: config.needed_kinds()?.iter().filter_map(FaultKind::family).collect(),
        ..defaults
    })
}

#[cfg(test)]
mod tests {
    use labrys_config::TestOptions;
    use labrys_seed::Seed;

    use super::*;

    fn config(toml: &str) -> TestConfig {
        let options = TestOptions::parse(toml, std::path::Path::new("test.toml")).expect("options");
        options.resolve(Seed(3)).expect("a configuration")
    }

    #[test]
    fn a_fault_kind_with_its_own_interval_occurs_at_that_interval() {
        let toml =
            "nemesis = [\"kill=1s\", \"pause\"]\ntime-limit = \"2m\"\nnemesis-interval = \"10s\"";
        let schedule = planned(&config(toml)).expect("a plan").schedule;
        let count = |family: Family| {
            schedule.faults.iter().filter(|fault| fault.fault.family() == family).count()
        };
        assert!(count(Family::Kill) > 4 * count(Family::Pause), "{schedule:?}");
        assert!(count(Family::Pause) >= 3, "{schedule:?}");
    }

    #[test]
    fn a_zero_interval_spreads_durations_around_the_failover_time() {
        let toml = "nemesis = [\"kill\"]\ntime-limit = \"10m\"\nnemesis-interval = \"0s\"\n\
                    failover-time = \"200ms\"";
        let config = config(toml);
        assert_eq!(
            (config.fault_free, config.fault_period()),
            (Duration::from_secs(2), Duration::from_secs(12))
        );
        let lengths: Vec<u64> = planned(&config)
            .expect("a plan")
            .schedule
            .faults
            .iter()
            .map(|fault| fault.duration_ms)
            .collect();
        assert!(lengths.iter().all(|ms| (20..=2_000).contains(ms)), "{lengths:?}");
        assert!(
            lengths.iter().any(|ms| *ms < 40) && lengths.iter().any(|ms| *ms > 1_500),
            "{lengths:?}"
        );
    }

    #[test]
    fn fault_free_periods_have_the_given_length_and_are_six_intervals_apart() {
        let toml = "nemesis = [\"kill\"]\ntime-limit = \"4m\"\nnemesis-interval = \"1s\"\n\
                    fault-free = \"10s\"";
        let faults = planned(&config(toml)).expect("a plan").schedule.faults;
        // The first period starts after six and a half intervals.
        let is_free = |ms: u64| (ms + 16_000 - 500) % 16_000 >= 6_000;
        assert!(faults.len() > 20, "{faults:?}");
        for fault in &faults {
            assert!(!is_free(fault.at_ms));
            assert!(!is_free(fault.at_ms + fault.duration_ms - 1));
        }
        let none = planned(&config(
            "nemesis = [\"kill\"]\ntime-limit = \"2m\"\nnemesis-interval = \"1s\"\n\
             fault-free = \"0s\"",
        ));
        let gaps = none.expect("a plan").schedule.faults;
        let longest =
            gaps.windows(2).map(|pair| pair[1].at_ms - pair[0].at_ms - pair[0].duration_ms).max();
        assert!(longest < Some(2_000), "{gaps:?}");
    }

    #[test]
    fn a_listed_fault_counts_for_its_required_family() {
        let config = config(
            "require-effect = ['kill']\n\
             faults = [{ at-ms = 100, duration-ms = 100, kind = 'kill', target = 'one' }]",
        );
        let requested = requested_faults(&config, &planned(&config).unwrap(), &[]).unwrap();
        let ids: Vec<&[u64]> = requested.iter().map(|faults| &faults.ids[..]).collect();
        assert_eq!(ids, [[1], [1]]);
    }

    #[test]
    fn requested_fault_kinds_can_be_required() {
        let required = |toml: &str| -> Vec<String> {
            let config = config(toml);
            let requested = requested_faults(&config, &planned(&config).expect("a plan"), &[])
                .expect("known kinds");
            assert!(requested.iter().all(|faults| !faults.ids.is_empty()), "{requested:?}");
            requested
                .into_iter()
                .filter(|faults| faults.is_required)
                .map(|faults| faults.name)
                .collect()
        };
        let kinds = "nemesis = ['kill:leader', 'pause']\nrequire-effect = ";
        assert_eq!(
            required(&format!("{kinds}['all']")),
            ["the fault `kill:leader`", "the fault `pause`"]
        );
        assert_eq!(required(&format!("{kinds}['kill']")), ["the fault `kill`"]);
        assert_eq!(required(&format!("{kinds}[]")), [""; 0]);
        let kill = "at-ms = 1, duration-ms = 1, kind = 'kill', target = 'all'";
        let list = format!("faults = [{{ {kill}, optional = true }}, {{ {kill} }}]");
        assert_eq!(required(&list), ["fault 2 (kill)"]);
        assert_eq!(required(&format!("{list}\nrequire-effect = ['none']")), [""; 0]);
    }
}
