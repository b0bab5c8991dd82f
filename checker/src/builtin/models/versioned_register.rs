//! The model `versioned-register`: one value for each key, with conditional writes.
//!
//! The functions are `get` (or `read`), `put` (or `write`), `create` (put if absent),
//! `cas [expected new]` and `delete`. A missing key reads as nil. Extra fields of an operation
//! carry conditions and versions; their names are matched ignoring case, `-` and `_`.
//!
//! The schemes:
//!
//! - Counter: the version is 0 while the key is missing, and each write adds 1. The condition of a
//!   write or delete is `version` or `if_version`. A read returns `version`, and a write
//!   `new_version`.
//! - Opaque: an ETag identifies one value of its key, and `*` matches any value. The condition is
//!   `if_match` or `if_none_match`. Results have `etag`.
//! - Increasing: each change gets a greater revision, and 0 stands for a missing key. The condition
//!   is `if_revision`. Results have `revision`.
//! - Existence: the condition is `if_absent` (`nx`) or `if_present` (`xx`). `delete` may return a
//!   boolean, 0 or 1.
//!
//! A write whose condition did not hold ends as `fail` with the error `precondition-failed`, or
//! returns `false` or 0. Such a rejection counts as an observation of the state, and so does the
//! error `not-found`. If a write with an unknown outcome takes effect, the key's ETag and revision
//! are unknown until a later operation returns them. So is the version of an initial value.
//!
//! The revisions of different keys are not compared, because only some stores draw them from one
//! counter.

use std::collections::BTreeSet;
use std::sync::Arc;

use labrys_history::{Completion, Operation, Part, Text, Value};
use rustc_hash::FxHashMap;

use super::map::KV;
use super::register::{CAS_REGISTER, PRECONDITION_FAILED, REGISTER};
use super::register_initial;
use super::shape::{self, field, field_in};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Mode,
    Property, Texts, Time,
};
use crate::builtin::inference;
use crate::linearizable::Linearizable;
use crate::types::access::{Access, Effect};
use crate::types::initial::{Candidates, never_observed};
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static VERSIONED_REGISTER: Declaration = Declaration {
    name: "versioned-register",
    description: "get, put, cas, delete with conditions on `version`, `etag` or `revision`; \
        --initial VALUE (default: nil)",
    functions: &[
        Function::query(&["get", "read"]).with_fields(&[], STAMPS),
        Function::call(&["put", "write"])
            .requiring(&[Part::Argument])
            .with_fields(CONDITIONS, STAMPS),
        Function::call(&["create"])
            .requiring(&[Part::Argument])
            .with_mode(Mode::Conditional)
            .with_fields(CONDITIONS, STAMPS),
        Function::call(&["cas"])
            .requiring(&[Part::Argument])
            .with_mode(Mode::Conditional)
            .with_fields(CONDITIONS, STAMPS),
        Function::query(&["delete"])
            .requiring(&[])
            .with_mode(Mode::Write)
            .with_fields(CONDITIONS, STAMPS),
    ],
    fields: &[
        "etag",
        "if_absent",
        "if_match",
        "if_none_match",
        "if_present",
        "if_revision",
        "if_version",
        "new_version",
        "nx",
        "revision",
        "version",
        "xx",
    ],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates: guesses,
        is_plausible: register_initial::is_plausible,
        open: Some(open),
    },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits {
        only_if: |_| true,
        yields_to: &[&KV, &CAS_REGISTER, &REGISTER],
    },
    property: Property::Linearizable {
        start: |initial| Ok(Linearizable::new(VersionedRegister::new(initial))),
        levels: Levels::None,
    },
    not_checked: &[],
};

const CONDITIONS: &[&str] = &[
    "if_absent",
    "if_match",
    "if_none_match",
    "if_present",
    "if_revision",
    "if_version",
    "nx",
    "version",
    "xx",
];
const STAMPS: &[&str] = &["etag", "new_version", "revision", "version"];

/// The model `versioned-register`.
#[derive(Clone, Debug)]
pub struct VersionedRegister {
    initial: Value,
    /// For each key and ETag, the first value that was returned with that ETag.
    tagged: Arc<FxHashMap<(Option<Value>, Value), Value>>,
}

