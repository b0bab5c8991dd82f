//! Operations of one function must be recorded alike.
//!
//! If some say that they succeeded and others say nothing, the silence may be a `false` that Go or
//! Protocol Buffers left out, or the null with which Redis refuses a `SET NX`. Nothing is inferred
//! from that: the file is refused.

use std::collections::BTreeMap;

use crate::diagnostic::{Diagnostic, visible};
use crate::functions::{is_update, stores_argument};
use crate::order::Origin;
use crate::{Event, EventKind, FOUND, Part, ReadOptions, Text, Value};

/// Whether some operation has a property, and the offset of the first that lacks it.
#[derive(Clone, Copy, Default)]
struct Presence {
    is_seen: bool,
    lacking: Option<usize>,
}

impl Presence {
    fn add(&mut self, has: bool, origin: Origin) {
        if has {
            self.is_seen = true;
        } else {
            self.lacking.get_or_insert(origin.offset);
        }
    }
}

#[derive(Default)]
struct Shape {
    argument: Presence,
    late_argument: Presence,
    result: Presence,
    result_field: Presence,
    success: Presence,
    /// The offset of the first operation whose `result` is the number in its argument.
    repeated_number: Option<usize>,
    /// By the model's fields that the operation has, one bit for each. A conditional write may be
    /// acknowledged although a plain one is not.
    acknowledgements: BTreeMap<u32, Presence>,
}

/// The shape of each function.
#[derive(Default)]
pub(crate) struct Shapes {
    functions: BTreeMap<Text, Shape>,
    /// A write whose `expected` is null lacks this.
    no_expected: Presence,
}

pub(crate) fn says_ok(value: &Value) -> bool {
    value.as_text().is_some_and(|text| text.eq_ignore_ascii_case("ok"))
}

fn is_empty(value: &Value) -> bool {
    value.is_nil() || value.as_text() == Some("")
}

fn model_fields(invocation: &Event, options: &ReadOptions) -> u32 {
    let set = invocation
        .extra()
        .iter()
        .filter(|(_, value)| !is_empty(value) && *value != Value::Bool(false));
    let positions = set.filter_map(|(name, _)| {
        options.model_fields.iter().position(|field| crate::options::is_same_name(field, name))
    });
    positions.fold(0, |bits, position| bits | 1 << position)
}

impl Shapes {
    /// Adds an operation. It `is_late` if only its completion had the argument.
    pub(crate) fn add(
        &mut self,
        invocation: &Event,
        completion: Option<&Event>,
        origin: Origin,
        is_late: bool,
        options: &ReadOptions,
    ) {
        let Event { f, value: argument, .. } = invocation;
        let recorded = origin.recorded;
        let kind = completion.map_or(EventKind::Info, |event| event.kind);
        if kind == EventKind::Fail {
            return;
        }
        let shape = match self.functions.get_mut(f) {
            Some(shape) => shape,
            None => self.functions.entry(f.clone()).or_default(),
        };
        shape.argument.add(recorded.argument, origin);
        if is_late || argument.is_nil() && kind == EventKind::Info {
            shape.late_argument.add(is_late, origin);
        }
        let Some(Event { value: result, .. }) =
            completion.filter(|event| kind == EventKind::Ok && event.field(FOUND).is_none())
        else {
            return;
        };
        shape.success.add(recorded.success, origin);
        if options.keep_fields {
            return;
        }
        shape.result.add(recorded.result, origin);
        let is_echo = result == argument;
        if is_echo && recorded.result_field && result.as_int().is_some() {
            shape.repeated_number.get_or_insert(origin.offset);
        }
        if !recorded.expected || matches!(&**f, "put" | "write") {
            self.no_expected.add(!recorded.expected, origin);
        }
        if !(stores_argument(f) || matches!(&**f, "create" | "acquire")) {
            let only_writes =
                f == "txn" && crate::MicroOp::all_in(argument).all(|step| step.f != "r");
            let shows_result = recorded.result && (recorded.result_field || !result.is_nil());
            if !is_update(f) && !only_writes && shows_result {
                shape.result_field.add(recorded.result_field, origin);
            }
            return;
        }
        let is_token = f == "acquire" && result.as_int().is_some();
        let repeats = is_echo && recorded.result_field && !is_empty(result);
        let acknowledges = says_ok(result) || *result == Value::Bool(true) || is_token || repeats;
        if acknowledges != is_echo || repeats || is_empty(result) {
            shape
                .acknowledgements
                .entry(model_fields(invocation, options))
                .or_default()
                .add(acknowledges, origin);
        }
    }

    /// Fails at the first operation that lacks what another one has.
    pub(crate) fn check(&self) -> Result<(), Diagnostic> {
        let silent =
            "returned nothing, although others were acknowledged. Record the outcome of each";
        let mut rules = vec![(
            "write",
            self.no_expected,
            "has null in `expected`. If it needs an absent key, it is a cas",
        )];
        for (f, shape) in &self.functions {
            rules.extend([
                (
                    &**f,
                    shape.success,
                    "has no status, although others say that they succeeded. Record the outcome \
                     of each",
                ),
                (
                    f,
                    shape.late_argument,
                    "may have taken effect, but has no argument. Record that in the invocation",
                ),
                (
                    f,
                    shape.result_field,
                    "has no `result`, although others have one. Record it, as null if there is \
                     none",
                ),
            ]);
            for (fields, presence) in &shape.acknowledgements {
                let is_seen = shape
                    .acknowledgements
                    .iter()
                    .any(|(fewer, other)| other.is_seen && fewer & !fields == 0);
                rules.push((f, Presence { is_seen, ..*presence }, silent));
            }
            // No model sees a drain, only its dequeues.
            if f == "drain" {
                rules.push((
                    f,
                    Presence { is_seen: true, ..shape.result },
                    "has succeeded, but has no `result`",
                ));
            }
        }
        let broken = rules
            .into_iter()
            .filter(|(_, presence, _)| presence.is_seen)
            .filter_map(|(f, presence, problem)| Some((presence.lacking?, f, problem)));
        broken.min().map_or(Ok(()), |(offset, f, problem)| {
            Err(Diagnostic::new(offset, format!("this {} {problem}", visible(f))))
        })
    }

    /// Returns [`Source::repeated_numbers`](crate::Source::repeated_numbers).
    pub(crate) fn repeated_numbers(&self) -> Vec<(usize, Text)> {
        let functions = self.functions.iter();
        functions.filter_map(|(f, shape)| Some((shape.repeated_number?, f.clone()))).collect()
    }

    /// Returns the offset of the first operation of each function that lacks a part, in order.
    pub(crate) fn missing(&self) -> Vec<(usize, Text, Part)> {
        let mut missing = Vec::new();
        for (f, shape) in &self.functions {
            missing
                .extend(shape.argument.lacking.map(|offset| (offset, f.clone(), Part::Argument)));
            missing.extend(shape.result.lacking.map(|offset| (offset, f.clone(), Part::Result)));
        }
        missing.sort_unstable();
        missing
    }
}
