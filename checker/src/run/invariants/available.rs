//! [`Available`]: checks a system's promise to stay available, and the user's limits on outages,
//! recovery time and success rate. [`crate::availability`] says what an outage is.
//!
//! The limits are options, because an acceptable outage depends on the faults, the system's
//! timeouts and the machine. They apply whatever the faults are. A run that exceeds one is
//! *invalid*.
//!
//! O(n log n) for n operations.

use std::collections::BTreeMap;
use std::time::Duration;

use labrys_history::{EventKind, History, is_answer};

use crate::run::availability::{Judgement, Outage, Service, recovery_wait_start_ns};
use crate::support::spans::{merged, span};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::earlier::{Earlier, Outcomes};
use crate::types::lasting::Promise;
use crate::types::observer::{self, Observation, applied_faults};
use crate::types::verdict::{Anomaly, CheckVerdict, Evidence, UnknownKind, Validity};

/// Minimum length of an outage that counts towards [`Available::max_percent`]. Shorter gaps are
/// normal.
pub const COUNTED_OUTAGE: Duration = Duration::from_millis(500);

/// The checker `available`.
#[derive(Clone, Debug, Default)]
pub struct Available {
    /// What the system promises.
    pub promise: Option<Promise>,
    /// Maximum length of an outage.
    pub longest: Option<Duration>,
    /// Maximum share of the run spent in outages of at least [`COUNTED_OUTAGE`].
    pub max_percent: Option<f64>,
    /// Maximum time from the end of the last active fault to the next success.
    pub recovery: Option<Duration>,
    /// Minimum share of operations that succeed.
    pub min_success_percent: Option<f64>,
    /// The functions that the model declares to have a condition. An available system can reject
    /// them, so their failures are not counted. Neither is any failure with an error such as
    /// `precondition-failed`.
    pub conditional: Vec<&'static str>,
}

fn duration(outage: &Outage) -> Duration {
    Duration::from_nanos(outage.duration_ns())
}

/// Returns the time at which the length of an outage reaches `limit`.
fn exceeds_ns(outage: &Outage, limit: Duration) -> u64 {
    outage.from_ns.saturating_add(u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX))
}

/// The measurements that are compared with the limits.
struct Metrics {
    longest: Outage,
    /// Whether some operation has succeeded during that one, such as a read.
    is_partial: bool,
    /// Number of outages of at least [`COUNTED_OUTAGE`].
    outages: usize,
    outage_percent: f64,
    /// The longest time from the end of a fault to the next success.
    recovery: Outage,
    success_percent: f64,
}

impl Metrics {
    /// The longest outage and the longest recovery count only up to `end_ns`.
    fn until(history: &History, service: &Service, end_ns: u64, success_percent: f64) -> Metrics {
        let durations = service.outages.iter().map(duration);
        let counted: Vec<Duration> = durations.filter(|it| *it >= COUNTED_OUTAGE).collect();
        let share =
            counted.iter().sum::<Duration>().as_nanos() as f64 / service.measured_ns.max(1) as f64;
        let longest = |outages: &[Outage]| {
            outages.iter().map(|outage| outage.within(0, end_ns)).max_by_key(duration)
        };
        let worst = longest(&service.outages).unwrap_or_default();
        let is_within = |time_ns: u64| worst.from_ns < time_ns && time_ns < worst.to_ns;
        Metrics {
            longest: worst,
            is_partial: history.each_operation().any(|it| it.is_ok() && is_within(span(&it).1)),
            outages: counted.len(),
            outage_percent: 100.0 * share,
            recovery: longest(&recoveries(history, service.outages.clone())).unwrap_or_default(),
            success_percent,
        }
    }
}

impl Available {
    /// The name of its check.
    pub const NAME: &str = "available";

