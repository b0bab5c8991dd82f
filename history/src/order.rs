//! Which operation came first: the real-time order of a file's events.
//!
//! **The recorded order decides.** Whoever records a history writes events down as they happen, so the order of the lines, or of `index`
//! where there is one, is the real-time order, as in Jepsen and Knossos. Times are for people: a clock that ticks seldom, steps back or jumps
//! changes no verdict.
//!
//! **Joined logs** are the exception: each client wrote a log of its own, and they stand one behind the other. Then the lines say nothing
//! about events of different clients, and the times decide. They are recognised by this: without indices, every client's events stand in
//! one block, and the clock steps back where a block begins (and only there). A single such step can be a clock that was set, unless the
//! blocks are long; then neither order can be trusted, and the user is asked.
//!
//! **Logs in batches** are the other exception: each client keeps some events back, and writes them all at once. Then the clock steps back
//! where the events of another client begin, and never within those of one client. A clock that was set does that once, and hardly between two
//! long blocks. Clients with clocks of their own do it often, but many lines of one client then stand together only by chance. If each batch is
//! about one operation, or there are few, both are possible, and the user is asked.
//!
//! **Files of intervals** (one record for each operation, with call and return) have no recorded order: the times decide.
//!
//! # Events at one time
//!
//! Where times decide, intervals are closed: operations of different clients that touch are concurrent, those of one client stay in
//! sequence. The events of one instant are put in an order that says just that: first the invocations, then the completions.
//! That is possible unless two clients have ended one operation and begun the next within the instant. Then no order of events says it,
//! and the history remembers that its times decide ([`OrderBy::Time`]). O(n log n) where something is to be put in order, else O(n).

use rustc_hash::FxHashMap;

use crate::remark::Remark;
use crate::times::{Scale, Time};
use crate::{Details, Event, EventKind, Process, Value};

/// What says which of two operations of different clients came first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OrderBy {
    /// The order of the events: the first precedes the second if it completed before the second was invoked.
    #[default]
    Record,
    /// The times: the first precedes the second if it completed at an earlier time than the second was invoked.
    Time,
}

impl OrderBy {
    /// Both, by the name on the command line.
    pub const NAMED: [(&'static str, OrderBy); 2] = [("record", OrderBy::Record), ("time", OrderBy::Time)];
}

/// An index or time that a file does not say.
pub(crate) const NOT_SAID: u64 = u64::MAX;

/// The events of a file in the order in which they stand there, and where each begins.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    pub(crate) events: Vec<Event>,
    pub(crate) offsets: Vec<usize>,
}

/// From this many events on, a block is long: that a clock was set just where one client's block ends and the next begins is then unlikely.
const LONG_BLOCK: usize = 16;

/// From this many steps back on, the clock was not set each time.
const MANY_STEPS: usize = 4;

/// The name under which a time that had to be changed is kept, in [`Event::extra`].
const ORIGINAL_TIME: &str = "original-time";

impl Gathered {
    pub(crate) fn push(&mut self, event: Event, offset: usize) {
        self.events.push(event);
        self.offsets.push(offset);
    }

    /// Gives the events at some positions a time with a fraction, and all of them the unit that then is that of the file.
    pub(crate) fn set_fractions(&mut self, fractions: &[(usize, Time)]) {
        if fractions.is_empty() {
            return;
        }
        let whole = self.events.iter().map(|event| event.time_ns).filter(|time| *time != NOT_SAID);
        let scale = Scale::of(whole.map(Time::Whole).chain(fractions.iter().map(|(_, time)| *time)));
        self.scale_times(scale);
        for (position, time) in fractions {
            self.events[*position].time_ns = scale.ns(*time);
        }
    }

    /// Takes the times that are there for ones in the unit of `scale`.
    pub(crate) fn scale_times(&mut self, scale: Scale) {
        for event in self.events.iter_mut().filter(|event| event.time_ns != NOT_SAID) {
            event.time_ns = scale.ns(Time::Whole(event.time_ns));
        }
    }

    /// Puts the events into their real-time order, numbers those without an index, and gives those without a time one. What was done is
    /// in `remarks`.
    ///
    /// # Errors
    /// If neither the lines nor the times can be trusted.
    pub(crate) fn arrange(
        &mut self,
        wanted: Option<OrderBy>,
        remarks: &mut Vec<Remark>,
    ) -> Result<OrderBy, Remark> {
        let is_indexed = self.number(remarks);
        let order_by = match wanted {
            Some(order_by) => order_by,
            None => self.trusted_order(is_indexed, remarks)?,
        };
        match order_by {
            OrderBy::Record => {
                self.mend_times(remarks);
                Ok(OrderBy::Record)
            }
            OrderBy::Time => self.sort_by_time(),
        }
    }

