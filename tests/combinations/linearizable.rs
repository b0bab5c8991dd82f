//! Histories of linearizable objects: a simulated system that may have a bug, and an oracle that
//! tries every order.

use crate::data::Data;
use crate::history::{Call, Draw, History, Operation, Outcome, Start, Timeline};

/// The reference implementation of a model. A value is a state.
pub trait Object: Clone + 'static {
    /// Whether one object holds all keys. Otherwise each key is an independent object.
    const HOLDS_KEYS: bool = false;

    /// Functions that return a new ID first, and matter only to the calls whose argument starts
    /// with it.
    const RETURNING_IDS: &[&str] = &[];

    /// Returns the states that `--initial` does not tell from this one.
    fn alike(&self) -> Vec<Self> {
        vec![self.clone()]
    }

    /// Returns whether the model allows only the [answers](Object::answers) of this object.
    fn is_exact(&self) -> bool {
        true
    }

    /// Returns a call that a client might make in this state.
    fn call(&self, process: usize, draw: &mut Draw) -> Call;

    /// Returns every legal outcome of `call`, with the next state. The most ordinary ones come
    /// first.
    fn answers(&self, process: usize, call: &Call) -> Vec<(Outcome, Self)>;

    /// Returns this empty object with some contents, and the argument of `--initial` that describes
    /// them.
    fn preloaded(&self, draw: &mut Draw) -> (Self, Data);

    /// Returns initial states of this empty object. If any state explains `operations`, one of
    /// these must.
    fn initial_states(&self, operations: &[&Operation]) -> Vec<Self>;
}

/// What the simulated system does wrong with one operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// It answers from an earlier state.
    Stale,
    /// It answers from a state that never existed.
    Phantom,
    /// It answers, but forgets the effect.
    Lost,
    /// It executes the operation twice.
    Repeated,
    /// It reports a failure, although the operation took effect.
    FalseFailure,
}

/// One independent object of a simulated system.
pub struct Replica<O> {
    pub key: Option<Data>,
    /// All its states so far, beginning with the initial one.
    pub states: Vec<O>,
}

impl<O> Replica<O> {
    pub fn state(&self) -> &O {
        self.states.last().unwrap()
    }
}

/// A simulated system and the operations that it has served.
pub struct System<O> {
    empty: O,
    pub replicas: Vec<Replica<O>>,
    /// The argument of `--initial`.
    pub initial: Data,
    pub timeline: Timeline,
}

impl<O: Object> System<O> {
    pub fn new(empty: O, draw: &mut Draw) -> System<O> {
        let mut replicas = Vec::new();
        let mut by_key = Vec::new();
        let mut initial = Data::Nil;
        for key in if O::HOLDS_KEYS { vec![None] } else { draw.objects() } {
            let (state, contents) = if draw.start.is_empty() {
                (empty.clone(), Data::Nil)
            } else {
                empty.preloaded(draw)
            };
            match &key {
                Some(key) => by_key.push((key.clone(), contents)),
                None => initial = contents,
            }
            replicas.push(Replica { key, states: vec![state] });
        }
        match by_key.first() {
            // One value stands for all keys, unless it is a map.
            Some((_, common)) if !matches!(common, Data::Map(_)) && draw.chance(0.3) => {
                let first = replicas[0].states.clone();
                replicas.iter_mut().for_each(|replica| replica.states.clone_from(&first));
                initial = common.clone();
            }
            Some(_) => initial = Data::Map(by_key),
            None => {}
        }
        System { empty, replicas, initial, timeline: Timeline::default() }
    }

    /// Serves a few operations correctly.
    pub fn run(&mut self, draw: &mut Draw) {
        for _ in 0..self.length(draw) {
            self.serve(None, draw);
        }
    }

    fn length(&self, draw: &mut Draw) -> usize {
        3 + 2 * self.replicas.len() + draw.below(4)
    }

    fn serve(&mut self, bug: Option<Bug>, draw: &mut Draw) {
        let process = self.timeline.idle_process(draw);
        let position = draw.below(self.replicas.len());
        let replica = &mut self.replicas[position];
        let current = replica.state().clone();
        let believed = match bug {
            Some(Bug::Stale) => draw.pick(&replica.states),
            Some(Bug::Phantom) => self.empty.preloaded(draw).0,
            Some(Bug::Lost | Bug::Repeated | Bug::FalseFailure) | None => current.clone(),
        };
        let mut call = believed.call(process, draw);
        call.key = call.key.or(replica.key.clone());
        let (answer, next) = answer(&believed, process, &call, draw);
        let (outcome, next) = match bug {
            Some(Bug::Stale | Bug::Phantom | Bug::Lost) => (answer, current),
            Some(Bug::Repeated) => (answer, self::answer(&next, process, &call, draw).1),
            Some(Bug::FalseFailure) => (Outcome::Failed, next),
            None => match draw.mishap() {
                None => (answer, next),
                Some(Outcome::Unknown) if draw.chance(0.6) => (Outcome::Unknown, next),
                Some(mishap) => (mishap, current),
            },
        };
        replica.states.push(next);
        self.timeline.push(process, call, outcome, draw);
    }

