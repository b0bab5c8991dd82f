//! Histories for the workload checkers. Each comes from a correct system, and ends with operations
//! that have a planted answer: an anomaly that the checker allows, or one that it forbids whatever
//! the initial state was.

use crate::data::Data;
use crate::history::{Call, Draw, History, Operation, Outcome, Timeline};
use crate::linearizable::{Object, System};
use crate::objects::collections::{Container, Discipline, Set};
use crate::objects::registers::{Accounts, Counter};

/// The process of the operations at the end of a history.
const LAST: usize = 30;

fn history(timeline: Timeline, initial: Data, draw: &Draw) -> Option<History> {
    Some(History {
        operations: timeline.operations,
        initial,
        is_valid: draw.is_valid,
        depends_on_initial: draw.is_valid && !draw.start.is_empty(),
        shows_update: true,
        needs_real_time: true,
        is_telling: true,
        oracle: None,
    })
}

/// The end of the history of one object.
struct Ending<'a, O> {
    /// All states of the object so far.
    states: &'a [O],
    /// Whether the ending must be valid.
    is_valid: bool,
    /// The operations so far.
    operations: Vec<Operation>,
    draw: &'a mut Draw,
}

/// Runs a correct system with unique values, and ends each object with the operations that `ending`
/// returns.
fn run<O: Object>(
    empty: O,
    draw: &mut Draw,
    ending: impl Fn(Ending<O>) -> Vec<(Call, Outcome)>,
) -> Option<History> {
    draw.repeats_values = false;
    let mut system = System::new(empty, draw);
    system.run(draw);
    let broken = draw.below(system.replicas.len());
    for (number, replica) in system.replicas.iter().enumerate() {
        let is_valid = draw.is_valid || number != broken;
        let operations = system.timeline.operations.clone();
        for (call, outcome) in
            ending(Ending { states: &replica.states, is_valid, operations, draw })
        {
            system.timeline.push_last(LAST, call.on(replica.key.clone()), outcome);
        }
    }
    history(system.timeline, system.initial, draw)
}

fn read(result: Data) -> (Call, Outcome) {
    (Call::new("read", Data::Nil), Outcome::of(result))
}

fn final_read(result: Data) -> (Call, Outcome) {
    (Call::new("read", Data::Nil).with("final", Data::Bool(true)), Outcome::of(result))
}

fn update(f: &'static str, argument: &Data) -> (Call, Outcome) {
    (Call::new(f, argument.clone()), Outcome::DONE)
}

/// A read may be stale, but must not show half of a transfer.
pub fn bank(draw: &mut Draw) -> Option<History> {
    run(Accounts::named(draw.value_shape), draw, |Ending { states, is_valid, draw, .. }| {
        let current = states.last().unwrap();
        let mut seen = draw.pick(states);
        if !is_valid {
            seen.balances[draw.below(2)] += draw.pick(&[-2, 1]);
        }
        vec![read(current.snapshot()), read(seen.snapshot())]
    })
}

/// An element may appear late, but must not be lost or duplicated.
pub fn set_full(draw: &mut Draw) -> Option<History> {
    run(
        Set::with(&["add", "add", "read"], false),
        draw,
        |Ending { states, is_valid, draw, .. }| {
            let members = &states.last().unwrap().members;
            let last = draw.value();
            let copies = if is_valid { 1 } else { draw.pick(&[0, 0, 2]) };
            let all = Data::list(members.iter().cloned().chain(vec![last.clone(); copies]));
            let last_read = if draw.chance(0.3) { final_read(all) } else { read(all) };
            vec![update("add", &last), read(Data::list(members.clone())), last_read]
        },
    )
}

/// A record may be duplicated and padded, but must not be lost.
pub fn record_append(draw: &mut Draw) -> Option<History> {
    run(
        Set::with(&["append", "append", "read"], false),
        draw,
        |Ending { states, is_valid, draw, .. }| {
            let [first, second] = [draw.value(), draw.value()];
            let added = [first.clone(), Data::Nil, first.clone()]
                .into_iter()
                .chain(is_valid.then(|| second.clone()));
            let records = states.last().unwrap().members.iter().cloned().chain(added);
            vec![update("append", &first), update("append", &second), read(Data::list(records))]
        },
    )
}