    /// Gives every event an index, and puts the events into that order if the file says one for each. Whether it does.
    fn number(&mut self, remarks: &mut Vec<Remark>) -> bool {
        let mut next = 0;
        let (mut is_complete, mut is_ascending) = (!self.events.is_empty(), true);
        for event in &mut self.events {
            if event.index == NOT_SAID {
                is_complete = false;
                event.index = next;
            }
            is_ascending &= event.index >= next;
            next = event.index.saturating_add(1);
        }
        if is_ascending || !is_complete {
            return is_complete;
        }
        let mut sorted: Vec<u64> = self.events.iter().map(|event| event.index).collect();
        sorted.sort_unstable();
        if sorted.is_sorted_by(|a, b| a < b) {
            let first = self.first_step_back(|event| event.index);
            remarks.push(
                self.remark(first, "the lines are not in the order of `index`, which decides".to_owned()),
            );
            self.sort_by_key(|event| event.index);
            return true;
        }
        // Logs that each count from 0. What else has an index twice is for the validator to refuse.
        if Blocks::of(&self.events).is_some_and(|blocks| blocks.logs > 1) {
            self.renumber();
            return false;
        }
        true
    }

    /// Gives the events the indices 0, 1, 2, …
    pub(crate) fn renumber(&mut self) {
        for (index, event) in (0..).zip(&mut self.events) {
            event.index = index;
        }
    }

    /// What the file itself says about its order.
    fn trusted_order(&self, is_indexed: bool, remarks: &mut Vec<Remark>) -> Result<OrderBy, Remark> {
        if is_indexed {
            return Ok(OrderBy::Record);
        }
        let Some(blocks) = Blocks::of(&self.events) else {
            let Some((first, is_certain)) = first_batch(&self.events) else { return Ok(OrderBy::Record) };
            if !is_certain {
                let message = "expected to see which operation came first, but the clock steps back where the events of another client begin. \
                               Say `--order-by record` if the lines are in the order in which things happened, or `--order-by time` if the times \
                               are";
                return Err(self.remark(first, message.to_owned()));
            }
            let message = "the clients wrote their events in batches: the events are in order of time (`--order-by record` keeps the order \
                           of the lines)";
            remarks.push(self.remark(first, message.to_owned()));
            return Ok(OrderBy::Time);
        };
        if blocks.logs <= 1 {
            return Ok(OrderBy::Record);
        }
        let Some(first) = blocks.first_step else {
            return match blocks.untimed_and_long {
                Some(position) => Err(self.doubt(position, "and there are no times")),
                None => Ok(OrderBy::Record),
            };
        };
        if blocks.steps_inside > 0 {
            return Err(self.doubt(first, "and their clocks step back"));
        }
        if blocks.steps_between < 2 && !blocks.is_step_between_long {
            return Err(
                self.doubt(first, "and the clock steps back between them: two logs, or a clock that was set")
            );
        }
        let message = "the logs of several clients stand one behind the other: their events are in order of time \
                       (`--order-by record` keeps the order of the lines)";
        remarks.push(self.remark(first, message.to_owned()));
        Ok(OrderBy::Time)
    }

    fn doubt(&self, position: usize, why: &str) -> Remark {
        let message = format!(
            "expected to see which operation came first, but the events of each client stand in one block, {why}. Say `--order-by record` \
             if the lines are in the order in which things happened, or `--order-by time` if the times are"
        );
        self.remark(position, message)
    }

    fn remark(&self, position: usize, message: String) -> Remark {
        Remark { offset: self.offsets.get(position).copied().unwrap_or_default(), message }
    }

    /// The first event with a smaller `number` than the one before it.
    fn first_step_back(&self, number: impl Fn(&Event) -> u64) -> usize {
        self.events
            .windows(2)
            .position(|pair| number(&pair[1]) < number(&pair[0]))
            .map_or(0, |first| first + 1)
    }

    /// Sorts the events, and their places with them; equal ones keep their order.
    fn sort_by_key<K: Ord>(&mut self, key: impl Fn(&Event) -> K) {
        let mut order: Vec<(K, usize)> = self.events.iter().map(key).zip(0..).collect();
        order.sort_unstable();
        self.put_in_order(order.into_iter().map(|(_, position)| position));
    }

    /// Puts the events, and their places with them, into the `order` given by their positions. An event is moved once.
    fn put_in_order(&mut self, order: impl ExactSizeIterator<Item = usize>) {
        let mut events: Vec<Option<Event>> = std::mem::take(&mut self.events).into_iter().map(Some).collect();
        let offsets = std::mem::take(&mut self.offsets);
        self.events.reserve_exact(order.len());
        self.offsets.reserve_exact(order.len());
        for position in order {
            self.events.extend(events[position].take());
            self.offsets.push(offsets[position]);
        }
    }

