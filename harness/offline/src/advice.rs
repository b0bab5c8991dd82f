//! Adds to a refusal what only the models know: their fields and functions, and whether the choice of a meaning affects the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use labrys_checker::catalog::declarations;
use labrys_checker::declaration::{Declaration, Property};
use labrys_checker::verdict::Validity;
use labrys_checker::{CheckSpec, Context};
use labrys_history::{Advice, Completion, History, Need, Operation, argument};
use labrys_sanitize::text;

use crate::arguments::{command, files_argument};
use crate::files::{Found, Origin};
use crate::read::{budget, read};

/// The limits on checking a history under every combination of meanings.
const TRIAL_TIME: Duration = Duration::from_secs(3);
const MAX_TRIED_NEEDS: usize = 3;

/// The number of unknown functions that a message shows.
const LISTED_FUNCTIONS: usize = 8;

/// Returns the message for a history that could not be read with `spec`.
pub fn message(advice: &Advice, found: &Found, spec: &CheckSpec) -> String {
    // A model of the user's own declares no fields, and is not started for a trial.
    if spec.read.literal {
        return text::lines(&advice.to_string());
    }
    let mut message = advice.message(model_meanings(advice, spec));
    if let Some(spec) = harmless_choice(&advice.needs, found, spec) {
        let command = command(&files_argument(&found.names), &spec);
        message += &format!("\nFor this file, all of these give the same verdict:\n  {command}");
    }
    text::lines(&message)
}

fn is_known(f: &str) -> bool {
    declarations().any(|model| model.function(f).is_some())
}

/// Returns the meanings that built-in models could give to the file's non-standard fields, each as options and a description.
fn model_meanings(advice: &Advice, spec: &CheckSpec) -> Vec<(String, String)> {
    let name = match &advice.fields[..] {
        [] => return Vec::new(),
        [only] => only,
        _ => Need::ANY_NAME,
    };
    let functions: Vec<&String> = advice.functions.iter().filter(|f| is_known(f)).collect();
    let mut meanings = Vec::new();
    for model in declarations().filter(|model| !model.fields.is_empty()) {
        let is_chosen = spec.model.as_deref() == Some(model.name);
        let has_functions = functions.iter().all(|f| model.function(f).is_some());
        let option = argument("model", model.name);
        let own: Vec<&str> =
            advice.fields.iter().map(String::as_str).filter(|path| reads(model, path)).collect();
        if !own.is_empty() && !is_chosen {
            meanings.push((
                option.clone(),
                format!("this model checks {}, by the rules in docs/models.md", own.join(", ")),
            ));
        }
        let could_fit = has_functions
            && (!functions.is_empty() || matches!(model.property, Property::Linearizable { .. }));
        if (is_chosen || could_fit) && !name.ends_with(":result") {
            let mapping = argument("field", &format!("{name}=FIELD"));
            let options = if is_chosen { mapping } else { format!("{option} {mapping}") };
            meanings.push((options, format!("FIELD is one of: {}", model.fields.join(", "))));
        }
    }
    meanings
}

/// Returns whether `model` reads the field at `path` under its own name. The models with fields also read what a `delete` returns.
fn reads(model: &Declaration, path: &str) -> bool {
    model.reads_field(path.rsplit('.').next().unwrap_or(path))
        || path == "delete:result" && model.function("delete").is_some()
}

/// Returns `spec` with a meaning for each need, if the history is valid under all meanings, or invalid under all.
fn harmless_choice(needs: &[Need], found: &Found, spec: &CheckSpec) -> Option<CheckSpec> {
    // A pipe cannot be read again, and a run directory adds options of its own.
    let can_try =
        matches!(found.origin, Origin::Unknown) && found.files.iter().all(|file| file.path.is_file());
    if !can_try || needs.len() > MAX_TRIED_NEEDS || !needs.iter().all(Need::is_exhaustive) {
        return None;
    }
    let mut choices = vec![spec.clone()];
    for need in needs {
        for earlier in std::mem::take(&mut choices) {
            for meaning in &need.meanings {
                let mut choice = earlier.clone();
                meaning.apply(&mut choice.read);
                choices.push(choice);
            }
        }
    }
    let started = Instant::now();
    let mut verdicts = choices.iter().map(|choice| trial(found, choice, started));
    let first = verdicts.next()??;
    let do_agree = first != Validity::Unknown && verdicts.all(|verdict| verdict == Some(first));
    do_agree.then(|| choices.swap_remove(0))
}

/// Returns the verdict under `spec`; `None` if the history is refused, or the time for trials is over.
fn trial(found: &Found, spec: &CheckSpec, started: Instant) -> Option<Validity> {
    let clock = || started.elapsed();
    if clock() > TRIAL_TIME {
        return None;
    }
    let history = read(found, spec).ok()?.history.timed_from_start();
    let context =
        Context { budget: budget(spec, &clock).with_time_limit(&clock, TRIAL_TIME), ..Context::default() };
    Some(labrys_checker::check(&history, spec, &context).ok()?.validity)
}

/// Returns further lines for the checker's refusal of `history`: an example of each unknown function, and the functions that it could be.
/// A function is unknown if one of the models that fit best lacks it.
pub fn unknown_functions(history: &History, spec: &CheckSpec) -> String {
    let is_allowed = |model: &&Declaration| spec.model.as_deref().is_none_or(|name| name == model.name);
    let mut models: Vec<&Declaration> = declarations().filter(is_allowed).collect();
    let operations = history.operations();
    let first: BTreeMap<&str, &Operation<'_>> =
        operations.iter().rev().map(|operation| (operation.f(), operation)).collect();
    let known_count = |model: &Declaration| first.keys().filter(|f| model.function(f).is_some()).count();
    let most = models.iter().map(|model| known_count(model)).max();
    models.retain(|model| Some(known_count(model)) == most);
    let is_unknown = |f: &&str| models.iter().any(|model| model.function(f).is_none());
    let unknown: Vec<&str> = first.keys().copied().filter(is_unknown).collect();
    if unknown.is_empty() {
        return String::new();
    }
    let _notation = history.notation().enter();
    let mut message = String::new();
    for f in unknown.iter().take(LISTED_FUNCTIONS) {
        message += &format!("\n  `{f:.40}` is called e.g. with {:.40}", first[f].value().to_string());
        if let Completion::Ok { value, .. } = first[f].completion() {
            message += &format!(", and completes with {:.40}", value.to_string());
        }
    }
    let name = if let [only] = unknown[..] { only } else { Need::ANY_NAME };
    let functions: BTreeSet<&str> = models
        .iter()
        .flat_map(|model| model.functions)
        .flat_map(|function| function.names)
        .copied()
        .collect();
    text::lines(&format!(
        "{message}\nAdd the option that says what your program meant, or use a model of your own (docs/models.md):\n    {}  FUNCTION is one of: {}",
        argument("function", &format!("{name}=FUNCTION")),
        Vec::from_iter(functions).join(", ")
    ))
}