    /// Returns whether any limit is set.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.longest.or(self.recovery).is_some()
            || self.max_percent.or(self.min_success_percent).is_some()
    }

    /// Returns a message and a timestamp for each exceeded limit.
    fn violations(&self, metrics: &Metrics) -> Vec<(String, u64)> {
        let Metrics { longest, is_partial, outages, outage_percent, recovery, success_percent } =
            metrics;
        let seconds =
            |outage: &Outage| (duration(outage).as_secs_f64(), outage.from_ns as f64 / 1e9);
        let mut violations = Vec::new();
        if let Some(limit) = self.longest.filter(|limit| duration(longest) > *limit) {
            let (duration, from) = seconds(longest);
            let what = if *is_partial { "write" } else { "operation" };
            let limit_s = limit.as_secs_f64();
            let message = format!(
                "no {what} succeeded for {duration:.1} s, from {from:.1} s on; the limit is \
                 {limit_s:.1} s (--max-outage)"
            );
            violations.push((message, exceeds_ns(longest, limit)));
        }
        if let Some(limit) = self.max_percent.filter(|limit| outage_percent > limit) {
            let outages_of = if *outages == 1 { "outage of" } else { "outages of" };
            let message = format!(
                "{outages} {outages_of} 500 ms or more took {outage_percent:.0} % of the time; \
                 the limit is {limit} % (--max-outage-percent)"
            );
            violations.push((message, longest.from_ns));
        }
        if let Some(limit) = self.recovery.filter(|limit| duration(recovery) > *limit) {
            let (duration, from) = seconds(recovery);
            let limit_s = limit.as_secs_f64();
            let message = format!(
                "the system did not recover for {duration:.1} s after the end of a fault, from \
                 {from:.1} s on; the limit is {limit_s:.1} s (--max-recovery)"
            );
            violations.push((message, exceeds_ns(recovery, limit)));
        }
        if let Some(limit) = self.min_success_percent.filter(|limit| success_percent < limit) {
            let message = format!(
                "{success_percent:.1} % of the operations succeeded; the limit is {limit} % \
                 (--min-success-percent)"
            );
            violations.push((message, longest.from_ns));
        }
        violations
    }
}

impl Checker for Available {
    fn name(&self) -> &str {
        Available::NAME
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let service = Service::of(history, &history.operations(), context.earlier);
        let successes = success_percent(&outcomes(history, context.earlier), &self.conditional);
        let metrics = Metrics::until(history, &service, u64::MAX, successes);
        let mut violations = self.violations(&metrics);
        let mut excuse = None;
        let cut_short =
            || is_cut_short(history).then(|| (u64::MAX, "the run did not finish".to_owned()));
        if let Some((lost_ns, what)) = observer::first_host_lost(history, false).or_else(cut_short)
        {
            excuse = violations.first().map(|(message, _)| format!("{message}. But {what}"));
            // A share of the whole run says nothing about the time before.
            let durations =
                Available { max_percent: None, min_success_percent: None, ..self.clone() };
            violations =
                durations.violations(&Metrics::until(history, &service, lost_ns, successes));
        }
        let tenths = |number: f64| (number * 10.0).round() / 10.0;
        let milliseconds = |outage: Outage| duration(&outage).as_millis() as u64;
        let numbers = vec![
            ("outages", metrics.outages.into()),
            ("longest_outage_ms", milliseconds(metrics.longest).into()),
            ("outage_percent", tenths(metrics.outage_percent).into()),
            ("longest_recovery_ms", milliseconds(metrics.recovery).into()),
            ("success_percent", tenths(metrics.success_percent).into()),
        ];
        let mut evidence: Vec<Evidence> = violations
            .into_iter()
            .map(|(message, at_ns)| {
                Evidence::broken(Anomaly::Unavailable, message, event_at(history, at_ns))
            })
            .collect();
        if let Some(promise) = &self.promise {
            let Judgement { violations, doubt } = service.judge(promise, history);
            evidence.extend(violations);
            excuse = excuse.or(doubt);
        }
        let (validity, reason) = match (evidence.first().and_then(Evidence::statement), excuse) {
            (Some((message, _)), _) => (Validity::Invalid, message.to_owned()),
            (None, Some(excuse)) => (Validity::Unknown(UnknownKind::Suspect), excuse),
            (None, None) => (Validity::Valid, String::new()),
        };
        Ok(CheckVerdict { evidence, ..CheckVerdict::new(self.name(), validity, reason, numbers) })
    }
}

fn is_cut_short(history: &History) -> bool {
    let has = |is_wanted: fn(&Observation) -> bool| {
        observer::observations(history).any(|(_, seen)| is_wanted(&seen))
    };
    has(|seen| matches!(seen, Observation::StoppedEarly { .. }))
        || has(|seen| matches!(seen, Observation::RunStarted { .. }))
            && !has(|seen| *seen == Observation::RunEnded)
}

