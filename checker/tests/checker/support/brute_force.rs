//! The oracle, which tries every order. It shares no code with the checker, not even the model, and
//! has no memoization. Practical for about eight operations.

use super::{Call, Op};

/// An operation as the oracle sees it.
#[derive(Clone, Copy, Debug)]
pub struct Timed<C = Call> {
    pub call: C,
    pub invoked: u64,
    /// `u64::MAX` if it never completes.
    pub completed: u64,
    /// Whether an order may omit it.
    pub optional: bool,
}

impl Timed {
    pub fn of(op: &Op) -> Timed {
        Timed {
            call: op.call,
            invoked: op.invoked,
            completed: op.completed.unwrap_or(u64::MAX),
            optional: op.completed.is_none(),
        }
    }
}

/// Returns the state after `call`, if it is legal.
pub fn step(state: i64, call: Call) -> Option<i64> {
    match call {
        Call::Read(value) => (value == state).then_some(state),
        Call::Write(value) => Some(value),
        Call::Cas(expected, new) => (expected == state).then_some(new),
        Call::CasUnequal(expected, _) => (expected != state).then_some(state),
    }
}

/// Returns whether a call can change the state.
pub fn is_write(call: Call) -> bool {
    match call {
        Call::Write(_) => true,
        Call::Cas(expected, new) => expected != new,
        Call::Read(_) | Call::CasUnequal(..) => false,
    }
}

/// Returns whether some order is legal and respects real time. It must contain all non-optional
/// operations, and may contain optional ones.
pub fn is_linearizable(ops: &[Timed], initial: i64) -> bool {
    is_linearizable_by(step, ops, initial)
}

/// Like `is_linearizable`, for the data type that `step` defines.
pub fn is_linearizable_by<C: Copy, S: Clone>(
    step: StepFunction<C, S>,
    ops: &[Timed<C>],
    initial: S,
) -> bool {
    extend(step, ops, 0, initial, &mut |placed, _| {
        ops.iter().enumerate().all(|(position, op)| op.optional || placed >> position & 1 == 1)
    })
}

/// Returns the state after a call, if it is legal.
pub type StepFunction<C, S = i64> = fn(S, C) -> Option<S>;

/// Returns the length of the longest legal order that contains the operations at the `required`
/// positions. Only operations that satisfy `counts` add to the length.
pub fn longest(
    ops: &[Timed],
    initial: i64,
    required: &[usize],
    counts: &dyn Fn(usize) -> bool,
) -> Option<usize> {
    let mut most = None;
    extend(step, ops, 0, initial, &mut |placed, _| {
        if required.iter().all(|position| placed >> position & 1 == 1) {
            let number = (0..ops.len()).filter(|&p| placed >> p & 1 == 1 && counts(p)).count();
            most = most.max(Some(number));
        }
        false
    });
    most
}

/// Returns whether some legal order of exactly these operations ends in the given state.
pub fn leads_to(ops: &[Timed], initial: i64, positions: &[usize], state: i64) -> bool {
    let wanted = positions.iter().fold(0, |placed, position| placed | 1 << position);
    extend(step, ops, 0, initial, &mut |placed, &reached| placed == wanted && reached == state)
}

/// Enumerates the legal orders until `is_enough` accepts the placed operations.
fn extend<C: Copy, S: Clone>(
    step: StepFunction<C, S>,
    ops: &[Timed<C>],
    placed: u64,
    state: S,
    is_enough: &mut dyn FnMut(u64, &S) -> bool,
) -> bool {
    if is_enough(placed, &state) {
        return true;
    }
    for (position, op) in ops.iter().enumerate() {
        let is_blocked = placed >> position & 1 == 1
            || ops.iter().enumerate().any(|(other, earlier)| {
                placed >> other & 1 == 0 && other != position && earlier.completed < op.invoked
            });
        if is_blocked {
            continue;
        }
        if let Some(next) = step(state.clone(), op.call)
            && extend(step, ops, placed | 1 << position, next, is_enough)
        {
            return true;
        }
    }
    false
}
