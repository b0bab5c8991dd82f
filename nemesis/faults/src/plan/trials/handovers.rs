//! Plans the kind `handovers`. A *handover* is a trial that takes the leader away for about as long
//! as an election takes. The next follows at once, and so hits a leader that has only just been
//! elected. Bugs in elections and replication often need several such changes in a row.
//!
//! A handover knows nothing of the protocol. Its length, the *hold*, adapts until about four in
//! five change the leader. Once the hold is roughly right, links and disks are slowed down in
//! proportion, so that faults fall between a message and its reply, or a write and its sync.

use labrys_seed::Rng;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::plan::sequences::{SequenceStep, Window, leader_first, part};
use crate::plan::timing::MINIMUM_INTERVAL_MS;
use crate::types::{DiskFault, Family, Fault, LinkFault, PartitionShape, PowerLoss, Target};

/// The name of the kind.
pub const HANDOVERS: &str = "handovers";

/// The first hold, in percent of the failover time. Election timeouts are usually randomized up to
/// twice that time.
const FIRST_HOLD_PERCENT: u64 = 150;

/// What becomes of the hold after a change of leader, and after a miss, in percent. They balance
/// when four handovers in five are a change.
const STEADY_PERCENTS: (u64, u64) = (97, 113);

/// The same until there has been one of each. A description's failover time may be far off.
const SEARCH_PERCENTS: (u64, u64) = (75, 150);

/// The most handovers of that search.
const MAX_SEARCHES: u64 = 4;

/// The hold divided by the delay of a slow link, and by that of a slow sync.
const HOLD_PER_LINK_DELAY: u64 = 40;
const HOLD_PER_SYNC_DELAY: u64 = 25;

/// How a handover takes the leader away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// It is isolated, and keeps entries that no other node has.
    Isolated,
    /// All its messages are late, and none is lost.
    Lagging,
    /// It is cut off while its last messages are in flight. They arrive after the election.
    Late,
    /// It is isolated when only a bare majority has its last entries.
    BareMajority,
    /// The same, and a follower in that majority crashes at that moment.
    BareMajorityWithCrash,
}

/// Each round of handovers has these, in a random order.
const WAYS: [Way; 7] = [
    Way::Isolated,
    Way::Lagging,
    Way::Late,
    Way::Late,
    Way::BareMajority,
    Way::BareMajorityWithCrash,
    Way::BareMajorityWithCrash,
];

impl Way {
    fn delays_messages(self) -> bool {
        matches!(self, Way::Lagging | Way::Late)
    }

    /// Returns the faults, which take at most twice `hold_ms`.
    fn steps(self, rng: &mut Rng, window: Window, cuts_power: bool) -> Vec<SequenceStep> {
        let Window { node_count, duration_ms: hold_ms } = window;
        let isolation = Fault::partition(PartitionShape::Leader);
        let lag = delay(Target::Leader, rng.random_range(hold_ms.div_ceil(2)..=hold_ms));
        match self {
            Way::Isolated => vec![part(0, hold_ms, isolation)],
            Way::Lagging => vec![part(0, hold_ms, lag)],
            Way::Late => {
                let cut_ms = rng.random_range(0..=hold_ms / 5);
                let outbound = Fault::partition(PartitionShape::Outbound(Target::Leader));
                let cut = if rng.random() { outbound } else { isolation };
                // The lag ends after the cut, so that no message overtakes the late ones.
                vec![part(0, cut_ms + 1, lag), part(cut_ms, hold_ms, cut)]
            }
            Way::BareMajority | Way::BareMajorityWithCrash => {
                let followers = &leader_first(rng, node_count)[1..];
                let (behind, ahead) = followers.split_at(followers.len() / 2);
                let deaf = PartitionShape::Inbound(Target::Numbers(behind.to_vec()));
                let cut_ms = hold_ms * 3 / 10;
                // The minority hears again only when the leader is gone.
                let mut steps = vec![
                    part(0, cut_ms + 1, Fault::partition(deaf)),
                    part(cut_ms, hold_ms, isolation),
                ];
                if self == Way::BareMajorityWithCrash {
                    let crash = crash(Target::Numbers(vec![ahead[0]]), cuts_power);
                    steps.push(part(cut_ms, MINIMUM_INTERVAL_MS.min(hold_ms), crash));
                }
                steps
            }
        }
    }
}

