//! The second part of the final phase: every key of the main phase is updated once more. A system
//! can work on fresh keys, and yet have lost the ability to change the old ones.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{Event, EventKind, Value, is_answer, operation_kind};

use super::transactions::steps_in;
use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{BoxGenerator, GeneratorExt, attempts, clients, phases};
use crate::shared::Shared;

/// The first number that an update gets. No main phase writes so many values to one key, and it
/// still fits into 32 bits.
const FIRST_NUMBER: i64 = 1_000_000_000;

/// How a workload updates a key. Each attempt gets the key and a number that has not been written
/// before.
#[derive(Clone, Copy)]
pub(crate) enum Update {
    /// The update leaves the earlier ones visible.
    Add(fn(Value, i64) -> Op),
    /// The update would hide the loss of an earlier one, so the key is read first. `write` also
    /// gets the completion of that read.
    Overwrite { read: fn(Value) -> Op, write: fn(Value, i64, &Event) -> Op },
}

#[derive(Default)]
struct Seen {
    /// The keys of the main phase, each with its read once that has succeeded.
    keys: BTreeMap<Value, Option<Event>>,
    /// The kinds of operation that have succeeded on fresh keys after the recovery.
    working: BTreeSet<String>,
}

impl Shared<Seen> {
    /// Tries `make` on each key for which it returns an operation, until the system answers. Skips
    /// operations that do not even work on fresh keys: the clients lack them, or the run has
    /// already waited for them in vain.
    fn on_each(
        &self,
        make: impl Fn(Value, i64, Option<&Event>) -> Option<Op> + Copy + Send + 'static,
    ) -> BoxGenerator {
        let for_keys = self.clone();
        let for_attempts = self.clone();
        let keys = std::iter::once(()).flat_map(move |()| {
            let Seen { keys, working } = &*for_keys.lock();
            let works = |op: Op| working.contains(operation_kind(&op.f, &op.value));
            let due = keys
                .iter()
                .filter(|(key, read)| make((*key).clone(), 0, read.as_ref()).is_some_and(works));
            due.map(|(key, _)| key.clone()).collect::<Vec<_>>()
        });
        let mut numbers = FIRST_NUMBER..;
        let attempt = move |key: &Value| {
            let number = numbers.next().expect("the range has no end");
            make(key.clone(), number, for_attempts.lock().keys[key].as_ref())
                .expect("the key is due")
        };
        attempts(keys, attempt, is_answer).boxed()
    }
}

pub(super) fn keys_of(event: &Event) -> Vec<Value> {
    match &event.key {
        Some(key) => vec![key.clone()],
        None => steps_in(&event.value).into_iter().flatten().map(|step| step.key).collect(),
    }
}

impl Workload {
    /// Fills in [`Workload::old_keys`].
    pub(crate) fn updating_old_keys(
        mut self,
        options: &WorkloadOptions,
        update: Update,
    ) -> Workload {
        let old = Shared::new(Seen::default());
        let in_main = old.clone();
        let in_again = old.clone();
        let in_reads = old.clone();
        let note_keys = move |event: &Event| {
            in_main.lock().keys.extend(keys_of(event).into_iter().map(|key| (key, None)));
        };
        let note_kind = move |event: &Event| {
            if event.kind == EventKind::Ok {
                in_again.lock().working.insert(operation_kind(&event.f, &event.value).to_owned());
            }
        };
        let note_read = move |event: &Event| {
            if event.kind == EventKind::Ok {
                in_reads
                    .lock()
                    .keys
                    .extend(keys_of(event).into_iter().map(|key| (key, Some(event.clone()))));
            }
        };
        let patiently =
            |generator: BoxGenerator| clients(generator.patience(options.recovery())).boxed();
        self.old_keys = match update {
            Update::Add(add) => {
                patiently(old.on_each(move |key, number, _| Some(add(key, number))))
            }
            Update::Overwrite { read, write } => {
                let reads =
                    patiently(old.on_each(move |key, _, _| Some(read(key)))).inspect(note_read);
                let writes = patiently(
                    old.on_each(move |key, number, read| Some(write(key, number, read?))),
                );
                phases(vec![reads.boxed(), writes]).boxed()
            }
        };
        self.generator = self.generator.inspect(note_keys.clone()).boxed();
        self.prolonged = self.prolonged.inspect(note_keys).boxed();
        self.again = self.again.inspect(note_kind).boxed();
        self
    }
}
