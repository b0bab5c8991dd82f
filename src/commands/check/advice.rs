//! Turns the reader's advice on a refused file into commands. Each is tried before it is shown, as far as the start of the check.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use labrys_checker::catalog::declarations;
use labrys_checker::declaration::{Declaration, Detection};
use labrys_checker::{CheckSpec, Context};
use labrys_history::{Advice, History, Proposal, ReadError};

use super::files::Found;
use super::{budget, command, files_argument, read};

/// The time for the check of each command. A model refuses operations before it begins to search.
const TRIAL_TIME: Duration = Duration::from_millis(500);

/// Returns the message for a history that could not be read with `spec`.
pub fn message(mut advice: Advice, found: &Found, spec: &CheckSpec) -> String {
    let as_command = |spec: &CheckSpec| command(&files_argument(&found.names), spec);
    // A pipe cannot be read again, and a model of the user's own is not started for a trial.
    if spec.read.literal || !found.files.iter().all(|file| file.path.is_file()) {
        return advice.message(
            &advice.choices.iter().map(|options| as_command(&with(spec, options))).collect::<Vec<_>>(),
        );
    }
    // A model that checks a field is better than an option that ignores it.
    let models = declarations()
        .filter(|model| reads_any(model, &advice.fields) && spec.model.as_deref() != Some(model.name));
    let mut working: Vec<CheckSpec> =
        models.flat_map(|model| with_model(model, found, spec, &advice)).collect();
    if working.is_empty() {
        let mut obstacle = None;
        for options in &advice.choices {
            let spec = with(spec, options);
            match trial(found, &spec) {
                Ok(()) => working.push(spec),
                Err(error) => {
                    working.extend(with_fitting_models(found, &spec));
                    obstacle = obstacle.or(Some((options.clone(), error)));
                }
            }
        }
        if working.is_empty()
            && let Some((options, error)) = obstacle
        {
            advice.add_obstacle(&options, &error.to_string());
        }
    }
    advice.message(&working.iter().map(as_command).collect::<Vec<_>>())
}

fn with(spec: &CheckSpec, options: &[Proposal]) -> CheckSpec {
    let mut spec = spec.clone();
    options.iter().for_each(|option| option.apply(&mut spec.read));
    spec
}

/// Returns whether `model` may read one of the file's `fields`. The models with conditional writes also read what a `delete` returns.
fn reads_any(model: &Declaration, fields: &[String]) -> bool {
    fields.iter().any(|path| {
        model.reads_field(path.rsplit('.').next().unwrap_or(path))
            || path == "delete:result" && !model.fields.is_empty()
    })
}

/// Returns the options that work with `model`. `advice` is what the reader has said without it.
fn with_model(model: &Declaration, found: &Found, spec: &CheckSpec, advice: &Advice) -> Vec<CheckSpec> {
    let mut spec = CheckSpec { model: Some(model.name.to_owned()), ..spec.clone() };
    spec.read.model_fields = model.fields;
    let Err(error) = trial(found, &spec) else { return vec![spec] };
    let choices = match error.downcast_ref() {
        Some(ReadError::Unmapped { advice, .. }) => advice.choices.clone(),
        // The file can be read, but the model may know a function by another name.
        _ => BTreeSet::from_iter(advice.choices.iter().map(|options| functions_in(options)))
            .into_iter()
            .collect(),
    };
    choices.iter().map(|options| with(&spec, options)).filter(|spec| trial(found, spec).is_ok()).collect()
}

fn functions_in(options: &[Proposal]) -> Vec<Proposal> {
    options.iter().filter(|option| matches!(option, Proposal::Function(..))).cloned().collect()
}

/// Returns `spec` with each model that accepts the history, if `spec` names none. Detection fails if there are several.
fn with_fitting_models(found: &Found, spec: &CheckSpec) -> Vec<CheckSpec> {
    let (None, Ok(report)) = (&spec.model, read(found, spec)) else { return Vec::new() };
    let models = declarations().filter(|model| matches!(model.detection, Detection::IfItFits { .. }));
    let specs = models.map(|model| CheckSpec { model: Some(model.name.to_owned()), ..spec.clone() });
    specs.filter(|spec| start_check(&report.history, spec).is_ok()).collect()
}

/// Fails if `labrys check` would refuse the history with `spec`.
fn trial(found: &Found, spec: &CheckSpec) -> anyhow::Result<()> {
    start_check(&read(found, spec).map_err(|failure| failure.error)?.history, spec)
}

fn start_check(history: &History, spec: &CheckSpec) -> anyhow::Result<()> {
    let started = Instant::now();
    let clock = || started.elapsed();
    let context =
        Context { budget: budget(spec, &clock).with_time_limit(&clock, TRIAL_TIME), ..Context::default() };
    labrys_checker::check(history, spec, &context)?;
    Ok(())
}