    /// Makes the times go forward, changing as few as possible of those that were recorded, and keeps the others' own.
    fn mend_times(&mut self, remarks: &mut Vec<Remark>) {
        let mut before = 0;
        for (position, event) in (0..).zip(&mut self.events) {
            if event.time_ns == NOT_SAID {
                event.time_ns = before.max(position);
            }
            before = event.time_ns;
        }
        let first = self.first_step_back(|event| event.time_ns);
        if first == 0 {
            return;
        }
        let (mut latest, mut earliest) = (0, u64::MAX);
        let raised: Vec<u64> = self
            .events
            .iter()
            .map(|event| {
                latest = latest.max(event.time_ns);
                latest
            })
            .collect();
        let mut lowered: Vec<u64> = self
            .events
            .iter()
            .rev()
            .map(|event| {
                earliest = earliest.min(event.time_ns);
                earliest
            })
            .collect();
        lowered.reverse();
        let changed = |times: &[u64]| {
            self.events.iter().zip(times).filter(|(event, time)| event.time_ns != **time).count()
        };
        let (times, count) = match (changed(&raised), changed(&lowered)) {
            (raising, lowering) if raising <= lowering => (raised, raising),
            (_, lowering) => (lowered, lowering),
        };
        for (event, time_ns) in self.events.iter_mut().zip(times) {
            if event.time_ns != time_ns {
                let mut extra = event.extra().to_vec();
                extra.push((
                    ORIGINAL_TIME.into(),
                    Value::integer(&event.time_ns.to_string()).unwrap_or_default(),
                ));
                event.details = Details::new(event.error().cloned(), extra);
                event.time_ns = time_ns;
            }
        }
        let message = format!(
            "the clock steps back here; the order of the events decides, and {count} of {} times were changed for display (`--order-by time` \
             lets the times decide)",
            self.events.len()
        );
        remarks.push(self.remark(first, message));
    }

    /// Puts the events into the order of their times, and says whether that order alone says what came first.
    ///
    /// # Errors
    /// If an event has no time, or a client's own times step back.
    pub(crate) fn sort_by_time(&mut self) -> Result<OrderBy, Remark> {
        let mut latest: FxHashMap<&Process, u64> = FxHashMap::default();
        for (position, event) in self.events.iter().enumerate() {
            if event.time_ns == NOT_SAID {
                return Err(self
                    .remark(position, "expected a time: the events are to be in order of time".to_owned()));
            }
            let before = latest.insert(&event.process, event.time_ns).unwrap_or_default();
            if event.time_ns < before {
                let message = format!(
                    "expected the events of each client in order of time, as the times are to decide, but those of process {} step back \
                     here, from {before} to {} ns",
                    event.process, event.time_ns
                );
                return Err(self.remark(position, message));
            }
        }
        let mut order: Vec<(u64, usize)> = self.events.iter().map(|event| event.time_ns).zip(0..).collect();
        order.sort_unstable();
        let mut order_by = OrderBy::Record;
        for instant in order.chunk_by_mut(|(a, _), (b, _)| a == b).filter(|instant| instant.len() > 1) {
            if self.arrange_instant(instant) == OrderBy::Time {
                order_by = OrderBy::Time;
            }
        }
        self.put_in_order(order.into_iter().map(|(_, position)| position));
        self.renumber();
        Ok(order_by)
    }

    /// A warning if the clock ticks so seldom that many operations of different clients touch: which came first does not show. The events must
    /// be in order of time.
    pub(crate) fn warning_of_coarse_clock(&self) -> Option<Remark> {
        /// Fewer events than this can touch by chance.
        const LEAST: usize = 40;
        let instants = self.events.chunk_by(|a, b| a.time_ns == b.time_ns);
        let touch = |instant: &&[Event]| {
            let has = |is_invocation: bool| {
                instant.iter().any(|event| (event.kind == EventKind::Invoke) == is_invocation)
            };
            instant.iter().any(|event| event.process != instant[0].process) && has(true) && has(false)
        };
        let touching: usize = instants.filter(touch).map(<[Event]>::len).sum();
        (self.events.len() >= LEAST && 4 * touching >= self.events.len()).then(|| {
            let message = "operations of different clients often begin and end at the same time of this clock. They count as concurrent, so \
                           violations may stay hidden. Record finer times";
            self.remark(0, message.to_owned())
        })
    }

