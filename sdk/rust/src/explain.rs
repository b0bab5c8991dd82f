//! Describes a violation as text.

use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_search::budget::Meter;
use labrys_search::counterexample::{self, Counterexample, Violation};
use labrys_search::{Finding, Machine, State, differing};

use crate::partition::{DECLARATION, Impasse, Partition, Typed};
use crate::{Model, Operation, Validity, Verdict};

/// Returns the verdict for a partition that is not linearizable.
pub(crate) fn invalid<M: Model>(
    machine: &Typed<'_, M>,
    partition: &Partition,
    Impasse { blocked, order, proof, rests_on_declaration }: Impasse,
    meter: &Meter<'_>,
) -> Verdict {
    let model = machine.checker.model;
    let intervals = &partition.intervals;
    let position_of = |number: u32| intervals[number as usize].operation as usize;
    let place =
        partition.name.as_ref().map_or_else(String::new, |name| format!(" in partition {name:?}"));
    let position = position_of(blocked);
    let mut text = format!(
        "The history is not linearizable{place}: no order of the operations explains #{position}, \
         {}",
        model.describe_op(&machine.history[position].op)
    );
    let mut positions = vec![position];
    let find = |order: Vec<u32>| {
        // It runs the model in states that no real order reaches, where that may panic.
        let violation = Violation { machine, intervals, order: &order, blocked };
        catch_unwind(AssertUnwindSafe(|| counterexample::find(violation, meter))).ok()
    };
    let proof = proof.map(|positions| Ok(Some(Counterexample { start: None, positions })));
    let found = proof.or_else(|| order.and_then(find));
    match found {
        Some(Ok(Some(found))) => {
            positions = found.positions.into_iter().map(position_of).collect();
            let describe = |state: &State| model.describe_state(state.typed());
            let from = found.start.map_or_else(String::new, |start| {
                format!(
                    ", starting from {}",
                    differing(&describe(&start), &describe(&machine.init()))
                )
            });
            text += &format!(
                ".\n\nThese operations show it{from}:\n\n{}",
                diagram(model, machine.history, &positions)
            );
        }
        Some(Err(exhausted)) => {
            text += &format!(". There is no smaller counterexample, because {exhausted}.")
        }
        Some(Ok(None)) | None => text += ".",
    }
    if rests_on_declaration {
        text += &format!("\n\n{}", Finding::premise(DECLARATION));
    }
    Verdict { validity: Validity::Invalid, text, counterexample: positions }
}

/// Draws one line for each operation at `positions`. The columns show the order of the times, not
/// their distance.
fn diagram<M: Model>(model: &M, history: &[Operation<M::Op>], positions: &[usize]) -> String {
    let operations = || positions.iter().map(|&position| (position, &history[position]));
    let mut times: Vec<u64> =
        operations().flat_map(|(_, one)| std::iter::once(one.start).chain(one.end)).collect();
    times.sort_unstable();
    times.dedup();
    let column = |time: u64| 2 * times.partition_point(|&other| other < time);
    let width = 2 * times.len() + 1;
    let line = |(position, operation): (usize, &Operation<M::Op>)| {
        let start = column(operation.start);
        let (end, tip) = operation.end.map_or((width - 1, '…'), |end| (column(end) + 1, '┤'));
        let bar = format!("{}├{}{tip}", " ".repeat(start), "─".repeat(end - start - 1));
        let label = format!("#{position}");
        format!(
            "{label:>8}  client {:<3} {bar:<width$}  {}",
            operation.client,
            model.describe_op(&operation.op)
        )
    };
    operations().map(line).collect::<Vec<_>>().join("\n")
}
