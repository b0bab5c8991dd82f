//! The models `queue`, `stack`, `priority-queue` and `bag`. [`super::container`] lists their
//! operations.
//!
//! A crashed removal takes the next value, or has no effect on an empty container.
//!
//! # Crashed removals from a bag
//!
//! A crashed removal may take any value, which would make the model nondeterministic. Letting it
//! take the least value gives the same verdicts. Take a linearization in which each crashed removal
//! takes some value. Such a removal never completes, so real time allows it to move later. An extra
//! value never makes an insertion, a successful removal or another crashed removal illegal. So the
//! removal can move to just before the next removal that finds the bag empty, or be dropped if
//! there is none. The remaining crashed removals then form blocks, each with as many removals as
//! the bag has values at that point. A block empties the bag whichever value each of its removals
//! takes.

use labrys_history::{Operation, Value};

use super::container::{Container, Contents, Discipline, Vocabulary};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Mode,
    Property, Texts, Time,
};
use crate::builtin::inference::preexisting;
use crate::linearizable::Linearizable;
use crate::support::persistent::{Chain, Entries, Fifo};
use crate::types::class::Class;

pub(crate) static QUEUE: Declaration = Declaration {
    name: "queue",
    description: "first in, first out: enqueue, dequeue; --initial VALUES (default: [])",
    functions: &[
        Function::update(&["enqueue", "push"]),
        Function::query(&["dequeue", "pop"]).with_mode(Mode::ReadWrite),
    ],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: preexisting::inference(Queue::open),
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[] },
    property: Property::Linearizable {
        start: |initial| Queue::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

pub(crate) static STACK: Declaration = Declaration {
    name: "stack",
    description: "last in, first out: push, pop; --initial VALUES (default: [])",
    functions: &[
        Function::update(&["push", "enqueue"]),
        Function::query(&["pop", "dequeue"]).with_mode(Mode::ReadWrite),
    ],
    inference: Inference::Candidates {
        candidates: |operations| {
            preexisting::guess(preexisting::required(operations).into_iter().rev().collect())
        },
        is_plausible: |operations, _| preexisting::is_shown_early(operations),
        open: Some(Stack::open),
    },
    detection: Detection::IfItFits { only_if: only_pushes_and_pops, yields_to: &[] },
    property: Property::Linearizable {
        start: |initial| Stack::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    ..QUEUE
};

pub(crate) static PRIORITY_QUEUE: Declaration = Declaration {
    name: "priority-queue",
    description: "least value out first: insert, remove-min; --initial VALUES (default: [])",
    functions: &[
        Function::update(&["insert", "enqueue"]),
        Function::query(&["remove-min", "dequeue"]).with_mode(Mode::ReadWrite),
    ],
    inference: preexisting::inference(PriorityQueue::open),
    texts: Texts::Interpreted,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&QUEUE] },
    property: Property::Linearizable {
        start: |initial| PriorityQueue::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    ..QUEUE
};

pub(crate) static BAG: Declaration = Declaration {
    name: "bag",
    description: "a multiset: add, remove; --initial VALUES (default: [])",
    functions: &[
        Function::update(&["add", "enqueue"]),
        Function::query(&["remove", "dequeue"]).with_mode(Mode::ReadWrite),
    ],
    inference: preexisting::inference(Bag::open),
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&QUEUE] },
    property: Property::Linearizable {
        start: |initial| Bag::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    ..QUEUE
};

