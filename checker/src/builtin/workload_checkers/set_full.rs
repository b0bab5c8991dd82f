//! Jepsen's `set-full` checker for a grow-only set: whether each element is retained, and when it
//! becomes visible.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `add v` | `ok` | `v` must eventually be visible |
//! | `add v` | `info` | `v` must eventually be visible if any read returns it |
//! | `read` | `ok [v …]` | the elements of the set |
//!
//! Maelstrom's `broadcast` is an alias of `add`.
//!
//! An element is *known* once its `add`, or a read that contains it, has completed. Reads invoked
//! later should contain it. The element is
//!
//! - *lost*, a violation, if a final read invoked after it became known misses it, and no later
//!   read contains it. If no read has the field `final`, the last reads of a finished test are
//!   final;
//! - *diverged*, a violation, if only some of the reads with the field `final` contain it. Each
//!   replica serves one final read after the system has had time to converge;
//! - *stale* if a read missed it but later ones contain it; the statistics report the count and the
//!   delay;
//! - *never read* if no read was invoked after it became known.
//!
//! Initial elements are known from the start. It is also a violation if a read contains an element
//! twice, or contains an element whose `add` had not been invoked when the read completed. O(total
//! size of all reads).
//!
//! `record-append` is the same checker for files to which clients `append` records, as in GFS:
//! records may be duplicated and separated by padding (nil), and a record becomes known only if its
//! `append` is acknowledged. See Ghemawat, Gobioff and Leung, "The Google file system", SOSP 2003,
//! section 3.3. With `add` for `append`, that is also what Jepsen's `set` asks for.

use labrys_history::{Completion, Operation, Value};
use rustc_hash::FxHashMap;

use super::{FINAL_FIELDS, is_marked_final};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, InitialValue, Keys, Property, Texts, Time,
};
use crate::builtin::inference::preexisting;
use crate::builtin::models::elements;
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::{Anomaly, UnknownKind};

pub(crate) static SET_FULL: Declaration = Declaration {
    name: "set-full",
    description: "add, read of all elements: no element is permanently lost; --initial ELEMENTS \
        (default: [])",
    functions: &[Function::update(&["add", "broadcast"]), Function::query(&["read"])],
    fields: FINAL_FIELDS,
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: preexisting::LEAST,
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::ByShape(is_shown_by),
    property: Property::Workload {
        check: |operations, initial, violations| check(SET, operations, initial, violations),
        implied_by: None,
    },
    not_checked: &[],
};

pub(crate) static RECORD_APPEND: Declaration = Declaration {
    name: "record-append",
    description: "append, read of all records: none is lost; duplicates and nil padding are \
        allowed, as in GFS",
    functions: &[Function::update(&["append", "add"]), Function::query(&["read"])],
    detection: Detection::Never,
    property: Property::Workload {
        check: |operations, initial, violations| check(FILE, operations, initial, violations),
        implied_by: None,
    },
    ..SET_FULL
};

/// The variant of the checker.
#[derive(Clone, Copy)]
struct Collection {
    /// The model. Its first function adds an element.
    model: &'static Declaration,
    /// Whether reads may contain duplicates and padding.
    may_repeat: bool,
}

static SET: Collection = Collection { model: &SET_FULL, may_repeat: false };
static FILE: Collection = Collection { model: &RECORD_APPEND, may_repeat: true };

struct Element<'o, 'h> {
    value: &'h Value,
    /// The position in the history at which its first `add` was invoked.
    began: u64,
    /// The operation that added it; `None` for an initial element.
    added: Option<&'o Operation<'h>>,
    /// When it became known: the position in the history, and the time in nanoseconds.
    known: Option<(u64, u64)>,
    /// The last read that contains the element, and the last read that misses it although it was
    /// known. Reads are ordered by invocation.
    present: Option<&'o Operation<'h>>,
    absent: Option<&'o Operation<'h>>,
}

/// Returns the position just after a successful operation, and its completion time.
fn end(operation: &Operation<'_>) -> Option<(u64, u64)> {
    let Completion::Ok { time_ns, .. } = operation.completion() else { return None };
    operation.completed_at().map(|moment| (moment + 1, time_ns))
}

