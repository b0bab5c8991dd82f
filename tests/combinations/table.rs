//! What is tested: for each model of Labrys, its generator and the cases in which no verdict is
//! expected.

use labrys_checker::ModelId;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::Guarantee;

use crate::data::Shape;
use crate::history::{Draw, History, Start};
use crate::linearizable::generate;
use crate::objects::collections::{Container, Discipline, List, Log, Set};
use crate::objects::locks::{FencedRegister, Kind, Leases, Lock};
use crate::objects::maps::{Interface, Store};
use crate::objects::registers::{Accounts, Counter, Register, SessionRegister, VersionedRegister};
use crate::transactions::Cells;
use crate::{sessions, transactions, workloads};

/// What happens without `--model`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detection {
    /// A history that has all these functions gets the model's verdict.
    By(&'static [&'static str]),
    /// A history that has all these functions may be refused, with a proposal to name this model.
    Proposed(&'static [&'static str]),
    /// The operations are those of another model, so the user must name this one.
    Never,
}

/// A model, possibly at a consistency level.
pub struct Subject {
    pub model: ModelId,
    pub level: Option<&'static str>,
    /// Returns a history, or `None` if this attempt has failed.
    pub generate: Box<dyn Fn(&mut Draw) -> Option<History> + Sync>,
    pub detection: Detection,
    /// The starts from which the model gives verdicts.
    pub starts: &'static [Start],
    /// The starts whose `--initial` the model refuses.
    pub refused_starts: &'static [Start],
    pub key_shapes: &'static [Shape],
    pub value_shapes: &'static [Shape],
    /// Whether the model refuses a file without times.
    pub needs_times: bool,
}

const EMPTY: &[Start] = &[Start::Empty, Start::Unstated];
const KNOWN: &[Start] = &[Start::Empty, Start::Unstated, Start::Given];
/// Unless it is told otherwise, Labrys assumes that a lock starts free: a release without an
/// acquisition is a common bug.
const NOT_FORGOTTEN: &[Start] = &[Start::Empty, Start::Unstated, Start::Given, Start::Unknown];
const PRELOADED: &[Start] = &[Start::Given, Start::Unknown, Start::Forgotten];
const NOT_GIVEN: &[Start] = &[Start::Empty, Start::Unstated, Start::Unknown, Start::Forgotten];

impl Subject {
    fn new(
        model: ModelId,
        detection: Detection,
        generate: impl Fn(&mut Draw) -> Option<History> + Sync + 'static,
    ) -> Subject {
        Subject {
            model,
            level: None,
            generate: Box::new(generate),
            detection,
            starts: Start::ALL,
            refused_starts: &[],
            key_shapes: Shape::ALL,
            value_shapes: Shape::ALL,
            needs_times: false,
        }
    }

    pub fn name(&self) -> String {
        let model = self.model.name();
        self.level.map_or(model.to_owned(), |level| format!("{model}@{level}"))
    }

    fn starting(self, starts: &'static [Start], refused_starts: &'static [Start]) -> Subject {
        Subject { starts, refused_starts, ..self }
    }

    fn without_initial_state(self) -> Subject {
        self.starting(EMPTY, &[Start::Given, Start::Unknown])
    }

    fn with_keys(self, key_shapes: &'static [Shape]) -> Subject {
        Subject { key_shapes, ..self }
    }

    fn with_values(self, value_shapes: &'static [Shape]) -> Subject {
        Subject { value_shapes, ..self }
    }
}

fn container(
    model: ModelId,
    discipline: Discipline,
    functions: &'static [&'static str; 2],
) -> Subject {
    Subject::new(model, Detection::By(functions), move |draw| {
        generate(Container::new(discipline, *functions, draw), draw)
    })
}

fn lock(model: ModelId, detection: Detection, kind: Kind) -> Subject {
    Subject::new(model, detection, move |draw| generate(Lock::new(kind), draw))
        .starting(NOT_FORGOTTEN, &[])
}

fn store(model: ModelId, detection: Detection, interface: Interface) -> Subject {
    Subject::new(model, detection, move |draw| generate(Store::new(interface, draw), draw))
}

/// Returns the subject for transactions at `level`, or at the default level.
fn isolation(cells: Cells, level: Option<&'static str>) -> Subject {
    let generate = move |draw: &mut Draw| {
        transactions::generate(cells, level.unwrap_or("strict-serializable"), draw)
    };
    let subject = match cells {
        Cells::Lists => Subject::new(ModelId::ListAppend, Detection::By(&["txn"]), generate)
            .starting(NOT_GIVEN, &[Start::Given]),
        Cells::Registers => Subject::new(ModelId::RwRegister, Detection::By(&["txn"]), generate),
    };
    Subject { level, ..subject }
}