/// The state of one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Versioned {
    value: Value,
    /// The version if it is known, and otherwise the number of writes so far.
    version: i64,
    /// While the version is unknown: the initial versions that rejections have ruled out.
    ruled_out: Option<BTreeSet<i64>>,
    etag: Option<Value>,
    /// The revision if it is known, and otherwise a lower bound.
    revision: i64,
    is_revision_known: bool,
}

/// A statement about a [`Versioned`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Fact {
    Value(Value),
    Exists(bool),
    Version(i64),
    /// The key has this ETag. The second field is the value that the ETag identifies, if the
    /// history reveals it.
    Etag(Value, Option<Value>),
    OtherEtag(Value),
    Revision(i64),
}

/// An operation on a [`VersionedRegister`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct VersionedCall {
    f: &'static str,
    /// The conditions of a write.
    conditions: Vec<Fact>,
    /// Whether some condition was false. Nothing is written then.
    is_rejected: bool,
    /// Facts that the result implies about the state before the call.
    before: Vec<Fact>,
    /// The new value; nil for a delete.
    written: Option<Value>,
    /// Facts that the result implies about the state after the call.
    after: Vec<Fact>,
}

impl Versioned {
    /// Returns this state updated with the ETag or revision that `fact` reveals, or `None` if
    /// `fact` is false.
    fn assume(self, fact: &Fact) -> Option<Versioned> {
        let exists = !self.value.is_nil();
        match fact {
            Fact::Value(value) => (*value == self.value).then_some(self),
            Fact::Exists(expected) => (*expected == exists).then_some(self),
            &Fact::Version(version) => {
                let fits = match &self.ruled_out {
                    Some(ruled_out) => {
                        version >= self.version && !ruled_out.contains(&(version - self.version))
                    }
                    None => version == self.version,
                };
                fits.then_some(Versioned { version, ruled_out: None, ..self })
            }
            Fact::Etag(etag, value) => {
                let fits = self.etag.as_ref().is_none_or(|own| own == etag)
                    && value.as_ref().is_none_or(|value| *value == self.value);
                (exists && fits).then(|| Versioned { etag: Some(etag.clone()), ..self })
            }
            Fact::OtherEtag(etag) => (self.etag.as_ref() != Some(etag)).then_some(self),
            Fact::Revision(0) if !exists => Some(self),
            &Fact::Revision(revision) => {
                let fits = revision == self.revision
                    || (revision > self.revision && !self.is_revision_known);
                fits.then_some(Versioned { revision, is_revision_known: true, ..self })
            }
        }
    }

    fn may_contradict(&self, fact: &Fact) -> bool {
        let exists = !self.value.is_nil();
        match fact {
            Fact::Etag(..) | Fact::OtherEtag(_) if exists && self.etag.is_none() => true,
            Fact::Revision(revision) if !self.is_revision_known && (exists || *revision != 0) => {
                true
            }
            _ => self.clone().assume(fact).is_none(),
        }
    }

    /// Returns this state after a rejection, or `None` if all `conditions` are certainly true.
    fn reject(mut self, conditions: &[Fact]) -> Option<Versioned> {
        if !conditions.iter().any(|fact| self.may_contradict(fact)) {
            let version = conditions.iter().find_map(Fact::version)?;
            self.ruled_out.as_mut()?.insert(version - self.version);
        }
        Some(self)
    }

    fn write(self, value: &Value) -> Versioned {
        if value.is_nil() && self.value.is_nil() {
            // Some systems assign a revision even to the delete of a missing key.
            return Versioned { is_revision_known: false, ..self };
        }
        let (version, ruled_out) = if value.is_nil() {
            (0, None)
        } else {
            (self.version.saturating_add(1), self.ruled_out)
        };
        let revision = self.revision.saturating_add(1);
        Versioned {
            value: value.clone(),
            version,
            ruled_out,
            etag: None,
            revision,
            is_revision_known: false,
        }
    }
}

impl Fact {
    fn version(&self) -> Option<i64> {
        if let Fact::Version(version) = self { Some(*version) } else { None }
    }