/// Returns whether the functions are those that are common for both queues and stacks.
fn only_pushes_and_pops(operations: &[Operation<'_>]) -> bool {
    operations.iter().all(|operation| matches!(operation.f(), "push" | "pop"))
}

/// The model `queue`.
pub type Queue = Container<FirstInFirstOut>;

/// FIFO order.
#[derive(Clone, Copy, Debug, Default)]
pub struct FirstInFirstOut;

impl Discipline for FirstInFirstOut {
    type State = Fifo<Value>;
    const VOCABULARY: &'static Vocabulary =
        &Vocabulary { model: &QUEUE, object: "queue", removed: "dequeued", next: Some("head") };
    const CLASS: Class = Class::Queue;
    const INITIAL_GO_FIRST: bool = true;

    fn may_remove_initial(_: &Fifo<Value>, _: Option<&Value>, _: &Value) -> bool {
        true
    }
}

impl Contents for Fifo<Value> {
    fn inserted(&self, value: &Value) -> Self {
        self.with(value.clone())
    }

    fn next(&self) -> Option<&Value> {
        self.first()
    }

    fn without_next(&self) -> Option<Self> {
        self.without_first()
    }

    fn values(&self) -> Vec<&Value> {
        self.iter().collect()
    }

    fn heap_bytes(&self) -> usize {
        self.own_bytes()
    }
}

/// The model `stack`.
pub type Stack = Container<LastInFirstOut>;

/// LIFO order.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastInFirstOut;

impl Discipline for LastInFirstOut {
    type State = Chain<Value>;
    const VOCABULARY: &'static Vocabulary =
        &Vocabulary { model: &STACK, object: "stack", removed: "popped", next: Some("top") };
    const CLASS: Class = Class::Stack;
    const INITIAL_GO_FIRST: bool = false;

    fn may_remove_initial(pushed: &Chain<Value>, _: Option<&Value>, _: &Value) -> bool {
        pushed.is_empty()
    }
}

impl Contents for Chain<Value> {
    fn inserted(&self, value: &Value) -> Self {
        self.with(value.clone())
    }

    fn next(&self) -> Option<&Value> {
        self.last()
    }

    fn without_next(&self) -> Option<Self> {
        self.without_last()
    }

    fn values(&self) -> Vec<&Value> {
        self.forwards()
    }

    fn heap_bytes(&self) -> usize {
        self.own_bytes()
    }
}

/// The model `priority-queue`.
pub type PriorityQueue = Container<LeastFirst>;

/// Removals return the least value in the order of [`Value`].
#[derive(Clone, Copy, Debug, Default)]
pub struct LeastFirst;

impl Discipline for LeastFirst {
    type State = Entries<Value, usize>;
    const VOCABULARY: &'static Vocabulary = &Vocabulary {
        model: &PRIORITY_QUEUE,
        object: "priority queue",
        removed: "removed",
        next: Some("least value"),
    };
    const CLASS: Class = Class::PriorityQueue;
    const INITIAL_GO_FIRST: bool = false;

    fn may_remove_initial(inserted: &Self::State, greatest: Option<&Value>, value: &Value) -> bool {
        // An initial value has been there at every removal, so it is not less than any of their
        // results.
        greatest <= Some(value) && inserted.next().is_none_or(|least| value <= least)
    }
}

impl Contents for Entries<Value, usize> {
    fn inserted(&self, value: &Value) -> Self {
        self.with_one_more(value)
    }

    fn next(&self) -> Option<&Value> {
        self.first().map(|(value, _)| value)
    }

    fn without_next(&self) -> Option<Self> {
        self.with_one_less(self.next()?)
    }

    fn values(&self) -> Vec<&Value> {
        self.iter().flat_map(|(value, &number)| std::iter::repeat_n(value, number)).collect()
    }

    fn heap_bytes(&self) -> usize {
        self.own_bytes()
    }
}

/// The model `bag`.
pub type Bag = Container<Unordered>;

/// Removals return any value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unordered;

impl Discipline for Unordered {
    type State = Entries<Value, usize>;
    const VOCABULARY: &'static Vocabulary =
        &Vocabulary { model: &BAG, object: "bag", removed: "removed", next: None };
    const CLASS: Class = Class::Bag;
    const INITIAL_GO_FIRST: bool = false;

    fn may_remove_initial(_: &Self::State, _: Option<&Value>, _: &Value) -> bool {
        true
    }

    fn remove(state: &Entries<Value, usize>, value: &Value) -> Option<Entries<Value, usize>> {
        state.with_one_less(value)
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::{Rng, Seed};
    use rand::RngExt as _;

    use crate::builtin::catalog::find;
    use crate::builtin::models::testing::{
        Answer, Called, Object, Op, Outcome, agrees_with_brute_force, recorded,
    };
    use crate::types::checker::Context;
    use crate::types::verdict::Validity;

    /// A container's name, its functions for insertion and removal, and the position of the next
    /// value in insertion order (`None` if any value may be next).
    type Kind = (&'static str, [&'static str; 2], fn(&[i64]) -> Option<usize>);

    const QUEUE: usize = 0;
    const STACK: usize = 1;
    const BAG: usize = 2;
    const PRIORITY_QUEUE: usize = 3;
    const KINDS: [Kind; 4] = [
        ("queue", ["enqueue", "dequeue"], |_| Some(0)),
        ("stack", ["push", "pop"], |values| Some(values.len() - 1)),
        ("bag", ["add", "remove"], |_| None),
        ("priority-queue", ["insert", "remove-min"], |values| {
            (0..values.len()).min_by_key(|&at| values[at])
        }),
    ];