/// Returns the index of the first event at or after `at_ns`, if any, as evidence.
fn event_at(history: &History, at_ns: u64) -> Vec<u64> {
    let events = history.events();
    let position = events.times_ns().partition_point(|time_ns| *time_ns < at_ns);
    events.iter().nth(position).map(|event| event.index).into_iter().collect()
}

/// Returns the recovery intervals. Each starts when a fault ends and leaves no other fault active,
/// and ends at the next success or the next fault. If no operation is pending when the fault ends,
/// the interval starts at the next invocation. If no operation succeeds afterwards, the interval
/// lasts until the harness observes recovery.
fn recoveries(history: &History, mut outages: Vec<Outage>) -> Vec<Outage> {
    if let (Some(last), Some((recovery, _))) =
        (outages.last().copied(), observer::recovery(history))
    {
        // Without a final success, the outage continued while the harness waited.
        if !last.is_over {
            outages.pop();
        }
        let from_ns = if last.is_over { last.to_ns } else { last.from_ns };
        outages.push(Outage { from_ns, to_ns: last.to_ns.max(recovery.time_ns), is_over: true });
    }
    let faults = applied_faults(history);
    let active = faults.iter().map(|fault| (fault.applied_ns, fault.undone_ns.unwrap_or(u64::MAX)));
    let active = merged(active.collect());
    let next_ns = active.iter().skip(1).map(|(from_ns, _)| *from_ns).chain([u64::MAX]);
    let recovery = |((_, from_ns), next_ns): (&(u64, u64), u64)| {
        let position = outages.partition_point(|outage| outage.to_ns <= *from_ns);
        let outage = outages.get(position).filter(|outage| outage.from_ns < next_ns)?;
        Some(outage.within(*from_ns, next_ns))
    };
    active.iter().zip(next_ns).filter_map(recovery).collect()
}

/// Counts the operations that were invoked before the wait for recovery, by function.
pub(crate) fn outcomes(history: &History, earlier: Option<&Earlier>) -> BTreeMap<String, Outcomes> {
    let recovery_wait_start_ns = recovery_wait_start_ns(history).unwrap_or(u64::MAX);
    let earlier = earlier.into_iter().flat_map(|earlier| &earlier.outcomes);
    let mut all: BTreeMap<&str, Outcomes> = earlier.map(|(f, counts)| (&**f, *counts)).collect();
    let operations = history.each_operation();
    for operation in operations.filter(|it| it.invoke_time_ns() < recovery_wait_start_ns) {
        let counts = all.entry(operation.f()).or_default();
        match operation.outcome() {
            EventKind::Ok => counts.succeeded += 1,
            EventKind::Fail if is_answer(EventKind::Fail, operation.error()) => {}
            EventKind::Fail => counts.failed += 1,
            EventKind::Info | EventKind::Invoke => counts.unknown += 1,
        }
    }
    all.into_iter().map(|(f, counts)| (f.to_owned(), counts)).collect()
}

/// Returns the share of successes, without the failures of the `conditional` functions.
fn success_percent(outcomes: &BTreeMap<String, Outcomes>, conditional: &[&str]) -> f64 {
    let (mut successes, mut attempts) = (0, 0);
    for (f, Outcomes { succeeded, failed, unknown }) in outcomes {
        successes += succeeded;
        attempts += succeeded + unknown + if conditional.contains(&&**f) { 0 } else { *failed };
    }
    if attempts == 0 { 100.0 } else { 100.0 * successes as f64 / attempts as f64 }
}

#[cfg(test)]
mod tests {
    use labrys_history::Event;
    use labrys_history::{Process, Value};
    use labrys_synthetic::in_order;

    use super::*;
    use crate::types::verdict::Validity::{Invalid, Valid};

    /// Builds a history from `(invoked_ms, completed_ms, succeeded)` triples and an optional
    /// recovery event.
    fn history(operations: &[(u64, u64, bool)], recovery_ms: Option<u64>) -> History {
        let mut events: Vec<Event> = Vec::new();
        for (process, &(invoked, completed, succeeded)) in (0..).zip(operations) {
            let end = if succeeded { EventKind::Ok } else { EventKind::Info };
            for (ms, kind) in [(invoked, EventKind::Invoke), (completed, end)] {
                let client = Process::Client(process);
                events.push(Event::new(0, ms * 1_000_000, client, kind, "read", Value::Int(1)));
            }
        }
        let recovery =
            Value::fields([("recovered", Value::Bool(true)), ("after_ms", Value::Int(1))]);
        events.extend(recovery_ms.map(|ms| {
            Event::new(
                0,
                ms * 1_000_000,
                Process::observer(),
                EventKind::Info,
                "recovery",
                recovery,
            )
        }));
        in_order(events)
    }