    /// Returns the value that the key holds if this is true, if that follows.
    fn value(&self) -> Option<&Value> {
        match self {
            Fact::Value(value) | Fact::Etag(_, Some(value)) => Some(value),
            Fact::Exists(false) => Some(&Value::Nil),
            Fact::Exists(true)
            | Fact::Version(_)
            | Fact::Etag(_, None)
            | Fact::OtherEtag(_)
            | Fact::Revision(_) => None,
        }
    }
}

impl std::fmt::Display for Fact {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Fact::Value(value) => write!(formatter, "{value}"),
            Fact::Exists(exists) => formatter.write_str(if *exists { "present" } else { "absent" }),
            Fact::Version(version) => write!(formatter, "version {version}"),
            Fact::Etag(etag, _) => write!(formatter, "ETag {etag}"),
            Fact::OtherEtag(etag) => write!(formatter, "not ETag {etag}"),
            Fact::Revision(revision) => write!(formatter, "revision {revision}"),
        }
    }
}

impl VersionedRegister {
    /// Creates a register that holds `initial`, at any version unless it is nil.
    #[must_use]
    pub fn new(initial: &Value) -> VersionedRegister {
        VersionedRegister { initial: initial.clone(), tagged: Arc::default() }
    }

    fn etag(&self, operation: &Operation, etag: &Value) -> Fact {
        Fact::Etag(
            etag.clone(),
            self.tagged.get(&(operation.key().cloned(), etag.clone())).cloned(),
        )
    }

    fn conditions(&self, operation: &Operation) -> Result<Vec<Fact>, ModelError> {
        let is_any = |etag: &Value| etag.as_text() == Some("*");
        let given = |name| integer(operation, operation.fields(), name);
        let version = given("version")?;
        let if_version = given("if_version")?;
        if let Some(version) = version
            && if_version.is_some_and(|other| other != version)
        {
            let expected = "one condition on the version (if `version` is the result, add --field \
                version=new_version)";
            return Err(VERSIONED_REGISTER.wrong_field(operation, expected, &version.into()));
        }
        let mut facts = Vec::new();
        facts.extend(version.or(if_version).map(Fact::Version));
        facts.extend(given("if_revision")?.map(Fact::Revision));
        let matches =
            |etag| if is_any(etag) { Fact::Exists(true) } else { self.etag(operation, etag) };
        facts.extend(field(operation, "if_match").map(matches));
        let differs = |etag: &Value| {
            if is_any(etag) { Fact::Exists(false) } else { Fact::OtherEtag(etag.clone()) }
        };
        facts.extend(field(operation, "if_none_match").map(differs));
        for (name, exists) in
            [("if_absent", false), ("nx", false), ("if_present", true), ("xx", true)]
        {
            if shape::flag(&VERSIONED_REGISTER, operation, name)? {
                facts.push(Fact::Exists(exists));
            }
        }
        Ok(facts)
    }

    /// Returns the facts in the fields of a result, other than `version`.
    fn returned(&self, operation: &Operation) -> Result<Vec<Fact>, ModelError> {
        let fields = operation.result_fields();
        let mut facts = Vec::new();
        facts.extend(integer(operation, fields, "new_version")?.map(Fact::Version));
        facts.extend(field_in(fields, "etag").map(|etag| self.etag(operation, etag)));
        facts.extend(integer(operation, fields, "revision")?.map(Fact::Revision));
        Ok(facts)
    }

    fn read(&self, operation: &Operation) -> Result<Meaning<VersionedCall>, ModelError> {
        let after = match operation.result() {
            Some(value) => {
                let mut facts = vec![Fact::Value(value.clone())];
                facts.extend(
                    integer(operation, operation.result_fields(), "version")?.map(Fact::Version),
                );
                facts.extend(self.returned(operation)?);
                facts
            }
            None if shape::failed_with(operation, shape::NOT_FOUND) => vec![Fact::Exists(false)],
            None => return Ok(Meaning::Nothing),
        };
        Ok(Meaning::Completed(VersionedCall { f: "get", after, ..VersionedCall::default() }))
    }