    /// A container of numbers up to `MAX`. With a large `MAX`, values are mostly unique.
    struct Values<const KIND: usize, const MAX: i64>;

    impl<const KIND: usize, const MAX: i64> Object for Values<KIND, MAX> {
        /// In order of insertion.
        type State = Vec<i64>;
        const NAME: &'static str = KINDS[KIND].0;
        const OPERATIONS: usize = 7;

        fn start(rng: &mut Rng) -> (Value, Vec<i64>) {
            match rng.random_range(0..4) {
                0 => (Value::vector(vec![Value::Int(2), Value::Int(1)]), vec![2, 1]),
                _ => (Value::Nil, Vec::new()),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let [insert, remove] = KINDS[KIND].1;
            let (f, argument) = match rng.random_range(0..2) {
                0 => (insert, Value::Int(rng.random_range(1..=MAX))),
                _ => (remove, Value::Nil),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(state: &Vec<i64>, call: &Called) -> Vec<(Answer, Vec<i64>)> {
            if let Some(value) = call.argument.as_int() {
                return vec![(
                    Answer::Ok(Value::Int(value)),
                    [state.as_slice(), &[value]].concat(),
                )];
            }
            if state.is_empty() {
                return vec![
                    (Answer::Ok(Value::Nil), Vec::new()),
                    (Answer::Fail("empty"), Vec::new()),
                ];
            }
            let without = |position: usize| {
                let mut rest = state.clone();
                let value = rest.remove(position);
                (Answer::Ok(Value::Int(value)), rest)
            };
            let (.., next) = KINDS[KIND];
            match next(state) {
                Some(next) => vec![without(next)],
                None => (0..state.len()).map(without).collect(),
            }
        }
    }

    fn assert_model_is_correct<const KIND: usize>() {
        let (_, [insert, remove], _) = KINDS[KIND];
        let outcomes = format!("{insert}, {remove}, {remove} empty");
        agrees_with_brute_force::<Values<KIND, 4>>(&outcomes);
        agrees_with_brute_force::<Values<KIND, 100>>(&outcomes);
        assert_early_removal_is_detected::<KIND>();
    }

    fn assert_early_removal_is_detected<const KIND: usize>() {
        let (name, [_, remove], _) = KINDS[KIND];
        let validity = |ops: &[Op]| {
            let checked = find(name, None)
                .unwrap()
                .check_operations(&recorded(ops).operations(), &Context::default());
            checked.unwrap().validity
        };
        for number in 0..10 {
            let mut rng = Seed(0x1a26e).fork(name).fork_index(number).rng();
            let mut state = Vec::new();
            let operation = |number| {
                let call = Values::<KIND, { i64::MAX }>::call(&mut rng, number);
                let mut answers = Values::<KIND, { i64::MAX }>::answers(&state, &call);
                let (answer, after) = answers.swap_remove(rng.random_range(0..answers.len()));
                state = after;
                let at = 200 + 10 * number;
                let invoked = at - rng.random_range(0..100);
                let completed = at + rng.random_range(0..100);
                Op { call, outcome: Outcome::Answered(answer), invoked, completed }
            };
            let mut ops: Vec<Op> = (0..600).map(operation).collect();
            assert_eq!(validity(&ops), Validity::Valid, "{name} {number}");
            let returned_value = |op: &Op| match &op.outcome {
                Outcome::Answered(Answer::Ok(value)) => !value.is_nil(),
                _ => false,
            };
            let late = ops
                .iter()
                .rposition(|op| op.call.f == remove && returned_value(op))
                .expect("the history has a successful removal");
            (ops[late].invoked, ops[late].completed) = (0, 50);
            assert_eq!(validity(&ops), Validity::Invalid, "{name} {number}");
        }
    }

    #[test]
    fn the_model_of_a_queue_agrees_with_brute_force() {
        assert_model_is_correct::<QUEUE>();
    }

    #[test]
    fn the_model_of_a_stack_agrees_with_brute_force() {
        assert_model_is_correct::<STACK>();
    }

    #[test]
    fn the_model_of_a_bag_agrees_with_brute_force() {
        assert_model_is_correct::<BAG>();
    }

    #[test]
    fn the_model_of_a_priority_queue_agrees_with_brute_force() {
        assert_model_is_correct::<PRIORITY_QUEUE>();
    }
}