/// A read may miss the later of two writes, but not only the earlier one.
pub fn causal_reverse(draw: &mut Draw) -> Option<History> {
    run(
        Set::with(&["write", "write", "read"], false),
        draw,
        |Ending { states, is_valid, draw, .. }| {
            let [first, second] = [draw.value(), draw.value()];
            let seen = states.last().unwrap().members.iter().chain([if is_valid {
                &first
            } else {
                &second
            }]);
            vec![update("write", &first), update("write", &second), read(Data::list(seen.cloned()))]
        },
    )
}

/// A read may be stale, but a final read must have every acknowledged addition.
pub fn eventual_counter(draw: &mut Draw) -> Option<History> {
    let history = run(
        Counter::with(&["add", "add", "read"]),
        draw,
        |Ending { states, is_valid, .. }| {
            let total = states.last().unwrap().total;
            let last = Data::Int(if is_valid { total + 100 } else { total });
            vec![
                update("add", &Data::Int(100)),
                read(Data::Int(total)),
                final_read(last.clone()),
                final_read(last),
            ]
        },
    )?;
    Some(with_first_read(history, draw))
}

/// A read must have every acknowledged addition.
pub fn counter_bounds(draw: &mut Draw) -> Option<History> {
    let counter = Counter::with(&["add", "add", "read"]);
    let history = run(counter, draw, |Ending { states, is_valid, .. }| {
        let total = states.last().unwrap().total;
        let last = Data::Int(if is_valid { total + 100 } else { total });
        vec![update("add", &Data::Int(100)), read(last)]
    })?;
    Some(with_first_read(history, draw))
}

/// Adds a read before all additions, which shows the initial total. Without it, a lower one would
/// explain a loss.
fn with_first_read(mut history: History, draw: &mut Draw) -> History {
    for (number, key) in draw.objects().into_iter().enumerate() {
        let initial = if let Data::Map(by_key) = &history.initial {
            &by_key[number].1
        } else {
            &history.initial
        };
        let (call, outcome) = read(if initial.is_nil() { Data::Int(0) } else { initial.clone() });
        let start = 100 * (number + 1);
        history.operations.insert(
            number,
            Operation { process: LAST, start, end: Some(start + 50), call: call.on(key), outcome },
        );
    }
    history
}

/// Values may be dequeued in any order and more than once, but must not be lost.
pub fn total_queue(draw: &mut Draw) -> Option<History> {
    let queue = Container::new(Discipline::Any, ["enqueue", "dequeue"], draw);
    run(queue, draw, |Ending { states, is_valid, operations, draw }| {
        // Each dequeue with an unknown outcome can account for one missing value.
        let timeouts = operations.iter().filter(|operation| operation.outcome == Outcome::Unknown);
        let added: Vec<Data> = (0..=timeouts.count().min(2)).map(|_| draw.value()).collect();
        let mut drained = states.last().unwrap().values.clone();
        if is_valid {
            drained.extend(added.iter().rev().chain(&added[..1]).cloned());
        }
        let dequeue = |value| (Call::new("dequeue", Data::Nil), Outcome::of(value));
        let enqueues = added.iter().map(|value| update("enqueue", value));
        enqueues.chain(drained.into_iter().chain([Data::Nil]).map(dequeue)).collect()
    })
    .filter(|history| {
        history.operations.iter().filter(|operation| operation.outcome == Outcome::Unknown).count()
            <= 2
    })
}

/// Generates increasing identifiers, and then one that is `last` if the history must be valid, and
/// otherwise `wrong`.
fn identifiers(draw: &mut Draw, last: usize, wrong: usize) -> Option<History> {
    let mut timeline = Timeline::default();
    let keys = draw.objects();
    let generate = |key: &Option<Data>| Call::new("generate", Data::Nil).on(key.clone());
    for number in 2..5 {
        for key in &keys {
            let mishap = if number == 2 { None } else { draw.mishap() };
            let outcome = mishap.unwrap_or(Outcome::of(draw.value_shape.value(number)));
            timeline.push(timeline.idle_process(draw), generate(key), outcome, draw);
        }
    }
    let last = draw.value_shape.value(if draw.is_valid { last } else { wrong });
    timeline.push_last(LAST, generate(&draw.pick(&keys)), Outcome::of(last));
    history(timeline, Data::Nil, draw)
}