    fn update(
        &self,
        operation: &Operation,
        mut call: VersionedCall,
    ) -> Result<Meaning<VersionedCall>, ModelError> {
        call.conditions.extend(self.conditions(operation)?);
        match operation.completion() {
            Completion::Info { .. } => return Ok(Meaning::Crashed(call)),
            Completion::Fail { .. } if shape::failed_with(operation, shape::NOT_FOUND) => {
                let before = vec![Fact::Exists(false)];
                call = VersionedCall { f: call.f, before, ..VersionedCall::default() };
            }
            Completion::Fail { .. } => {
                if call.conditions.is_empty() || !shape::failed_with(operation, PRECONDITION_FAILED)
                {
                    return Ok(Meaning::Nothing);
                }
                call.is_rejected = true;
            }
            Completion::Ok { value, .. } => {
                let answer =
                    if value == operation.value() { None } else { shape::as_yes_or_no(value) };
                match answer {
                    Some(false) if !call.conditions.is_empty() => call.is_rejected = true,
                    Some(existed) if call.f == "delete" => call.before.push(Fact::Exists(existed)),
                    Some(true) => {}
                    None if value.is_nil() || value == operation.value() => {}
                    Some(false) | None => {
                        let expected = "nothing, or whether its condition held";
                        return Err(VERSIONED_REGISTER.wrong_result(operation, expected, value));
                    }
                }
                if !call.is_rejected {
                    call.after = self.returned(operation)?;
                    call.after.extend(created_version(operation)?.map(Fact::Version));
                }
            }
        }
        Ok(Meaning::Completed(call))
    }
}

/// Returns the `version` of a write's completion, unless it repeats that of the invocation, or is
/// Go's 0 for a field that was not set.
fn created_version(operation: &Operation) -> Result<Option<i64>, ModelError> {
    let given = integer(operation, operation.fields(), "version")?;
    match integer(operation, operation.result_fields(), "version")? {
        Some(0) if given.is_none() && operation.f() != "delete" => {
            Err(VERSIONED_REGISTER.wrong_result(operation, "a version from 1", &Value::Int(0)))
        }
        returned => Ok(returned.filter(|&version| version != 0 && Some(version) != given)),
    }
}

fn integer(
    operation: &Operation,
    fields: &[(Text, Value)],
    name: &str,
) -> Result<Option<i64>, ModelError> {
    let wrong =
        |value| VERSIONED_REGISTER.wrong_field(operation, "an integer version or revision", value);
    field_in(fields, name).map(|value| value.as_int().ok_or_else(|| wrong(value))).transpose()
}

/// Returns the key's value after a successful read or write.
fn value_after<'h>(operation: &Operation<'h>) -> Option<&'h Value> {
    let result = operation.result()?;
    match operation.f() {
        "get" | "read" => Some(result),
        _ if shape::as_yes_or_no(result) == Some(false) => None,
        "put" | "write" | "create" => Some(operation.value()),
        "cas" => operation.value().as_sequence()?.get(1),
        _ => None,
    }
}

impl Model for VersionedRegister {
    type State = Versioned;
    type Call = VersionedCall;

    fn name(&self) -> &str {
        VERSIONED_REGISTER.name
    }

    fn init(&self) -> Versioned {
        // The first write may get revision 0.
        let is_revision_known = self.initial.is_nil();
        let ruled_out = (!self.initial.is_nil()).then(BTreeSet::new);
        Versioned {
            value: self.initial.clone(),
            version: 0,
            ruled_out,
            etag: None,
            revision: -1,
            is_revision_known,
        }
    }