fn delay(target: Target, delay_ms: u64) -> Fault {
    Fault::Network {
        target,
        fault: LinkFault { delay_ms: delay_ms.max(1), ..LinkFault::default() },
    }
}

fn crash(target: Target, cuts_power: bool) -> Fault {
    if cuts_power {
        Fault::PowerCut { target, loss: PowerLoss::Everything }
    } else {
        Fault::Kill { target }
    }
}

/// Returns a handover of a random way, as an example of the kind.
pub(crate) fn any_handover(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    // A smaller cluster has no majority without its leader.
    if window.node_count < 3 {
        return Vec::new();
    }
    let way = WAYS.choose(rng).expect("there are ways");
    way.steps(rng, Window { duration_ms: window.duration_ms.div_ceil(2), ..window }, false)
}

/// The handovers of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handovers {
    node_count: usize,
    /// The families that they may use besides partitions and kills.
    families: Vec<Family>,
    first_hold_ms: u64,
    hold_ms: u64,
    longest_hold_ms: u64,
    /// When the last one must have ended.
    until_ms: u64,
    /// The way of the current one, and the rest of the round.
    way: Way,
    ways: Vec<Way>,
    /// How many have changed the leader, and how many have not.
    changes: u64,
    misses: u64,
    has_slowed_down: bool,
    reign_ms: u64,
}

impl Handovers {
    pub(super) fn new(
        node_count: usize,
        families: Vec<Family>,
        failover_ms: u64,
        until_ms: u64,
    ) -> Handovers {
        let hold_ms = failover_ms * FIRST_HOLD_PERCENT / 100;
        Handovers {
            node_count,
            families,
            first_hold_ms: hold_ms,
            hold_ms,
            longest_hold_ms: hold_ms.max(until_ms / 6),
            until_ms,
            way: Way::Isolated,
            ways: Vec::new(),
            changes: 0,
            misses: 0,
            has_slowed_down: false,
            reign_ms: 0,
        }
    }

    /// Returns the hold, if a handover has changed the leader and there is time for another.
    pub fn hold_ms(&self, now_ms: u64) -> Option<u64> {
        (self.changes > 0 && self.has_time(now_ms)).then_some(self.hold_ms)
    }

    /// Returns how long the current handover may go on once a successor has been seen. That gives
    /// the successor time to commit nothing, or a few entries.
    pub fn reign_ms(&self) -> u64 {
        self.reign_ms
    }

    fn is_searching(&self) -> bool {
        (self.changes == 0 || self.misses == 0) && self.changes + self.misses < MAX_SEARCHES
    }

    /// Notes whether the last handover has changed the leader, and adapts the hold.
    pub fn note(&mut self, has_changed: bool) {
        // Many systems keep a leader whose messages all arrive, however late.
        if self.way == Way::Lagging && !has_changed {
            return;
        }
        let (shorter, longer) = if self.is_searching() { SEARCH_PERCENTS } else { STEADY_PERCENTS };
        let percent = if has_changed { shorter } else { longer };
        self.hold_ms =
            (self.hold_ms * percent / 100).clamp(MINIMUM_INTERVAL_MS, self.longest_hold_ms);
        *(if has_changed { &mut self.changes } else { &mut self.misses }) += 1;
        // No other node ever leads, so longer faults would only leave less time for work.
        if self.changes == 0 && !self.is_searching() {
            self.hold_ms = self.first_hold_ms;
        }
    }

    /// Returns the faults that slow down all links and disks until the last handover, if it is time
    /// for them. That is so at most once.
    pub fn slow_down(&mut self, now_ms: u64) -> Vec<SequenceStep> {
        let is_due = self.changes > 0 && !self.is_searching() && self.has_time(now_ms);
        if !is_due || std::mem::replace(&mut self.has_slowed_down, true) {
            return Vec::new();
        }
        let faults = self.slow_faults().into_iter();
        faults.map(|fault| part(0, self.until_ms - now_ms, fault)).collect()
    }

    fn slow_faults(&self) -> Vec<Fault> {
        // A long hold may come from split votes, which slower links would only make more likely.
        let hold_ms = self.hold_ms.min(self.first_hold_ms);
        let sync_ms = (hold_ms / HOLD_PER_SYNC_DELAY).max(1);
        let mut faults = vec![
            delay(Target::All, hold_ms / HOLD_PER_LINK_DELAY),
            Fault::Disk { target: Target::All, fault: DiskFault::SlowSyncMs(sync_ms) },
        ];
        faults.retain(|fault| self.families.contains(&fault.family()));
        faults
    }