    /// Returns whether some object has results that none of its possible initial states gives all
    /// of.
    fn shows_update(&self, start: Start) -> bool {
        self.replicas.iter().any(|replica| {
            let is_relevant = |operation: &&Operation| {
                (O::HOLDS_KEYS || operation.call.key == replica.key)
                    && operation.outcome != Outcome::Failed
            };
            let operations: Vec<_> = self.timeline.operations.iter().filter(is_relevant).collect();
            let mut starts = replica.states[0].alike();
            if start.is_hidden() {
                starts.push(self.empty.clone());
                starts.extend(self.empty.initial_states(&operations));
            }
            let is_refused = |state: &O, Operation { process, call, outcome, .. }: &Operation| {
                *outcome != Outcome::Unknown
                    && state.answers(*process, call).iter().all(|(answer, _)| answer != outcome)
            };
            starts.iter().all(|state| operations.iter().any(|other| is_refused(state, other)))
        })
    }

    /// Returns whether the operations on each object are linearizable from one of the states that
    /// `starts` returns for it.
    fn is_valid_from(
        &self,
        all: &[Operation],
        starts: impl Fn(&Replica<O>, &[&Operation]) -> Vec<O>,
    ) -> bool {
        self.replicas.iter().all(|replica| {
            let is_relevant = |operation: &&Operation| {
                (O::HOLDS_KEYS || operation.call.key == replica.key)
                    && operation.outcome != Outcome::Failed
            };
            let operations: Vec<&Operation> = all.iter().filter(is_relevant).collect();
            starts(replica, &operations).iter().any(|state| is_linearizable(state, &operations))
        })
    }
}

fn answer<O: Object>(state: &O, process: usize, call: &Call, draw: &mut Draw) -> (Outcome, O) {
    let mut answers = state.answers(process, call);
    let position = if draw.chance(0.6) { 0 } else { draw.below(answers.len().min(3)) };
    answers.swap_remove(position)
}

/// Returns whether `operations` can follow `state` in some order that respects real time. Those
/// with an unknown outcome may be left out. O(n!).
fn is_linearizable<O: Object>(state: &O, operations: &[&Operation]) -> bool {
    if operations.iter().all(|operation| operation.outcome == Outcome::Unknown) {
        return true;
    }
    operations.iter().enumerate().any(|(position, next)| {
        let is_unknown = next.outcome == Outcome::Unknown;
        if operations.iter().any(|other| other.precedes(next)) {
            return false;
        }
        let mut rest = operations.to_vec();
        rest.remove(position);
        let mut answers = state.answers(next.process, &next.call);
        if is_unknown && O::RETURNING_IDS.contains(&next.call.f) {
            // Any other ID is as good as leaving the call out, and there are too many to try.
            let id = |data: &Data| data.items().first().unwrap_or(data).clone();
            answers.retain(|(outcome, _)| {
                rest.iter().any(|other| outcome.result().map(id) == Some(id(&other.call.argument)))
            });
        }
        answers.iter().any(|(outcome, after)| {
            (is_unknown || *outcome == next.outcome) && is_linearizable(after, &rest)
        })
    })
}

/// Generates a history of objects that are like `empty` when they are empty.
pub fn generate<O: Object>(empty: O, draw: &mut Draw) -> Option<History> {
    let mut system = System::new(empty, draw);
    // A bug need not make the history invalid. But it may leave only an implausible initial state
    // to explain it, and Labrys does not consider those unless it is told that the state is
    // unknown.
    let has_bug = !draw.is_valid || draw.start != Start::Forgotten && draw.chance(0.3);
    let length = system.length(draw);
    let buggy = draw.below(length);
    for position in 0..length {
        let bug = draw.pick(&[
            Bug::Stale,
            Bug::Stale,
            Bug::Phantom,
            Bug::Lost,
            Bug::Repeated,
            Bug::FalseFailure,
        ]);
        system.serve((has_bug && position == buggy).then_some(bug), draw);
    }
    let all = &system.timeline.operations;
    let actual = |replica: &Replica<O>, _: &[&Operation]| replica.states[0].alike();
    let from_actual = system.is_valid_from(all, actual);
    assert!(
        from_actual || has_bug,
        "the oracle rejects a correct history: {:#?}",
        system.timeline.operations
    );
    if from_actual && !draw.is_valid {
        return None;
    }
    let from_empty = system.is_valid_from(all, |_, _| vec![system.empty.clone()]);
    let from_any = from_empty
        || from_actual
        || system.is_valid_from(all, |_, operations| system.empty.initial_states(operations));
    Some(History {
        is_valid: if draw.start.is_hidden() { from_any } else { from_actual },
        depends_on_initial: from_any && !from_empty,
        shows_update: system.shows_update(draw.start),
        needs_real_time: true,
        is_telling: draw.start.is_empty() || !draw.is_valid || !from_empty,
        initial: system.initial.clone(),
        operations: all.clone(),
        oracle: if system.empty.is_exact() && !draw.start.is_hidden() {
            Some(Box::new(move |all| system.is_valid_from(all, actual)))
        } else {
            None
        },
    })
}