    fn prepared(&self, operations: &[Operation]) -> Option<VersionedRegister> {
        let mut tagged = FxHashMap::default();
        for operation in operations {
            if let Some((etag, value)) =
                field_in(operation.result_fields(), "etag").zip(value_after(operation))
            {
                tagged
                    .entry((operation.key().cloned(), etag.clone()))
                    .or_insert_with(|| value.clone());
            }
        }
        Some(VersionedRegister { tagged: Arc::new(tagged), ..self.clone() })
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<VersionedCall>, ModelError> {
        let write = |f, value: &Value, conditions| {
            let call =
                VersionedCall { f, conditions, written: Some(value.clone()), ..Default::default() };
            self.update(operation, call)
        };
        match (operation.f(), operation.value().as_sequence()) {
            ("get" | "read", _) => self.read(operation),
            ("put" | "write", _) => write("put", operation.value(), Vec::new()),
            ("create", _) => write("put", operation.value(), vec![Fact::Exists(false)]),
            ("delete", _) => write("delete", &Value::Nil, Vec::new()),
            ("cas", Some([expected, new])) => {
                write("put", new, vec![Fact::Value(expected.clone())])
            }
            ("cas", _) => {
                Err(VERSIONED_REGISTER.wrong_argument(operation, "a pair [expected new]"))
            }
            _ => Err(VERSIONED_REGISTER.unknown_function(operation)),
        }
    }

    fn step(&self, state: &Versioned, call: &VersionedCall) -> Option<Versioned> {
        if call.is_rejected {
            return state.clone().reject(&call.conditions);
        }
        let before = call
            .conditions
            .iter()
            .chain(&call.before)
            .try_fold(state.clone(), Versioned::assume)?;
        let after = match &call.written {
            Some(value) => before.write(value),
            None => before,
        };
        call.after.iter().try_fold(after, Versioned::assume)
    }

    fn revealed(&self, state: &Versioned, call: &VersionedCall) -> Option<Versioned> {
        let Some(written) = call.written.as_ref().filter(|_| !call.is_rejected) else {
            return self.step(state, call);
        };
        // A write counts the version up, and a delete resets it.
        let created = call.after.iter().find_map(Fact::version).filter(|_| !written.is_nil());
        let previous = created.map(|version| Fact::Version(version - 1));
        let mut facts = call.conditions.iter().chain(&call.before).chain(&previous);
        facts.try_fold(state.clone(), Versioned::assume)
    }

    fn refusal(&self, state: &Versioned, call: &VersionedCall) -> String {
        let holds = format!("the register holds {}", state.value);
        if state.ruled_out.is_some() {
            return format!("{}, but {holds}", self.describe_call(call));
        }
        format!("{}, but {holds} at version {}", self.describe_call(call), state.version)
    }

    /// A read that reveals an ETag or a revision is not pure, because the state records them. The
    /// same goes for an unknown version.
    fn is_pure(&self, call: &VersionedCall) -> bool {
        if !self.initial.is_nil() && call.facts().any(|fact| fact.version().is_some()) {
            return false;
        }
        let reveals = |fact: &Fact| matches!(fact, Fact::Etag(..) | Fact::Revision(_));
        call.is_rejected || (call.written.is_none() && !call.after.iter().any(reveals))
    }

    fn accesses<'c>(&'c self, call: &'c VersionedCall) -> Vec<Access<'c>> {
        let found = |fact: &'c Fact| {
            fact.value()
                .map(Effect::Found)
                .or((*fact == Fact::Exists(true)).then_some(Effect::FoundAny))
        };
        let effects: Vec<Effect<'c>> = match (&call.written, &call.conditions[..]) {
            (_, [Fact::Exists(true)]) if call.is_rejected => vec![Effect::Found(&Value::Nil)],
            (_, [Fact::Exists(false)]) if call.is_rejected => vec![Effect::FoundAny],
            _ if call.is_rejected => Vec::new(),
            (None, _) => call.before.iter().chain(call.after.first()).filter_map(found).collect(),
            (Some(value), conditions) => {
                let expected = conditions.iter().filter_map(Fact::value).map(Effect::Expected);
                expected
                    .chain(call.before.iter().filter_map(found))
                    .chain([Effect::Wrote(value)])
                    .collect()
            }
        };
        effects.into_iter().map(|effect| Access::of(&Value::Nil, effect)).collect()
    }

    fn initial_value(&self, _: &Value) -> &Value {
        &self.initial
    }

    fn describe_call(&self, call: &VersionedCall) -> String {
        let listed = |intro: &str, facts: Vec<&Fact>| match facts.as_slice() {
            [] => String::new(),
            facts => {
                format!(
                    " {intro} {}",
                    facts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
                )
            }
        };
        let value =
            call.written.iter().filter(|value| !value.is_nil()).map(|value| format!(" {value}"));
        let result = if call.is_rejected {
            " → rejected".to_owned()
        } else {
            listed("→", call.before.iter().chain(&call.after).collect())
        };
        let conditions = listed("if", call.conditions.iter().collect());
        format!("{}{}{conditions}{result}", call.f, value.collect::<String>())
    }

    fn describe_state(&self, state: &Versioned) -> String {
        let etag = state.etag.as_ref().map(|etag| format!(", ETag {etag}")).unwrap_or_default();
        let is_shown = state.is_revision_known && state.revision >= 0;
        let revision =
            if is_shown { format!(", revision {}", state.revision) } else { String::new() };
        let version = if state.ruled_out.is_some() {
            "unknown".to_owned()
        } else {
            state.version.to_string()
        };
        format!("register = {} (version {version}{etag}{revision})", state.value)
    }
}

