//! How the operation of a record has ended. The text of an error is never taken as a hint.

use super::{FieldKind, Record};
use crate::answers::is_read_by_a_model;
use crate::diagnostic::visible;
use crate::functions::Signature;
use crate::{EventKind, Outcome, ReadOptions, Refusal, Remedy, Value, code, is_read};

pub(super) struct Ending {
    pub outcome: Outcome,
    pub error: Option<Value>,
    /// Whether a field says that the operation has succeeded.
    pub says_ok: bool,
}

fn unknown_code(value: &Value) -> Refusal {
    let names = Outcome::CODES.map(|(outcome, _)| outcome.name()).join(", ");
    let message = format!(
        "the outcome {} is not a standard code. Say which of {names} it always means (for an \
         absent key or a false condition, `fail` would hide a wrong answer)",
        visible(value)
    );
    Refusal { message, remedy: Some(Remedy::Outcome(code(value).into(), None)) }
}

/// Fails if a record that reports success has a `reason` that denies it, and that the user has not
/// mapped.
fn check_success(reason: &Value, options: &ReadOptions) -> Result<(), Refusal> {
    let outcome = options.outcome(reason);
    if !matches!(outcome, Some(Outcome::Fail | Outcome::Info))
        || options.outcomes.contains_key(&code(reason))
    {
        return Ok(());
    }
    let remedy = Remedy::Outcome(code(reason).into(), outcome);
    let message = format!(
        "this record reports success, and also {}. If that is how it ended, add {}",
        visible(reason),
        remedy.argument()
    );
    Err(Refusal { message, remedy: Some(remedy) })
}

impl Record {
    /// Removes the fields about the outcome.
    ///
    /// If the type or status says `fail` or `info`, that is the outcome, and the error can only
    /// refine it. Otherwise an error, an unknown status or `"ok": false` means that the operation
    /// did not succeed, and the first of these must be a standard code, or be mapped.
    pub(super) fn take_ending(
        &mut self,
        f: &str,
        options: &ReadOptions,
    ) -> Result<Ending, Refusal> {
        let meaning = |value: &Option<Value>| options.outcome(value.as_ref()?);
        let kind = self
            .take(FieldKind::Type)
            .map(|kind| options.outcome(&kind).ok_or_else(|| unknown_code(&kind)))
            .transpose()?;
        let mut status = self.take(FieldKind::Status).filter(|status| status.as_text() != Some(""));
        let error = self
            .take(FieldKind::Error)
            .filter(|error| !is_unset(error) && options.outcome(error) != Some(Outcome::Ok));
        let ok = self.take_flag(FieldKind::Ok)?;
        let is_unknown = self.take_flag(FieldKind::Unknown)? == Some(true);
        let of_status = meaning(&status);
        let says_ok =
            ok == Some(true) || kind == Some(Outcome::Ok) || of_status == Some(Outcome::Ok);
        if says_ok && is_unknown {
            return Err(
                "this record reports success, and also an unknown outcome. Drop the wrong \
                        field with --ignore-field"
                    .into(),
            );
        }
        if says_ok {
            error.iter().chain(&status).try_for_each(|reason| check_success(reason, options))?;
        }
        let is_success = |outcome: &Outcome| matches!(outcome, Outcome::Ok | Outcome::Return);
        if of_status.as_ref().is_some_and(is_success) {
            status = None;
        }
        let any_other = || options.outcomes.get("*").copied();
        let outcome = match (
            kind.into_iter().chain(of_status).find(|outcome| !is_success(outcome)),
            &error,
        ) {
            _ if is_unknown => Outcome::Info,
            // A server that answers every exception with 500 also does so for a missing key.
            (_, Some(reason))
                if status == Some(Value::Int(500)) && is_read(f) && !options.literal =>
            {
                let stated = options.outcomes.get(&code(reason)).copied().or_else(any_other);
                let outcome = stated
                    .or(meaning(&error).filter(|outcome| !outcome.is_observation()))
                    .ok_or_else(|| unknown_code(reason))?;
                if outcome == Outcome::NotFound { outcome } else { Outcome::Info }
            }
            (Some(Outcome::Fail), _) => {
                of_status.filter(|outcome| outcome.is_observation()).unwrap_or(Outcome::Fail)
            }
            (Some(outcome), _) => outcome,
            (None, _) => {
                // A semaphore that is `unavailable` has answered, unlike a server. Only the status
                // tells which is meant.
                let is_ambiguous = |reason: &Value| {
                    status.is_some()
                        && meaning(&error) == Some(Outcome::Info)
                        && !options.literal
                        && is_read_by_a_model(f, &code(reason))
                };
                let not_ok = ok.filter(|ok| !ok).map(Value::Bool);
                match error
                    .iter()
                    .filter(|reason| !is_ambiguous(reason))
                    .chain(&status)
                    .chain(&not_ok)
                    .next()
                {
                    None => Outcome::Ok,
                    Some(reason) => options
                        .outcome(reason)
                        .or(meaning(&not_ok))
                        .or_else(any_other)
                        .ok_or_else(|| unknown_code(reason))?,
                }
            }
        };
        let mut error =
            error.or(status.filter(|status| status.as_name().and_then(EventKind::named).is_none()));
        if outcome.is_observation() && !(options.literal && error.is_some()) {
            error = Some(outcome.name().into());
        }
        Ok(Ending {
            outcome,
            error,
            says_ok: says_ok || self.has(FieldKind::Start) && kind.or(of_status).is_some(),
        })
    }

