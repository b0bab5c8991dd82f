//! Proptest strategies for values, events and valid histories.

use labrys_history::{Details, Event, EventKind, History, Process, Text, Value};
use proptest::prelude::*;

/// Generates strings, biased towards characters that are special in some format.
pub fn text() -> BoxedStrategy<String> {
    prop_oneof![
        4 => "[a-z][a-z-]{0,6}",
        2 => ".{0,6}",
        1 => "[\\PC\\n\\r\\t\\x00-\\x1f\"\\\\/:#$,;{}()\\[\\] ]{0,5}",
        1 => proptest::sample::select(vec![
            "", "nil", "true", "1", "-1", "1/2", "1.5M", "0x1f", "1.5", "##NaN", ":a", "a/b", "/",
            "'", "$keyword", "$map", "$extra", "index", "time_ns", "kind", "key", "type", "process",
            "f", "value", "time", "error", "labrys/keyword", "labrys/tagged", "labrys/extra",
            "labrys/independent", "_", "#_", "a\u{a0}b", "ü", "🪓", "\u{2028}", "\u{feff}",
            "nemesis", "NaN", "inf", "+", "-", "+a", "-0", "N", "..",
        ])
        .prop_map(str::to_owned),
    ]
    .boxed()
}

fn shared_text() -> impl Strategy<Value = Text> {
    text().prop_map(Text::from)
}

/// Generates integers beyond 64 bits, in canonical form.
fn big_integer() -> impl Strategy<Value = Value> {
    ("-?[1-9][0-9]{18,40}").prop_map(|digits| Value::integer(&digits).expect("these are digits"))
}

/// Generates floats. NaN payloads are excluded, because no format keeps them.
fn float() -> impl Strategy<Value = Value> {
    prop_oneof![
        any::<f64>().prop_map(|number| if number.is_nan() { f64::NAN } else { number }),
        proptest::sample::select(vec![
            0.0,
            -0.0,
            1.0,
            1e16,
            -1e300,
            f64::MIN_POSITIVE,
            f64::NAN,
            f64::INFINITY
        ]),
        Just(f64::NEG_INFINITY),
    ]
    .prop_map(Value::Float)
}

fn scalar() -> impl Strategy<Value = Value> {
    prop_oneof![
        2 => Just(Value::Nil),
        1 => any::<bool>().prop_map(Value::Bool),
        4 => any::<i64>().prop_map(Value::Int),
        2 => (-9_i64..10).prop_map(Value::Int),
        1 => big_integer(),
        1 => "-?[0-9]{1,20}\\.[0-9]{1,25}(e-?[0-9]{1,2})?"
            .prop_map(|text| Value::decimal(&text).expect("a number")),
        2 => float(),
        2 => shared_text().prop_map(Value::string),
        2 => shared_text().prop_map(Value::keyword),
        2 => shared_text().prop_map(Value::Symbol),
        2 => any::<char>().prop_map(Value::Char),
        1 => proptest::sample::select(vec![
            'u', 'n', '\n', ' ', '(', '\\', '\u{8}', '\u{85}', '\u{3000}', ',', ';', 'o',
        ])
        .prop_map(Value::Char),
    ]
}

/// Generates values that satisfy the invariants of [`Value`].
pub fn value() -> BoxedStrategy<Value> {
    scalar()
        .prop_recursive(4, 24, 4, |inside| {
            let elements = || prop::collection::vec(inside.clone(), 0..4);
            prop_oneof![
                elements().prop_map(|elements| Value::List(elements.into())),
                elements().prop_map(Value::vector),
                elements().prop_map(|elements| Value::Set(elements.into())),
                prop::collection::vec((inside.clone(), inside.clone()), 0..4).prop_map(Value::map),
                prop::collection::vec(
                    (shared_text().prop_map(Value::string), inside.clone()),
                    0..4
                )
                .prop_map(Value::map),
                (shared_text(), inside.clone()).prop_map(|(tag, value)| Value::tagged(tag, value)),
            ]
        })
        .boxed()
}

fn kind() -> impl Strategy<Value = EventKind> {
    proptest::sample::select(vec![
        EventKind::Invoke,
        EventKind::Ok,
        EventKind::Fail,
        EventKind::Info,
    ])
}

/// Generates nemesis and observer events. Unlike client events, they need not pair up as invocation
/// and completion.
pub fn named_event() -> impl Strategy<Value = Event> {
    let extra = prop::collection::vec((shared_text(), value()), 0..3);
    (
        (any::<u64>(), 0..u64::MAX, any::<bool>(), kind(), text()),
        prop::option::of(value()),
        value(),
        prop::option::of(value()),
        extra,
    )
        .prop_map(|((index, time_ns, is_nemesis, kind, f), key, value, error, extra)| Event {
            index,
            time_ns,
            process: if is_nemesis { Process::nemesis() } else { Process::observer() },
            kind,
            f: f.into(),
            key,
            value,
            details: Details::new(error, extra),
        })
}

/// Generates single events of any process.
pub fn event() -> impl Strategy<Value = Event> {
    (named_event(), prop::option::of(any::<u64>()), text()).prop_map(|(mut event, number, name)| {
        event.process = match number {
            Some(number) => Process::Client(number),
            // A numeric string would be read as a number.
            None if name.parse::<u64>().is_ok() => Process::nemesis(),
            None => Process::Named(name.into()),
        };
        event
    })
}

/// One step of a generated history: the process, the time delta, the index gap, the outcome and the
/// payload.
type GeneratedEvent = (u8, u32, u8, EventKind, Event);

/// Generates valid histories of up to `max_events` events. After an operation completes with
/// `info`, its client continues under a new process number.
pub fn history(max_events: usize) -> impl Strategy<Value = History> {
    let step = (
        0_u8..6,
        prop_oneof![Just(0), any::<u32>()],
        prop_oneof![9 => Just(0), 1 => any::<u8>()],
        kind(),
        event(),
    );
    prop::collection::vec(step, 0..max_events).prop_map(|steps| {
        History::new(events(steps)).expect("the generated events are a valid history")
    })
}

fn events(steps: Vec<GeneratedEvent>) -> Vec<Event> {
    let mut numbers = [0_u64, 1, 2, 3, 4];
    let mut open: [Option<Event>; 5] = Default::default();
    let mut index = 0;
    let mut time_ns = 0;
    let mut events = Vec::new();
    for (thread, time_passes_ns, skip, kind, mut event) in steps {
        time_ns += u64::from(time_passes_ns);
        index += u64::from(skip);
        (event.index, event.time_ns) = (index, time_ns);
        index += 1;
        if let Some(slot) = open.get_mut(usize::from(thread)) {
            let number = &mut numbers[usize::from(thread)];
            event.process = Process::Client(*number);
            match slot.take() {
                Some(invocation) => {
                    event.f = invocation.f;
                    event.kind = if kind == EventKind::Invoke { EventKind::Ok } else { kind };
                    *number += if event.kind == EventKind::Info { 5 } else { 0 };
                }
                None => {
                    event.kind = EventKind::Invoke;
                    *slot = Some(event.clone());
                }
            }
        } else {
            event.process = Process::nemesis();
        }
        events.push(event);
    }
    events
}
