//! The checkers that a [`Program`] provides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use labrys_checker::coverage::lacks_final_reads;
use labrys_checker::model_names;
use labrys_checker::observer::observations;
use labrys_checker::verdict::{Anomaly, Broken, CheckVerdict, Evidence, UnknownKind, Validity};
use labrys_checker::{Budget, CheckError, Checker, Context, Linearizable};
use labrys_history::faults::{RecordedFault, faults};
use labrys_history::{EventKind, History, Operation};
use serde::Deserialize;
use serde_json::json;

use crate::process::{Capability, Failure, Include, Program, ProgramError};
use crate::wire::{self, ALL, BATCH, OperationsResponse};
use crate::worker::is_past;

/// Maximum number of violations of each name in the evidence. The statistics count every violation.
const VIOLATIONS_SHOWN: usize = 20;

/// The value of `--model`, with its program loaded if it is a path.
#[derive(Clone)]
pub struct Model {
    /// The path of a model or checker program, or else the name of a built-in model.
    pub name: String,
    /// The program's checkers, for `labrys_import::check_with`. Empty for a built-in model.
    pub checkers: Vec<Arc<dyn Checker>>,
}

impl Model {
    /// Resolves `name` to a built-in model or a program. If `name` is a path, this executes the
    /// program at that path. `name` must therefore come from the user, never from a run directory,
    /// which may be untrusted.
    ///
    /// # Errors
    /// Fails if the program fails, or provides neither a model nor a checker.
    pub fn load(name: &str) -> Result<Model, ProgramError> {
        Model::load_with(name, |path| Program::load(path))
    }

    /// Like [`Model::load`], for a check that follows at once. A program keeps running until then,
    /// which saves one of its starts.
    ///
    /// # Errors
    /// See [`Model::load`].
    pub fn load_running(name: &str) -> Result<Model, ProgramError> {
        Model::load_with(name, |path| Program::load_running(path))
    }

    fn load_with(
        name: &str,
        load: fn(&str) -> Result<Program, ProgramError>,
    ) -> Result<Model, ProgramError> {
        let built_in = |name: &str| Model { name: name.to_owned(), checkers: Vec::new() };
        if !labrys_checker::is_path(name) {
            return Ok(built_in(name));
        }
        let program = load(name)?;
        Ok(match program.built_in_model()? {
            Some(name) => built_in(name),
            None => Model { name: name.to_owned(), checkers: program.checkers()? },
        })
    }
}

impl Program {
    /// Returns the name of the built-in model that a workload program declares for its histories.
    ///
    /// # Errors
    /// Fails if no built-in model has that name. Also fails if the program has a model or a checker
    /// of its own as well, because these would be silently ignored.
    fn built_in_model(&self) -> Result<Option<&str>, ProgramError> {
        let model = self.hello.model.as_deref();
        let problem = match model {
            Some(_) if self.provides(Capability::Step) || self.provides(Capability::Check) => {
                "it defines `model` besides `step` or `check`. Remove one"
            }
            Some(name) if !model_names().any(|known| known == name) => {
                "`model` must name a built-in model; `labrys check --help` lists them"
            }
            _ => return Ok(model),
        };
        Err(self.error(problem.to_owned().into(), |_| None))
    }

    /// Returns a linearizability checker if the program provides `step`, followed by a
    /// whole-history checker if it provides `check`.
    ///
    /// # Errors
    /// Fails if it provides neither.
    pub fn checkers(&self) -> Result<Vec<Arc<dyn Checker>>, ProgramError> {
        let provided =
            [Capability::Step, Capability::Check].into_iter().filter(|&kind| self.provides(kind));
        let checker = |kind| Arc::new(ProgramChecker(self.clone(), kind)) as Arc<dyn Checker>;
        let checkers: Vec<Arc<dyn Checker>> = provided.map(checker).collect();
        if checkers.is_empty() {
            let problem = "it defines neither `step` nor `check`. See docs/models.md".to_owned();
            return Err(self.error(problem.into(), |_| None));
        }
        Ok(checkers)
    }
}