/// Returns whether the operations test that a grow-only set converges, as Maelstrom's `broadcast`
/// and `g-set` do.
fn is_shown_by(operations: &[Operation<'_>]) -> bool {
    let reads_elements = |read: &Operation<'_>| {
        read.result().is_some_and(|value| !value.is_nil() && elements(value).is_some())
    };
    let has = |f: &str| operations.iter().any(|operation| operation.f() == f);
    let has_final_read = || {
        operations
            .iter()
            .any(|read| read.f() == "read" && is_marked_final(read) && reads_elements(read))
    };
    if operations.iter().any(|operation| SET_FULL.function(operation.f()).is_none()) {
        return false;
    }
    has("broadcast") || (has("add") && has_final_read())
}

fn check(
    Collection { model, may_repeat }: Collection,
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let add = model.functions[0].names;
    let initial_value = initial.of(None);
    let initial = elements(&initial_value)
        .ok_or_else(|| model.wrong_initial("elements, such as [1 2]", &initial_value))?;
    let mut states = Vec::new();
    let mut numbers = FxHashMap::default();
    let element = |value, began, added, known| Element {
        value,
        began,
        added,
        known,
        present: None,
        absent: None,
    };
    for value in initial {
        numbers.entry(value).or_insert_with(|| {
            states.push(element(value, 0, None, Some((0, 0))));
            states.len() - 1
        });
    }
    let mut reads = Vec::new();
    for operation in operations {
        match (operation.f(), operation.completion()) {
            (f, Completion::Fail { .. }) if add.contains(&f) => {}
            (f, _) if add.contains(&f) => {
                let value = operation.value();
                let began = operation.invoked_at();
                let known = end(operation);
                let number = *numbers.entry(value).or_insert(states.len());
                if number == states.len() {
                    states.push(element(value, began, Some(operation), known));
                } else if states[number]
                    .known
                    .is_none_or(|first| known.is_some_and(|known| known < first))
                {
                    // Keep the attempt that succeeded first.
                    (states[number].added, states[number].known) = (Some(operation), known);
                }
            }
            ("read", Completion::Ok { value, .. }) => {
                let result = elements(value).ok_or_else(|| {
                    model.wrong_result(operation, "a collection of elements", value)
                })?;
                reads.push((operation, result));
            }
            ("read", _) => {}
            _ => return Err(model.unknown_function(operation).into()),
        }
    }
    scan_reads(may_repeat, &reads, &numbers, &mut states, violations);
    find_last_reads(&mut reads, &numbers, &mut states);
    let marked = || operations.iter().filter(|operation| is_marked_final(operation));
    let converged_at = marked().next().map(Operation::invoked_at);
    classify(&states, converged_at, violations);
    // No final read has to contain an element that was acknowledged after they began, so its loss
    // would go unnoticed.
    let is_late = |add: &Operation<'_>| {
        add.is_ok() && converged_at.is_some_and(|at| add.completed_at() > Some(at))
    };
    let is_unconfirmed = |element: &Element<'_, '_>| {
        let began = |read: Option<&Operation<'_>>| read.map(Operation::invoked_at);
        element.present.is_none() || began(element.present) < began(element.absent)
    };
    if states.iter().any(|element| is_unconfirmed(element) && element.added.is_some_and(is_late)) {
        violations.mark_unknown(
            UnknownKind::Incomplete,
            "convergence was not observed: an element was added after the final reads began, and \
             the last read lacks it"
                .to_owned(),
        );
    }
    if marked().any(|read| end(read).is_none()) {
        violations.mark_unknown(
            UnknownKind::Incomplete,
            "convergence was not observed: a read with the field `final` did not succeed"
                .to_owned(),
        );
    }
    Ok(())
}

