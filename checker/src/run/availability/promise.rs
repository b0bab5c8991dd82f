//! Judges a system's [`Promise`] to stay available.
//!
//! An outage breaks it if it reaches the deadline within one period in which all faults are ones
//! that the promise covers, and leave a majority of each group healthy and connected. The deadline
//! includes the time to recover, and starts anew whenever a fault begins or ends.

use labrys_history::History;

use super::health::Period;
use super::{MILLISECOND_NS, Outage, Service};
use crate::support::spans::merged;
use crate::types::lasting::{Harm, LastingFault, Promise, Victim};
use crate::types::observer::{Observation, first_host_lost, observations};
use crate::types::verdict::{Anomaly, Evidence};

/// So many writes must have begun in the second half of the deadline. One that began early may only
/// have been lost, and a single one may have met a broken connection.
const LATE_ATTEMPTS: usize = 2;

/// An outage is excused if the machine was overloaded for this share of it, in percent.
const OVERLOADED_PERCENT: u64 = 25;

/// What has become of a promise.
#[derive(Default)]
pub(crate) struct Judgement {
    pub violations: Vec<Evidence>,
    /// Describes the first outage that would break it, if the machines had been in order.
    pub doubt: Option<String>,
}

impl Service {
    pub fn judge(&self, promise: &Promise, history: &History) -> Judgement {
        let deadline_ns = promise.deadline_ms.saturating_mul(MILLISECOND_NS);
        let mut judgement = Judgement::default();
        for period in &self.health.periods {
            let outages = self.outages_during(period.from_ns, period.until_ns).iter();
            let mut outages = outages.map(|it| it.within(period.from_ns, period.until_ns));
            if let Some(outage) = outages.find(|outage| outage.duration_ns() >= deadline_ns)
                && let Some(kind) = self.covered_fault(period, promise)
                && let Some(events) = self.proof(outage, deadline_ns)
            {
                let message = self.describe(period, kind, outage, deadline_ns);
                if let Some(excuse) = excuse(history, outage) {
                    judgement.doubt.get_or_insert(format!("{message}. But {excuse}"));
                } else {
                    let name = Some(kind.to_string().replace(':', "-"));
                    let evidence = Evidence::named(Anomaly::Unavailable, name, message, events);
                    judgement.violations.push(evidence);
                }
            }
        }
        judgement
    }

    /// Returns the kind of a period's last fault, if the promise holds in that period.
    fn covered_fault(&self, period: &Period, promise: &Promise) -> Option<LastingFault> {
        let unreliable = &period.broken | &self.health.damaged(period.from_ns);
        if !self.health.has_majority_without(&unreliable, &period.absent) {
            return None;
        }
        let mut last = None;
        for position in &period.faults {
            let kind = self.health.lasting_kind(&self.health.faults[*position]);
            last = Some(kind.filter(|kind| promise.covers(*kind))?);
        }
        last
    }

    /// Returns the first write that the outage has held up and the last one within the deadline, if
    /// the writes prove that the system was out.
    fn proof(&self, outage: Outage, deadline_ns: u64) -> Option<Vec<u64>> {
        let late = self.attempts_during(outage.from_ns + deadline_ns / 2, outage.to_ns);
        let earlier = self.attempts_during(0, outage.from_ns);
        // Writes that never work are not the fault's doing.
        if late.len() < LATE_ATTEMPTS || !earlier.iter().any(|attempt| attempt.is_served) {
            return None;
        }
        // A user's workload may have errors that are ordinary answers, such as "sold out".
        let works_again = self.last_served_ns >= Some(outage.to_ns);
        if !works_again && late.iter().all(|attempt| attempt.is_refused) {
            return None;
        }
        let within = self.attempts_during(outage.from_ns, outage.from_ns + deadline_ns);
        let mut unserved = within.iter().filter(|attempt| !attempt.is_served);
        let last = unserved.next_back().or(within.last())?;
        Some(vec![within.first()?.index, last.index])
    }

    fn describe(
        &self,
        period: &Period,
        kind: LastingFault,
        outage: Outage,
        deadline_ns: u64,
    ) -> String {
        let [duration_s, from_s, deadline_s] =
            [outage.duration_ns(), outage.from_ns, deadline_ns].map(|ns| ns as f64 / 1e9);
        let broken: Vec<&str> = period.broken.iter().map(String::as_str).collect();
        let cause = match (&broken[..], period.faults.len(), kind.victim) {
            ([node], 1, Some(Victim::Leader)) if kind.harm != Harm::PartialCut => {
                format!("the leader {node} {}", kind.harm.predicate())
            }
            ([node], 1, _) => format!("{node} {}", kind.harm.predicate()),
            ([node], ..) => format!("{node} was broken"),
            _ => format!("{} were broken", broken.join(" and ")),
        };
        format!(
            "a healthy majority served no write for {duration_s:.1} s, from {from_s:.1} s on, \
             while only {cause}. `stays-available` allows {deadline_s:.1} s"
        )
    }
}

/// Returns why the machines may be to blame for an outage.
fn excuse(history: &History, outage: Outage) -> Option<String> {
    if let Some((_, what)) = first_host_lost(history, false).filter(|(ns, _)| *ns < outage.to_ns) {
        return Some(what);
    }
    let overloads = observations(history).filter_map(|(event, seen)| {
        let Observation::Overloaded { age_ms } = seen else { return None };
        Some((event.time_ns.saturating_sub(age_ms.saturating_mul(MILLISECOND_NS)), event.time_ns))
    });
    let overloads = merged(overloads.collect()).into_iter();
    let overloaded_ns: u64 = overloads.map(|(a, b)| outage.within(a, b).duration_ns()).sum();
    (overloaded_ns >= outage.duration_ns() / 100 * OVERLOADED_PERCENT).then(|| {
        let seconds = overloaded_ns as f64 / 1e9;
        format!(
            "the machine was overloaded for {seconds:.0} s of that time. Repeat the run on a \
             quieter one, or with `labrys sim`"
        )
    })
}