struct ProgramChecker(Program, Capability);

impl Checker for ProgramChecker {
    fn name(&self) -> &str {
        if self.1 == Capability::Step { Linearizable::NAME } else { self.0.name() }
    }

    fn skips_failed_operations(&self) -> bool {
        self.1 == Capability::Step && !self.0.hello.include.contains(&Include::Failed)
    }

    fn needs_whole_history(&self) -> bool {
        self.1 == Capability::Check
    }

    fn judges_timing(&self) -> bool {
        let asked = |part| self.0.hello.include.contains(part);
        self.1 == Capability::Check && (asked(&Include::Faults) || asked(&Include::Observations))
    }

    fn shows_update(&self, history: &History, context: &Context<'_>) -> Option<bool> {
        (self.1 == Capability::Step)
            .then(|| crate::model::shows_update(&self.0, &history.operations(), context.budget))
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let operations = history.operations();
        let checked = match self.1 {
            Capability::Step => crate::model::check(&self.0, &operations, context),
            Capability::Check | Capability::Generate => {
                check_whole(&self.0, history, &operations, &context.budget)
            }
        };
        match checked {
            Ok(CheckVerdict { validity: Validity::Invalid, .. }) | Err(_)
                if self.1 == Capability::Check && lacks_final_reads(history) =>
            {
                // The checker may take what was never read for lost, or fail to find it.
                let objection = checked.map(|verdict| format!(" ({})", verdict.reason));
                let reason = format!(
                    "the run lacks final reads, so the checker's objection proves nothing{}",
                    objection.unwrap_or_default()
                );
                let validity = Validity::Unknown(UnknownKind::Incomplete);
                Ok(CheckVerdict::new(self.name(), validity, reason, Vec::new()))
            }
            Ok(verdict) => Ok(verdict),
            // Ctrl-C also reaches the program and may kill it, so a failure after cancellation is
            // not reported as an error.
            Err(_) if is_cancelled(&context.budget) => {
                Ok(out_of_budget(self.name(), "the check was cancelled"))
            }
            Err(failure) => Err(CheckError::Program(
                self.0.error(failure, wire::by_id(&operations)).to_string(),
            )),
        }
    }
}

/// The response to `check`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckResponse {
    violations: Vec<Violation>,
    /// Why the history cannot be called valid although there is no violation.
    unknown: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Violation {
    name: Option<String>,
    #[serde(deserialize_with = "crate::process::message")]
    message: String,
    #[serde(default)]
    operations: Vec<u64>,
    #[serde(default)]
    follow: Vec<String>,
}