/// A read and its result.
type Read<'o, 'h> = (&'o Operation<'h>, &'h [Value]);

/// Computes when each element became known. Reports `duplicated` and `unexpected`.
fn scan_reads(
    may_repeat: bool,
    reads: &[Read<'_, '_>],
    numbers: &FxHashMap<&Value, usize>,
    states: &mut [Element<'_, '_>],
    violations: &mut Violations,
) {
    let mut returned_by = vec![usize::MAX; states.len()];
    for (number, (read, result)) in reads.iter().enumerate() {
        violations.observe(result.len());
        for value in result.iter().filter(|value| !(may_repeat && value.is_nil())) {
            let had_begun = |element: &&usize| Some(states[**element].began) <= read.completed_at();
            let Some(&element) = numbers.get(value).filter(had_begun) else {
                let message = format!("a read returned {value}, which had not been added");
                violations.add(Anomaly::UnexpectedElement, &[read], &message);
                continue;
            };
            if std::mem::replace(&mut returned_by[element], number) == number && !may_repeat {
                violations.add(
                    Anomaly::DuplicateElement,
                    &[read],
                    &format!("a read returned {value} twice"),
                );
            }
            // A record whose append was not acknowledged may stay on some replicas only.
            let known = &mut states[element].known;
            if !may_repeat || known.is_some() {
                *known = [*known, end(read)].into_iter().flatten().min();
            }
        }
    }
}

/// Finds the last reads with and without each element, scanning backwards. The scan stops tracking
/// an element at the first read that misses it, or that was invoked before the element became
/// known.
fn find_last_reads<'o, 'h>(
    reads: &mut [Read<'o, 'h>],
    numbers: &FxHashMap<&Value, usize>,
    states: &mut [Element<'o, 'h>],
) {
    reads.sort_by_key(|(read, _)| std::cmp::Reverse(read.invoked_at()));
    let mut open: Vec<usize> = (0..states.len()).collect();
    let mut returned_by = vec![usize::MAX; states.len()];
    for (number, (read, result)) in reads.iter().enumerate() {
        for element in result.iter().filter_map(|value| numbers.get(value)) {
            returned_by[*element] = number;
            states[*element].present.get_or_insert(*read);
        }
        open.retain(|&element| {
            let Element { known, absent, .. } = &mut states[element];
            let is_known = known.is_some_and(|(moment, _)| moment <= read.invoked_at());
            if is_known && returned_by[element] != number {
                *absent = Some(*read);
            }
            is_known && absent.is_none()
        });
    }
}

/// Classifies each element. `converged_at` is the invocation of the first read with the field
/// `final`.
fn classify(states: &[Element<'_, '_>], converged_at: Option<u64>, violations: &mut Violations) {
    let mut stable = 0;
    let mut stale = 0;
    let mut never_read = 0;
    let mut latencies_ns = Vec::new();
    for Element { value, added, known, present, absent, .. } in states {
        let Some((known_at, known_ns)) = known else { continue };
        let began = |read: &Option<&Operation<'_>>| read.map(|read| read.invoked_at());
        // An indeterminate `add` may take effect between two final reads. So an element is required
        // only if it was known before the first of them.
        let is_due = converged_at.is_none_or(|converged_at| *known_at <= converged_at);
        match absent {
            Some(missed_by)
                if is_due && is_marked_final(missed_by) && present.is_some_and(is_marked_final) =>
            {
                let operations: Vec<&Operation<'_>> =
                    added.iter().chain(present).chain([missed_by]).copied().collect();
                violations.add(
                    Anomaly::DivergingReads,
                    &operations,
                    &format!("{value} is in one final read, but is missing from another"),
                );
            }
            // No final read has succeeded, which the caller reports.
            Some(_) if began(present) < began(absent) && began(absent) < converged_at => {}
            Some(missed_by) if is_due && began(present) < began(absent) => {
                let are_final = converged_at.is_some() || violations.is_finished;
                let last = if are_final { "final" } else { "last" };
                let origin = if added.is_some() { "was added" } else { "was in the initial state" };
                let message = format!("{value} {origin}, but is missing from the {last} reads");
                let operations: Vec<&Operation<'_>> =
                    added.iter().chain([missed_by]).copied().collect();
                violations.add_missing(are_final, Anomaly::LostWrite, &operations, &message);
            }
            Some(missed_by) => {
                stale += 1;
                latencies_ns.push(missed_by.invoke_time_ns().saturating_sub(*known_ns));
            }
            None if present.is_none() => never_read += 1,
            None => stable += 1,
        }
    }
    violations.count("stable", stable + stale);
    violations.leave_unchecked("stale", stale, |elements| {
        format!(
            "how soon elements appear: reads missed {elements} of them at first (--model set \
             forbids that)"
        )
    });
    violations.leave_unchecked("never-read", never_read, |elements| {
        format!("elements that no later read could have returned: {elements}")
    });
    violations.latencies("stale-latencies-ms", latencies_ns);
}