    /// Fails if a failure is contradicted by a result, or if its reason is unknown and may be an
    /// observation.
    pub(super) fn check_failure(
        &self,
        Ending { outcome, error, .. }: &mut Ending,
        f: &str,
        options: &ReadOptions,
    ) -> Result<(), Refusal> {
        // Without a key, the `value` of a get may be its key. In Jepsen's terms, that of a failure
        // only repeats the invocation's.
        let value = self.get(FieldKind::Value).filter(|value| {
            let may_be_key = f != "read" && !self.has(FieldKind::Key);
            is_read(f) && !may_be_key && !self.is_jepsen && value.as_sequence().is_none()
        });
        let result = self.get(FieldKind::Result).or(value).unwrap_or(&Value::Nil);
        let is_contradicted = match outcome {
            Outcome::PreconditionFailed => f == "cas",
            Outcome::NotFound => is_read(f),
            // A text may be the error, and -1 a placeholder.
            _ => is_read(f) && matches!(result, Value::Int(1..)) || *result == Value::Bool(true),
        };
        if is_contradicted && !is_unset(result) && options.outcome(result).is_none() {
            return Err(format!(
                "expected no result beside {}, found {}",
                outcome.name(),
                visible(result)
            )
            .into());
        }
        if *outcome != Outcome::Fail {
            return Ok(());
        }
        if result.as_text().is_some_and(|text| !text.is_empty())
            || f == "cas" && *result == Value::Bool(false)
        {
            error.get_or_insert_with(|| result.clone());
        }
        let Some(reason) = error else { return Ok(()) };
        let text = code(reason);
        let may_have_condition =
            matches!(f, "create" | "list" | "put" | "write") && !options.model_fields.is_empty();
        let may_observe = f.is_empty() || Signature::of(f).may_observe || may_have_condition;
        if !may_observe || is_read_by_a_model(f, &text) || options.outcome(reason).is_some() {
            return Ok(());
        }
        match options.outcomes.get("*") {
            Some(outcome) if outcome.is_observation() => *reason = outcome.name().into(),
            // In Jepsen's terms, an error is only a remark. The verdict lists those of reads.
            None if !self.is_jepsen => return Err(unknown_code(reason)),
            Some(_) | None => {}
        }
        Ok(())
    }
}

/// Returns whether Go or C would write this for a field that is not set.
pub(super) fn is_unset(value: &Value) -> bool {
    matches!(value, Value::Nil | Value::Bool(false) | Value::Int(0)) || value.as_text() == Some("")
}