    /// Adds faults, given as `(applied_ms, undone_ms)`.
    fn with_faults(history: History, faults: &[(u64, u64)]) -> History {
        let mut events = history.events().to_vec();
        for (fault, (from_ms, to_ms)) in (0..).zip(faults) {
            for (ms, action) in [(from_ms, "apply"), (to_ms, "undo")] {
                let value =
                    Value::fields([("fault", Value::Int(fault)), ("action", Value::from(action))]);
                events.push(Event::new(
                    0,
                    ms * 1_000_000,
                    Process::nemesis(),
                    EventKind::Info,
                    "kill",
                    value,
                ));
            }
        }
        in_order(events)
    }

    fn checked(limits: Available, history: &History) -> CheckVerdict {
        limits.check(history, &Context::default()).expect("a verdict")
    }

    fn outages(history: &History) -> Vec<Outage> {
        Service::of(history, &history.operations(), None).outages
    }

    fn outages_ms(operations: &[(u64, u64, bool)], recovery_ms: Option<u64>) -> Vec<(u64, u64)> {
        let found = outages(&history(operations, recovery_ms));
        found.iter().map(|outage| (outage.from_ns / 1_000_000, outage.to_ns / 1_000_000)).collect()
    }

    #[test]
    fn an_outage_starts_when_an_operation_is_pending_and_ends_with_a_success() {
        // Nothing is pending from 10 to 500 ms. The second operation times out and the third
        // succeeds.
        let operations =
            [(0, 10, true), (500, 1500, false), (1500, 1600, true), (1700, 1800, true)];
        assert_eq!(outages_ms(&operations, None), [(0, 10), (500, 1600), (1700, 1800)]);
        // With an operation pending, the outage starts at the last success.
        let operations = [(0, 10, true), (5, 1500, false), (1500, 1600, true), (1700, 1800, true)];
        assert_eq!(outages_ms(&operations, None), [(0, 10), (10, 1600), (1700, 1800)]);
    }

    #[test]
    fn operations_during_the_wait_for_recovery_do_not_count() {
        let operations = [(0, 10, true), (20, 30, true), (5000, 9000, false), (9100, 9200, true)];
        assert_eq!(outages_ms(&operations, Some(4000)), [(0, 10), (20, 30)]);
        assert_eq!(outages_ms(&operations, None), [(0, 10), (20, 30), (5000, 9200)]);
    }

    #[test]
    fn a_system_that_stops_responding_is_unavailable_even_without_new_operations() {
        let operations = [(0, 10, true), (20, 20_000, false), (30, 15_000, false)];
        assert_eq!(outages_ms(&operations, None), [(0, 10), (20, 20_000)]);
        // The measurement ends when the wait for recovery starts.
        assert_eq!(outages_ms(&operations, Some(8_001)), [(0, 10), (20, 8_000)]);
    }

    #[test]
    fn outages_are_compared_with_the_limits_only_if_there_are_any() {
        let operations = [
            (0, 10, true),
            (20, 1020, false),
            (1020, 2020, false),
            (2020, 2100, true),
            (4150, 4160, true),
        ];
        let history = history(&operations, None);
        let within = |longest_ms: u64, percent| Available {
            longest: Some(Duration::from_millis(longest_ms)),
            max_percent: Some(percent),
            ..Available::default()
        };
        let verdict = checked(within(2_080, 50.0), &history);
        assert_eq!((verdict.validity, verdict.reason.as_str()), (Valid, ""));
        assert_eq!(verdict.statistics["longest_outage_ms"], 2_080_u64);
        assert_eq!(verdict.statistics["outage_percent"], 50.0);
        let verdict = checked(within(2_079, 50.0), &history);
        assert_eq!(verdict.validity, Invalid);
        assert!(verdict.reason.contains("no operation succeeded for 2.1 s"), "{}", verdict.reason);
        let verdict = checked(within(2_080, 49.0), &history);
        assert!(
            verdict.validity == Invalid && verdict.reason.contains("50 % of the time"),
            "{}",
            verdict.reason
        );
        assert!(!Available::default().is_limited());
        assert_eq!(checked(Available::default(), &history).validity, Valid);
    }

