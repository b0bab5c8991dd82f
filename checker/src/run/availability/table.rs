//! The longest outage of a run, and its outages by the kind of fault.

use labrys_history::faults::{Family, RecordedFault};

use super::health::Period;
use super::{MILLISECOND_NS, Outage, SHORTEST_OUTAGE_MS, Service};
use crate::types::outage_table::{LongestOutage, OutageRow, OutageTable};

const SHORTEST_NS: u64 = SHORTEST_OUTAGE_MS * MILLISECOND_NS;

/// A write that began up to so long before a fault, but after the previous one, is only slow.
const LONGEST_LATENCY_NS: u64 = 1_000 * MILLISECOND_NS;

impl Service {
    pub fn longest(&self) -> Option<LongestOutage> {
        let outage = self.outages.iter().max_by_key(|outage| outage.duration_ns())?;
        // The first write that a fault holds up may have begun before the fault.
        let began_ns = outage.from_ns + outage.duration_ns() / 10;
        let acting = self.health.faults.iter().filter(|fault| has_acted(fault));
        let starts = acting.flat_map(|fault| {
            fault.active_ns(u64::MAX).into_iter().map(move |(from_ns, _)| (from_ns, fault))
        });
        let last = starts.filter(|(from_ns, _)| *from_ns <= began_ns).max_by_key(|(ns, _)| *ns);
        (outage.duration_ns() >= SHORTEST_NS).then(|| LongestOutage {
            from_ms: outage.from_ns / MILLISECOND_NS,
            duration_ms: outage.duration_ns() / MILLISECOND_NS,
            after: last.map(|(_, fault)| fault.what.clone()),
        })
    }

    pub fn table(&self) -> OutageTable {
        let stretches = self.health.periods.chunk_by(|a, b| a.faults == b.faults);
        let stretches: Vec<&[Period]> = stretches.collect();
        let mut rows = Vec::new();
        for (position, stretch) in stretches.iter().enumerate().skip(1) {
            let faults: Vec<usize> = stretch[0].faults.iter().copied().collect();
            let ([fault], true) = (&faults[..], stretches[position - 1][0].faults.is_empty())
            else {
                continue;
            };
            let ends_ns = stretch[stretch.len() - 1].until_ns;
            let rest = stretches.get(position + 1).filter(|next| next[0].faults.is_empty());
            let alone_until_ns = rest.map_or(ends_ns, |rest| rest[rest.len() - 1].until_ns);
            let is_interrupted = rest.is_none() && position + 1 < stretches.len();
            let fault = &self.health.faults[*fault];
            let (from_ns, rest_ns) = (stretch[0].from_ns, stretches[position - 1][0].from_ns);
            let latency_ns = (from_ns - rest_ns).clamp(SHORTEST_NS, LONGEST_LATENCY_NS);
            if let Some((outage, is_never_served)) = self.outage_of(from_ns, ends_ns, latency_ns)
                && has_acted(fault)
                // The next fault may be why this outage went on.
                && !(is_interrupted && outage.to_ns >= ends_ns)
            {
                let time_ns = outage.within(from_ns, alone_until_ns).duration_ns();
                rows.push(OutageRow {
                    fault: self.kind_of(fault, &stretch[0]),
                    times_ms: vec![time_ns / MILLISECOND_NS],
                    never_served: is_never_served.into(),
                    ..OutageRow::default()
                });
            }
        }
        OutageTable::of(rows)
    }

    /// Returns the longest outage that began under a fault, and whether it lasted to the fault's
    /// end. Returns `None` if no client tried, or if the system had been out for `latency_ns`.
    fn outage_of(&self, from_ns: u64, until_ns: u64, latency_ns: u64) -> Option<(Outage, bool)> {
        let outages = self.outages_during(from_ns, until_ns);
        let first = outages.first()?;
        if first.from_ns + latency_ns < from_ns {
            return None;
        }
        let longest = *outages.iter().max_by_key(|outage| outage.duration_ns())?;
        let is_open = longest.to_ns >= until_ns || !longest.is_over;
        Some((longest, is_open && longest.within(from_ns, until_ns).duration_ns() >= SHORTEST_NS))
    }

    /// Returns the name of a fault's row, such as `deaf:leader` or `kill:majority`.
    fn kind_of(&self, fault: &RecordedFault, period: &Period) -> String {
        let health = &self.health;
        if !health.has_majority_without(&health.nodes_of(fault), &period.absent) {
            return format!("{}:majority", fault.name);
        }
        match (health.lasting_kind(fault), health.victim_of(fault, None)) {
            (Some(kind), _) if fault.family == Family::Partition => kind.to_string(),
            (_, Some(victim)) => format!("{}:{}", fault.name, victim.name()),
            (_, None) => fault.name.clone(),
        }
    }
}

/// The effect of some faults is known only when they end.
fn has_acted(fault: &RecordedFault) -> bool {
    fault.took_effect != Some(false) || fault.undone_ns.is_none() || fault.has_restarted
}