/// An identifier may be lower than an earlier one, but not equal to it.
pub fn unique_ids(draw: &mut Draw) -> Option<History> {
    identifiers(draw, 1, 2)
}

/// An identifier must be greater than all earlier ones.
pub fn monotonic_ids(draw: &mut Draw) -> Option<History> {
    let wrong = draw.pick(&[1, 2]);
    identifiers(draw, 9, wrong)
}

/// A reply may wrap its request in a message, but must not have another one.
pub fn echo(draw: &mut Draw) -> Option<History> {
    draw.repeats_values = false;
    let mut timeline = Timeline::default();
    let keys = draw.objects();
    let broken = draw.below(4);
    let is_wrapped = draw.chance(0.5);
    for number in 0..4 {
        let request = draw.value();
        let is_wrong = !draw.is_valid && number == broken;
        let echoed = if is_wrong { draw.value() } else { request.clone() };
        let reply = if is_wrapped {
            Data::record([("type", Data::text("echo_ok")), ("echo", echoed)])
        } else {
            echoed
        };
        let mishap = if number == broken { None } else { draw.mishap() };
        let call = Call::new("echo", request).on(draw.pick(&keys));
        timeline.push(
            timeline.idle_process(draw),
            call,
            mishap.unwrap_or(Outcome::of(reply)),
            draw,
        );
    }
    history(timeline, Data::Nil, draw)
}

/// Of the two inserts for a key, at most one may succeed.
pub fn write_skew(draw: &mut Draw) -> Option<History> {
    let mut timeline = Timeline::default();
    let keys = draw.objects();
    let broken = draw.pick(&keys);
    for key in keys {
        let mut outcomes = [Outcome::DONE, draw.mishap().unwrap_or(Outcome::Failed)];
        if !draw.is_valid && key == broken {
            outcomes[1] = Outcome::DONE;
        }
        outcomes.rotate_left(draw.below(2));
        for (row, outcome) in
            [[draw.value(), Data::Nil], [Data::Nil, draw.value()]].into_iter().zip(outcomes)
        {
            let call = Call::new("insert", Data::list(row)).on(key.clone());
            timeline.push(timeline.idle_process(draw), call, outcome, draw);
        }
    }
    history(timeline, Data::Nil, draw)
}

/// Offsets may have gaps, but a consumer must get every record once and in order.
pub fn kafka(draw: &mut Draw) -> Option<History> {
    draw.repeats_values = false;
    let mut timeline = Timeline::default();
    let keys = draw.named_keys(2);
    let old = |_| {
        (!draw.start.is_empty())
            .then(|| Data::list([Data::Int(0), draw.value_shape.value(90)]))
            .into_iter()
            .collect::<Vec<_>>()
    };
    let mut logs: Vec<Vec<Data>> = keys.iter().map(old).collect();
    let steps = |step: &[Data]| Data::list([Data::List(step.to_vec())]);
    for number in 0..6 {
        let log = number % keys.len();
        let value = draw.value();
        let record = Data::list([Data::count(2 * number + 1), value.clone()]);
        let send = |sent: Data| steps(&[Data::Name("send"), keys[log].clone(), sent]);
        let mishap = if number < 4 { draw.mishap() } else { None };
        if mishap.is_none() || mishap == Some(Outcome::Unknown) && draw.chance(0.5) {
            logs[log].push(record.clone());
        }
        let outcome = mishap.unwrap_or(Outcome::of(send(record)));
        timeline.push(timeline.idle_process(draw), Call::new("send", send(value)), outcome, draw);
    }
    if !draw.is_valid {
        let log = logs.last_mut().unwrap();
        let last = log.pop().unwrap();
        match draw.below(3) {
            0 => log.extend([last.clone(), last]),
            1 => log.push(Data::list([Data::Int(99), last.items()[1].clone()])),
            _ => log.push(Data::list([last.items()[0].clone(), draw.value_shape.value(99)])),
        }
    }
    let polled = Data::Map(keys.into_iter().zip(logs.into_iter().map(Data::List)).collect());
    let poll = Data::Name("poll");
    timeline.push_last(
        LAST,
        Call::new("poll", steps(std::slice::from_ref(&poll))),
        Outcome::of(steps(&[poll, polled])),
    );
    history(timeline, Data::Nil, draw)
}