/// Returns whether `name` is a single word, as a part of the name of a known violation must be.
fn is_name(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// Returns the first violations of each name, so that a frequent one cannot hide the others.
fn evidence(mut violations: Vec<Violation>) -> Vec<Evidence> {
    let mut counts = BTreeMap::new();
    violations.retain(|found| {
        *counts.entry(found.name.clone()).and_modify(|count| *count += 1).or_insert(1)
            <= VIOLATIONS_SHOWN
    });
    let broken = |Violation { name, message, operations, follow }| Broken {
        anomaly: Anomaly::BrokenInvariant,
        is_named_by_user: name.is_some(),
        name,
        key: None,
        what: message,
        events: operations,
        context: Vec::new(),
        follow,
    };
    violations.into_iter().map(broken).map(Evidence::Broken).collect()
}

/// Returns a fault as the protocol has it.
fn fault_members(fault: &RecordedFault) -> serde_json::Value {
    let output: BTreeMap<_, _> = fault.output.iter().map(|(node, text)| (node, text)).collect();
    json!({
        "id": fault.id,
        "kind": fault.kind(),
        "name": fault.name,
        "within": fault.within,
        "what": fault.what,
        "nodes": fault.nodes,
        "sides": fault.sides(),
        "cut": fault.cut,
        "start_ns": fault.began_ns,
        "end_ns": fault.undone_ns,
        "took_effect": fault.took_effect,
        "evidence": fault.evidence,
        "output": output,
        "errors": fault.errors,
    })
}

/// Returns the request `check`, with the parts of `history` that the program has asked for.
fn check_request(program: &Program, history: &History) -> String {
    let mut request = json!({ "request": "check" });
    if program.hello.include.contains(&Include::Faults) {
        request["faults"] = faults(history).iter().map(fault_members).collect();
    }
    if program.hello.include.contains(&Include::Observations) {
        let observations = observations(history).map(|(event, _)| {
            json!({ "f": event.f.as_str(), "value": event.value, "time_ns": event.time_ns })
        });
        request["observations"] = observations.collect();
    }
    request.to_string()
}

fn check_whole(
    program: &Program,
    history: &History,
    operations: &[Operation],
    budget: &Budget,
) -> Result<CheckVerdict, Failure> {
    let (mut process, _) = program.start()?;
    for batch in operations.chunks(BATCH) {
        let batch =
            batch.iter().map(|operation| (operation.invoke_index(), wire::members(operation, ALL)));
        process.request::<OperationsResponse>(wire::operations_request(batch), program.timeout)?;
    }
    let should_stop = || is_past(budget, Duration::ZERO);
    let request = check_request(program, history);
    let Some(CheckResponse { violations, unknown: unknown_reason }) =
        process.ask(request, &should_stop)?.transpose()?
    else {
        let why =
            if is_cancelled(budget) { "the check was cancelled" } else { "the time limit ran out" };
        return Ok(out_of_budget(program.name(), &process.interrupt(why).problem));
    };
    let exists = |id: &&u64| operations.binary_search_by_key(*id, Operation::invoke_index).is_ok();
    if let Some(id) =
        violations.iter().flat_map(|violation| &violation.operations).find(|id| !exists(id))
    {
        return Err(format!("a violation names the operation {id}, which does not exist").into());
    }
    if let Some(name) = violations
        .iter()
        .filter_map(|violation| violation.name.as_deref())
        .find(|name| !is_name(name))
    {
        return Err(format!(
            "a violation has the name {name:?}. Use only letters, digits, `-` and `_`"
        )
        .into());
    }
    let has_ok = operations.iter().any(|operation| operation.completion().kind() == EventKind::Ok);
    let (validity, reason) = match (violations.as_slice(), unknown_reason) {
        ([only], _) => (Validity::Invalid, only.message.clone()),
        ([first, rest @ ..], _) => {
            (Validity::Invalid, format!("{} (and {} more)", first.message, rest.len()))
        }
        ([], Some(reason)) => {
            (Validity::Unknown(UnknownKind::NothingTested), crate::process::shortened(reason))
        }
        ([], None) if !has_ok => (
            Validity::Unknown(UnknownKind::NothingTested),
            "nothing was checked: no operation succeeded".to_owned(),
        ),
        ([], None) => (Validity::Valid, String::new()),
    };
    let counts = [("operations", operations.len()), ("violations", violations.len())];
    Ok(CheckVerdict {
        evidence: evidence(violations),
        statistics: counts.map(|(name, count)| (name.to_owned(), count.into())).into(),
        ..CheckVerdict::new(program.name(), validity, reason, Vec::new())
    })
}

pub(crate) fn is_cancelled(budget: &Budget) -> bool {
    budget.cancelled.is_some_and(|cancelled| cancelled.load(Ordering::Relaxed))
}

pub(crate) fn out_of_budget(checker: &str, reason: &str) -> CheckVerdict {
    CheckVerdict::new(checker, Validity::Unknown(UnknownKind::Limit), reason.to_owned(), Vec::new())
}