fn subject(model: ModelId) -> Subject {
    use Detection::{By, Never, Proposed};
    let new = |detection, generate: fn(&mut Draw) -> Option<History>| {
        Subject::new(model, detection, generate)
    };
    match model {
        ModelId::Accounts => {
            new(By(&["read", "transfer"]), |draw| generate(Accounts::named(draw.value_shape), draw))
                .starting(PRELOADED, &[])
                .with_values(Shape::SCALAR)
        }
        ModelId::Bag => Subject {
            detection: Proposed(&["add", "remove"]),
            ..container(model, Discipline::Any, &["add", "remove"])
        },
        ModelId::Bank => {
            new(Never, workloads::bank).starting(PRELOADED, &[]).with_values(Shape::SCALAR)
        }
        ModelId::CasRegister => {
            new(By(&["read", "cas"]), |draw| generate(Register::with_cas(), draw))
        }
        ModelId::CausalReverse => new(Never, workloads::causal_reverse),
        ModelId::Counter => new(By(&["read", "add-and-get"]), |draw| {
            generate(Counter::with(&["add", "add-and-get", "decrement", "read", "read"]), draw)
        }),
        ModelId::CounterBounds => new(Never, workloads::counter_bounds),
        ModelId::Echo => new(By(&["echo"]), workloads::echo).without_initial_state(),
        ModelId::EventualCounter => new(Proposed(&["add", "read"]), workloads::eventual_counter),
        ModelId::FencedLock => lock(model, By(&["acquire", "release"]), Kind::Fenced),
        ModelId::FencedRegister => {
            new(By(&["acquire", "write-if-held"]), |draw| generate(FencedRegister::default(), draw))
        }
        ModelId::Kafka => new(By(&["send", "poll"]), workloads::kafka)
            .starting(NOT_GIVEN, &[Start::Given])
            .with_keys(Shape::SCALAR),
        ModelId::Kv => store(model, By(&["get", "put"]), Interface::SingleKeys),
        ModelId::Lease => Subject {
            needs_times: true,
            ..new(By(&["grant", "put"]), |draw| generate(Leases::default(), draw))
                .starting(&[Start::Empty, Start::Unstated, Start::Unknown], &[Start::Given])
        },
        ModelId::List => new(Proposed(&["append", "read"]), |draw| generate(List::default(), draw)),
        ModelId::ListAppend => isolation(Cells::Lists, None),
        ModelId::Log => new(By(&["send", "poll"]), |draw| generate(Log::default(), draw)),
        ModelId::LongFork => new(Never, transactions::long_fork).without_initial_state(),
        ModelId::MonotonicIds => {
            new(Never, workloads::monotonic_ids).without_initial_state().with_values(Shape::ORDERED)
        }
        ModelId::MultiRegister => store(model, By(&["txn"]), Interface::Transactions),
        ModelId::Mutex => lock(model, Proposed(&["acquire", "release"]), Kind::Mutex),
        ModelId::OrderedKv => {
            store(model, Proposed(&["put", "list"]), Interface::Ranges).with_keys(Shape::ORDERED)
        }
        ModelId::PriorityQueue => container(model, Discipline::Least, &["insert", "remove-min"])
            .with_values(Shape::ORDERED),
        ModelId::Queue => container(model, Discipline::Oldest, &["enqueue", "dequeue"]),
        ModelId::RecordAppend => new(Never, workloads::record_append),
        ModelId::ReentrantMutex => lock(model, Never, Kind::Reentrant),
        ModelId::Register => {
            new(By(&["read", "write"]), |draw| generate(Register::default(), draw))
        }
        ModelId::RwRegister => isolation(Cells::Registers, None),
        ModelId::Semaphore => lock(model, Proposed(&["acquire", "release"]), Kind::Semaphore)
            .starting(KNOWN, &[Start::Unknown]),
        ModelId::SessionRegister => {
            new(Never, |draw| generate(SessionRegister::holding(Default::default()), draw))
        }
        ModelId::Set => new(By(&["add", "contains"]), |draw| {
            generate(
                Set::with(&["add", "add", "remove", "contains", "read"], draw.chance(0.5)),
                draw,
            )
        }),
        ModelId::SetFull => new(Never, workloads::set_full),
        ModelId::Stack => Subject {
            detection: Proposed(&["push", "pop"]),
            ..container(model, Discipline::Newest, &["push", "pop"])
        },
        ModelId::TotalQueue => new(Never, workloads::total_queue),
        ModelId::UniqueIds => new(By(&["generate"]), workloads::unique_ids).without_initial_state(),
        ModelId::VersionedRegister => {
            new(Proposed(&["get", "put"]), |draw| generate(VersionedRegister::new(draw), draw))
        }
        ModelId::WriteSkew => new(By(&["insert"]), workloads::write_skew).without_initial_state(),
    }
}

/// Returns every model at its default level.
pub fn models() -> Vec<Subject> {
    ModelId::ALL.into_iter().map(subject).collect()
}

/// Returns every isolation level for both kinds of transactions, and every session guarantee.
pub fn levels() -> Vec<Subject> {
    let at_level = |level: Level| {
        [Cells::Lists, Cells::Registers].map(|cells| isolation(cells, Some(level.name())))
    };
    let with_guarantee = |guarantee: Guarantee| Subject {
        level: Some(guarantee.name()),
        ..Subject::new(ModelId::Register, Detection::By(&["read", "write"]), move |draw| {
            sessions::generate(guarantee, draw)
        })
    };
    Level::all().flat_map(at_level).chain(Guarantee::ALL.map(with_guarantee)).collect()
}