impl VersionedCall {
    /// Returns the facts about the state before the call, followed by those about the state after
    /// it.
    fn facts(&self) -> impl Iterator<Item = &Fact> {
        self.conditions.iter().chain(&self.before).chain(&self.after)
    }

    /// Returns the value that the register must hold for the call to be legal, as far as the call
    /// shows it.
    fn found(&self) -> Option<Value> {
        if self.is_rejected {
            return matches!(*self.conditions, [Fact::Exists(false) | Fact::Version(0)])
                .then(never_observed);
        }
        let of_read = if self.written.is_none() { self.after.as_slice() } else { &[] };
        self.conditions.iter().chain(&self.before).chain(of_read).find_map(|fact| match fact {
            Fact::Value(value) => Some(value.clone()),
            Fact::Exists(false) | Fact::Version(0) | Fact::Revision(0) => Some(Value::Nil),
            Fact::Exists(true) | Fact::Version(_) | Fact::Etag(..) | Fact::Revision(_) => {
                Some(never_observed())
            }
            Fact::OtherEtag(_) => None,
        })
    }
}

/// Returns the model for `operations`, and their calls with the times of invocation and completion.
fn calls_of(operations: &[Operation<'_>]) -> (VersionedRegister, Vec<(u64, u64, VersionedCall)>) {
    let empty = VersionedRegister::new(&Value::Nil);
    let model = empty.prepared(operations).unwrap_or(empty);
    let timed = |operation: &Operation<'_>| {
        let (is_completed, call) = model.meaning(operation).ok()?.call()?;
        Some((
            operation.invoked_at(),
            if is_completed { operation.completed_at()? } else { u64::MAX },
            call,
        ))
    };
    let calls = operations.iter().filter_map(timed).collect();
    (model, calls)
}

/// Guesses the value that the first call found, unless another call may have written it by then.
fn guesses(operations: &[Operation<'_>]) -> Candidates {
    let (_, calls) = calls_of(operations);
    let writes = || calls.iter().filter(|(.., call)| call.written.is_some() && !call.is_rejected);
    let first_ended = writes().map(|(_, ended, _)| *ended).min().unwrap_or(u64::MAX);
    let early = calls.iter().filter(|(began, ended, _)| *began <= first_ended && *ended < u64::MAX);
    Candidates::guesses(early.filter_map(|timed @ (_, ended, call)| {
        let found = call.found()?;
        let may_be_source = |write: &(u64, u64, VersionedCall)| {
            let (began, _, other) = write;
            if std::ptr::eq(write, timed) || began > ended {
                return false;
            }
            found == never_observed() || other.written.as_ref() == Some(&found)
        };
        (!writes().any(may_be_source)).then_some(found)
    }))
}

/// Returns the checker for a register that starts with any value, at any version.
fn open(operations: &[Operation<'_>]) -> Linearizable {
    let (model, calls) = calls_of(operations);
    let accepted = || calls.iter().filter(|(.., call)| !call.is_rejected);
    // After a write, the initial value no longer matters.
    let writes = accepted().filter(|(.., call)| call.written.is_some());
    let overwritten_at = writes.map(|(_, ended, _)| *ended).min().unwrap_or(u64::MAX);
    let early = accepted().filter(|(began, ..)| *began <= overwritten_at);
    let shown = early.flat_map(|(.., call)| call.facts()).filter_map(Fact::value).cloned();
    let values: BTreeSet<Value> = shown.chain([never_observed(), Value::Nil]).collect();
    inference::one_of(model, values.iter().map(|value| VersionedRegister::new(value).init()))
}