    /// Puts the events of one instant, given by their positions, into an order in which invocations precede the completions of other
    /// clients.
    fn arrange_instant(&self, instant: &mut [(u64, usize)]) -> OrderBy {
        // By process: whether it completed something here, and whether it went on after that.
        let mut went_on: FxHashMap<&Process, (bool, bool)> = FxHashMap::default();
        for (_, position) in &*instant {
            let event = &self.events[*position];
            let (has_completed, goes_on) = went_on.entry(&event.process).or_default();
            match event.kind {
                EventKind::Invoke => *goes_on |= *has_completed,
                _ => *has_completed = true,
            }
        }
        let rank = |event: &Event| match (went_on[&event.process].1, event.kind) {
            (true, _) => 1,
            (false, EventKind::Invoke) => 0,
            (false, _) => 2,
        };
        instant.sort_by_key(|(_, position)| rank(&self.events[*position]));
        let chains = went_on.values().filter(|(_, goes_on)| *goes_on).count();
        if chains > 1 { OrderBy::Time } else { OrderBy::Record }
    }
}

/// The position at which the clock first steps back, if the clients wrote their events in batches (see the module's documentation), and
/// whether that is certain.
fn first_batch(events: &[Event]) -> Option<(usize, bool)> {
    /// So many events have long batches on average.
    const LONG: usize = 4;
    let mut latest: FxHashMap<&Process, u64> = FxHashMap::default();
    let (mut first, mut steps, mut batches, mut cut, mut count) = (None, 0, 0, 0, 0);
    let (mut length, mut length_before, mut is_behind_step) = (0, 0, false);
    // Whether the clock steps back behind several events, and whether it does so between two long blocks.
    let (mut is_far, mut is_between_blocks) = (false, false);
    let mut last: Option<&Event> = None;
    for (position, event) in events.iter().enumerate().filter(|(_, event)| event.process.is_client()) {
        let before = latest.insert(&event.process, event.time_ns).unwrap_or_default();
        if event.time_ns == NOT_SAID || event.time_ns < before {
            return None;
        }
        if last.is_none_or(|last| last.process != event.process) {
            batches += 1;
            cut += usize::from(last.is_some_and(|last| last.kind == EventKind::Invoke));
            (length_before, length) = (length, 0);
            is_behind_step = last.is_some_and(|last| event.time_ns < last.time_ns);
            if is_behind_step {
                steps += 1;
                first = first.or(Some(position));
                is_far |= position >= LONG && event.time_ns < events[position - LONG].time_ns;
            }
        }
        length += 1;
        is_between_blocks |= is_behind_step && length.min(length_before) >= LONG_BLOCK;
        count += 1;
        last = Some(event);
    }
    let (is_long, are_many) = (count >= LONG * batches, steps >= MANY_STEPS);
    let is_certain = is_long && (are_many || is_between_blocks);
    // Where lines are written as things happen, another client's event follows about every second invocation, or more.
    let are_whole = LONG * cut < batches;
    first
        .filter(|_| is_certain || is_long && is_far || are_many && are_whole)
        .map(|first| (first, is_certain))
}

/// What is to be known of a file in which each client's events stand in one block.
#[derive(Debug, Default)]
struct Blocks {
    /// Those in which an operation completes: what one client wrote down of itself.
    logs: usize,
    /// The position of the first event at which the clock steps back from one block to the next.
    first_step: Option<usize>,
    steps_between: usize,
    steps_inside: usize,
    /// Whether the clock steps back between two long blocks.
    is_step_between_long: bool,
    /// The beginning of a long block behind another long one, if there are no times.
    untimed_and_long: Option<usize>,
}

impl Blocks {
    /// `None` if some client goes on after another has begun, as soon as one does.
    fn of(events: &[Event]) -> Option<Blocks> {
        let mut blocks = Blocks::default();
        let mut seen: FxHashMap<&Process, ()> = FxHashMap::default();
        let mut last: Option<&Event> = None;
        let (mut length, mut length_before, mut step) = (0, 0, None);
        let mut has_completed = false;
        for (position, event) in events.iter().enumerate().filter(|(_, event)| event.process.is_client()) {
            let is_new = last.is_none_or(|last| last.process != event.process);
            let steps_back =
                last.is_some_and(|last| event.time_ns < last.time_ns && last.time_ns != NOT_SAID);
            if is_new {
                if seen.insert(&event.process, ()).is_some() {
                    return None;
                }
                has_completed = false;
                (length_before, length) = (length, 0);
                step = steps_back.then_some(position);
                blocks.steps_between += usize::from(steps_back);
                blocks.first_step = blocks.first_step.or(step);
            } else {
                blocks.steps_inside += usize::from(steps_back);
            }
            if event.kind != EventKind::Invoke && !std::mem::replace(&mut has_completed, true) {
                blocks.logs += 1;
            }
            length += 1;
            if length == LONG_BLOCK && length_before >= LONG_BLOCK {
                blocks.is_step_between_long |= step.is_some();
                if event.time_ns == NOT_SAID {
                    blocks.untimed_and_long = blocks.untimed_and_long.or(Some(position));
                }
            }
            last = Some(event);
        }
        Some(blocks)
    }
}