    fn has_time(&self, now_ms: u64) -> bool {
        now_ms + self.hold_ms <= self.until_ms
    }

    fn cuts_power(&self) -> bool {
        self.families.contains(&Family::PowerCut)
    }

    /// Returns an example of each fault that they may have.
    pub(super) fn examples(&self) -> Vec<Fault> {
        let isolation = Fault::partition(PartitionShape::Leader);
        [vec![isolation, crash(Target::One, self.cuts_power())], self.slow_faults()].concat()
    }

    /// Returns the faults of the handover that begins at `now_ms`, or `None` if it does not fit.
    pub(super) fn next(&mut self, rng: &mut Rng, now_ms: u64) -> Option<Vec<SequenceStep>> {
        // A short run gets one in any case.
        let is_first = self.changes + self.misses == 0 && now_ms < self.until_ms;
        if !self.has_time(now_ms) && !is_first {
            return None;
        }
        let (way, hold_ms) = if self.changes == 0 && self.is_searching() {
            (Way::Isolated, self.hold_ms)
        } else {
            (self.next_way(rng), self.hold_ms * rng.random_range(70..=140) / 100)
        };
        self.way = way;
        self.reign_ms = rng.random_range(0..=hold_ms / 3);
        let window = Window { node_count: self.node_count, duration_ms: hold_ms.max(1) };
        let mut steps = way.steps(rng, window, self.cuts_power());
        for step in &mut steps {
            let left_ms = self.until_ms.saturating_sub(now_ms + step.offset_ms);
            step.duration_ms = step.duration_ms.min(left_ms).max(1);
        }
        Some(steps)
    }

    fn next_way(&mut self, rng: &mut Rng) -> Way {
        if self.ways.is_empty() {
            let has_delays = self.families.contains(&Family::Network);
            self.ways.extend(WAYS.into_iter().filter(|way| has_delays || !way.delays_messages()));
            self.ways.shuffle(rng);
        }
        self.ways.pop().expect("a round has ways")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use labrys_seed::Seed;

    use super::*;

    const ALL: [Family; 3] = [Family::Network, Family::PowerCut, Family::Disk];

    /// Performs the handovers of ten minutes on a cluster whose elections take `election_ms`.
    /// Returns them, and all their faults.
    fn performed(families: &[Family], election_ms: u64, seed: u64) -> (Handovers, Vec<Fault>) {
        let mut handovers = Handovers::new(3, families.to_vec(), 1_000, 600_000);
        let rng = &mut Seed(seed).rng();
        let mut faults = Vec::new();
        let mut now_ms = 0;
        while let Some(steps) = handovers.next(rng, now_ms) {
            now_ms += steps.iter().map(|step| step.offset_ms + step.duration_ms).max().unwrap();
            assert!(now_ms <= 600_000);
            handovers.note(steps.iter().any(|step| step.duration_ms >= election_ms));
            let all = steps.into_iter().chain(handovers.slow_down(now_ms));
            faults.extend(all.map(|step| step.fault));
        }
        (handovers, faults)
    }

    #[test]
    fn about_four_in_five_change_the_leader_however_wrong_the_failover_time_is() {
        for (election_ms, seed) in [200, 1_000, 4_000].into_iter().zip(1..) {
            let (Handovers { changes, misses, .. }, _) = performed(&ALL, election_ms, seed);
            let percent = 100 * changes / (changes + misses);
            assert!((70..=90).contains(&percent), "{election_ms} ms: {percent} %");
        }
    }

    #[test]
    fn they_use_only_the_families_that_they_may() {
        let families = |allowed: &[Family]| -> BTreeSet<Family> {
            performed(allowed, 1_000, 1).1.iter().map(Fault::family).collect()
        };
        assert_eq!(families(&[]), [Family::Partition, Family::Kill].into());
        assert_eq!(families(&ALL), ALL.into_iter().chain([Family::Partition]).collect());
    }

    #[test]
    fn a_system_without_failover_gets_short_faults_on_fast_links() {
        let (handovers, faults) = performed(&ALL, u64::MAX, 1);
        assert_eq!((handovers.hold_ms(0), handovers.hold_ms), (None, 1_500));
        assert!(faults.iter().all(|fault| fault.target() != Some(&Target::All)));
    }
}