    #[test]
    fn a_history_without_operations_has_no_outage() {
        let limits = Available {
            longest: Some(Duration::from_millis(1)),
            max_percent: Some(0.0),
            recovery: Some(Duration::from_millis(1)),
            min_success_percent: Some(100.0),
            ..Available::default()
        };
        assert_eq!(checked(limits, &history(&[], None)).validity, Valid);
    }

    #[test]
    fn a_recovery_lasts_from_the_end_of_the_last_active_fault_to_the_next_success() {
        let operations = [(0, 10, true), (10, 3000, false), (3000, 3100, true), (3100, 3200, true)];
        let recoveries_ms = |recovery_ms, faults: &[(u64, u64)]| -> Vec<(u64, u64)> {
            let history = with_faults(history(&operations, recovery_ms), faults);
            let found = recoveries(&history, outages(&history));
            found.iter().map(|span| (span.from_ns / 1_000_000, span.to_ns / 1_000_000)).collect()
        };
        assert_eq!(recoveries_ms(None, &[(20, 1000), (900, 1500)]), [(1500, 3100)]);
        // The next fault begins before the system has recovered.
        assert_eq!(recoveries_ms(None, &[(20, 1500), (2000, 2500)]), [(1500, 2000), (2500, 3100)]);
        // The last fault is undone after the clients have finished.
        assert_eq!(recoveries_ms(Some(9000), &[(20, 5000)]), [(5000, 9000)]);
        // The last fault is undone before the last success, so the wait for the whole cluster does
        // not count.
        assert_eq!(recoveries_ms(Some(9000), &[(20, 3150)]), [(3150, 3200)]);
        let history = with_faults(history(&operations, None), &[(20, 1500)]);
        let within = |limit_ms| Available {
            recovery: Some(Duration::from_millis(limit_ms)),
            ..Available::default()
        };
        assert_eq!(checked(within(1600), &history).validity, Valid);
        let verdict = checked(within(1599), &history);
        assert_eq!(verdict.validity, Invalid);
        assert!(verdict.reason.contains("did not recover for 1.6 s"), "{}", verdict.reason);
        assert!(verdict.reason.contains("from 1.5 s on"), "{}", verdict.reason);
    }

    #[test]
    fn a_recovery_starts_at_the_next_invocation_if_nothing_was_pending() {
        let operations = [(0, 10, true), (100, 3000, true), (3000, 3100, false)];
        let recoveries_of = |recovery_ms, fault| {
            let history = with_faults(history(&operations, recovery_ms), &[fault]);
            recoveries(&history, outages(&history))
        };
        let span = |from_ms: u64, to_ms: u64| Outage {
            from_ns: from_ms * 1_000_000,
            to_ns: to_ms * 1_000_000,
            is_over: true,
        };
        assert_eq!(recoveries_of(None, (20, 50)), [span(100, 3000)]);
        // The last operation did not succeed, so the outage lasts until the harness observes
        // recovery.
        assert_eq!(recoveries_of(Some(9000), (20, 3050)), [span(3050, 9000)]);
    }

    #[test]
    fn the_success_rate_excludes_failed_conditions() {
        let operations = [(0, 10, true), (20, 30, false), (40, 50, true), (60, 70, true)];
        let mut events = history(&operations, None).events().to_vec();
        for kind in [EventKind::Invoke, EventKind::Fail] {
            events.push(Event::new(0, 80_000_000, Process::Client(9), kind, "cas", Value::Nil));
        }
        let event = |kind| Event::new(0, 90_000_000, Process::Client(9), kind, "swap", Value::Nil);
        let rejected = event(EventKind::Fail).with_error(Some("precondition-failed".into()));
        events.extend([event(EventKind::Invoke), rejected]);
        let history = in_order(events);
        let at_least = |percent| Available {
            min_success_percent: Some(percent),
            conditional: vec!["cas"],
            ..Available::default()
        };
        assert_eq!(checked(at_least(75.0), &history).validity, Valid);
        let verdict = checked(at_least(76.0), &history);
        assert_eq!(verdict.validity, Invalid);
        assert!(
            verdict.reason.starts_with("75.0 % of the operations succeeded"),
            "{}",
            verdict.reason
        );
    }
}
