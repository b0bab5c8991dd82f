//! `cargo xtask defects --in-process`: searches for each of the store's defects in the simulator, and runs the correct store with the same
//! campaigns. Several searches run at a time. Except for wall times, the output does not depend on how many.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use labrys_campaign::files::write_file;
use labrys_campaign::in_parallel;
use labrys_campaign::shrink::{Limits, Shrunk};
use labrys_harness::config::invalid;
use labrys_store_simulator::Config;
use labrys_store_simulator::defects::{DefectFile, SearchBudget, SearchResult, search};
use labrys_store_simulator::shrink::shrink;
use serde_json::{Value, json};

use super::{Arguments, conclude};

/// One search for a defect, or the same campaign against the correct store.
#[derive(Clone, Copy)]
struct Task {
    file: &'static DefectFile,
    number: u64,
    is_defective: bool,
}

struct Outcome {
    task: Task,
    searched: SearchResult,
    shrunk: Option<(Config, Shrunk, Duration)>,
    wall: Duration,
}

pub fn run(files: &[&'static DefectFile], arguments: &Arguments) -> anyhow::Result<u8> {
    let started = Instant::now();
    let tasks = tasks(files, arguments);
    if tasks.is_empty() {
        return Err(invalid(
            "--only",
            "none of these defects has a simulated campaign. See --list".to_owned(),
        )
        .into());
    }
    let jobs = arguments.jobs(tasks.len() as u64);
    let mut failed = Vec::new();
    let done = in_parallel(tasks.into_iter(), jobs, |task| {
        perform(task, arguments).map_err(|error| format!("{} {}: {error}", task.file.name(), task.number))
    });
    let done = done.into_iter().filter_map(|done| done.map_err(|error| failed.push(error)).ok());
    let (defective, correct): (Vec<Outcome>, Vec<Outcome>) = done.partition(|done| done.task.is_defective);
    if let Some(directory) = &arguments.schedules {
        write_schedules(directory, &defective)?;
    }
    let passed = defective.iter().all(Outcome::is_found) && !correct.iter().any(Outcome::is_found);
    let results = results(files, &defective, &correct, started.elapsed());
    let table = markdown(files, &defective, &correct);
    conclude(arguments, "cargo xtask defects --in-process", &table, &results, &failed, passed)
}

fn tasks(files: &[&'static DefectFile], arguments: &Arguments) -> Vec<Task> {
    let mut tasks = Vec::new();
    let simulated: Vec<_> = files.iter().filter(|file| file.not_simulated().is_none()).collect();
    for (position, file) in simulated.iter().enumerate() {
        tasks.extend(arguments.defect_seeds().map(|number| Task { file, number, is_defective: true }));
        // The correct store runs once per distinct campaign.
        let is_first = !simulated[..position].iter().any(|other| other.is_simulated_like(file));
        if !arguments.no_correct_store && is_first {
            tasks.extend(arguments.defect_seeds().map(|number| Task { file, number, is_defective: false }));
        }
    }
    tasks
}

fn perform(task: Task, arguments: &Arguments) -> anyhow::Result<Outcome> {
    let started = Instant::now();
    let runs = if task.is_defective { u64::MAX } else { arguments.correct_store_runs };
    let budget = SearchBudget { simulated: arguments.budget, runs };
    let searched = search(task.file, task.number, budget, task.is_defective)?;
    let wall = started.elapsed();
    let (name, number) = (task.file.name(), task.number);
    match (&searched.found, task.is_defective) {
        (Some((config, found)), true) => eprintln!(
            "{name} {number}: found after {:.1} simulated s, {:.1} s (seed {}): {found}",
            searched.simulated.as_secs_f64(),
            wall.as_secs_f64(),
            config.test.seed
        ),
        (None, true) => eprintln!("{name} {number}: NOT FOUND in {} runs", searched.runs),
        (Some((config, found)), false) => {
            eprintln!(
                "{name} {number}: FALSE ALARM on the correct store (seed {}): {found}",
                config.test.seed
            );
        }
        (None, false) => {}
    }
    // Shrinking one run per defect is enough.
    let is_first = task.is_defective && number == arguments.first_seed;
    let shrunk = match &searched.found {
        Some((config, found)) if is_first && !arguments.no_shrink => {
            let started = Instant::now();
            let shrunk = shrink(config, Some(&found.id.checker), Limits::default(), &mut |_, _| ())?;
            shrunk.map(|(config, shrunk)| (config, shrunk, started.elapsed()))
        }
        _ => None,
    };
    Ok(Outcome { task, searched, shrunk, wall })
}

/// Writes the shrunk run of each defect that was found.
fn write_schedules(directory: &Path, defective: &[Outcome]) -> anyhow::Result<()> {
    for done in defective {
        let Some((config, shrunk, _)) = &done.shrunk else { continue };
        write_file(
            &directory.join(format!("{}.toml", done.task.file.name())),
            config.to_campaign(&shrunk.comment()),
        )?;
    }
    Ok(())
}

impl Outcome {
    fn is_found(&self) -> bool {
        self.searched.found.is_some()
    }

    fn simulated_s(&self) -> f64 {
        self.searched.simulated.as_secs_f64()
    }

    fn to_json(&self) -> Value {
        let shrunk = self.shrunk.as_ref().map(|(_, shrunk, wall)| {
            let mut size = shrunk.after.to_json();
            (size["runs"], size["wall_s"]) = (shrunk.runs.into(), wall.as_secs_f64().into());
            size
        });
        let found = self.searched.found.as_ref().map(|(config, failure)| {
            json!({ "seed": config.test.seed.0, "by": failure.id.checker, "what": failure.message, "shrunk": shrunk })
        });
        json!({
            // The seeds of the runs derive from this.
            "number": self.task.number,
            "runs": self.searched.runs,
            "simulated_s": self.simulated_s(),
            "wall_s": self.wall.as_secs_f64(),
            "found": found,
        })
    }
}

fn by_defect(defective: &[Outcome]) -> impl Iterator<Item = &[Outcome]> {
    defective.chunk_by(|one, other| one.task.file.name() == other.task.file.name())
}

/// Returns the output of `--json`.
fn results(files: &[&DefectFile], defective: &[Outcome], correct: &[Outcome], wall: Duration) -> Value {
    let defects = by_defect(defective).map(|searches| {
        let name = searches[0].task.file.name();
        json!({ "defect": name, "searches": searches.iter().map(Outcome::to_json).collect::<Vec<_>>() })
    });
    let not_expressible =
        files.iter().filter_map(|file| Some(json!({ "defect": file.name(), "why": file.not_simulated()? })));
    let false_alarms = correct.iter().filter_map(|done| {
        let (config, failure) = done.searched.found.as_ref()?;
        let campaign = done.task.file.name();
        Some(json!({ "campaign": campaign, "seed": config.test.seed.0, "what": failure.to_string() }))
    });
    json!({
        "schema": 1,
        "defects": defects.collect::<Vec<_>>(),
        "not_expressible": not_expressible.collect::<Vec<_>>(),
        "correct_store": {
            "runs": correct.iter().map(|done| done.searched.runs).sum::<u64>(),
            "simulated_s": correct.iter().map(Outcome::simulated_s).sum::<f64>(),
            "false_alarms": false_alarms.collect::<Vec<_>>(),
        },
        "found": defective.iter().filter(|done| done.is_found()).count(),
        "searches": defective.len(),
        "found_by_every_seed": by_defect(defective).filter(|searches| searches.iter().all(Outcome::is_found)).count(),
        "expressible": by_defect(defective).count(),
        "wall_s": wall.as_secs_f64(),
    })
}

/// The table of `docs/defects.md`.
fn markdown(files: &[&DefectFile], defective: &[Outcome], correct: &[Outcome]) -> String {
    let mut text = String::from(
        "| defect | found | runs | simulated time to detection | found by | shrunk to (faults, nodes, operations) |\n\
         | --- | --- | --- | --- | --- | --- |\n",
    );
    by_defect(defective).for_each(|searches| text.push_str(&row(searches)));
    let _ = write!(
        text,
        "\n{} of {} searches found their defect; {} of {} defects were found by every one of their searches.",
        defective.iter().filter(|done| done.is_found()).count(),
        defective.len(),
        by_defect(defective).filter(|searches| searches.iter().all(Outcome::is_found)).count(),
        by_defect(defective).count()
    );
    if !correct.is_empty() {
        let _ = write!(
            text,
            " The correct store under the same campaigns: {} runs, {:.0} simulated s, false alarms: {}.",
            correct.iter().map(|done| done.searched.runs).sum::<u64>(),
            correct.iter().map(Outcome::simulated_s).sum::<f64>(),
            correct.iter().filter(|done| done.is_found()).count()
        );
    }
    text.push('\n');
    let reasons: BTreeSet<&str> = files.iter().filter_map(|file| file.not_simulated()).collect();
    if !reasons.is_empty() {
        text.push_str("\nWithout a campaign in the simulator:\n\n");
    }
    for why in reasons {
        let names = files.iter().filter(|file| file.not_simulated() == Some(why));
        let names: Vec<String> = names.map(|file| format!("`{}`", file.name())).collect();
        let _ = writeln!(text, "- {}: {why}.", names.join(", "));
    }
    text
}

fn row(searches: &[Outcome]) -> String {
    let found = |of: fn(&Outcome) -> String| {
        let of_found = |done: &Outcome| if done.is_found() { of(done) } else { "–".to_owned() };
        searches.iter().map(of_found).collect::<Vec<_>>().join("; ")
    };
    let by: BTreeSet<&str> = searches
        .iter()
        .filter_map(|done| Some(done.searched.found.as_ref()?.1.id.checker.as_str()))
        .collect();
    let shrunk = searches.iter().find_map(|done| done.shrunk.as_ref().map(|(_, shrunk, _)| shrunk.after));
    let shrunk = shrunk.map_or_else(
        || "–".to_owned(),
        |after| format!("{}, {}, {}", after.faults, after.nodes, after.operations),
    );
    format!(
        "| `{}` | {}/{} | {} | {} | {} | {shrunk} |\n",
        searches[0].task.file.name(),
        searches.iter().filter(|done| done.is_found()).count(),
        searches.len(),
        found(|done| done.searched.runs.to_string()),
        found(|done| format!("{:.1} s", done.simulated_s())),
        by.into_iter().collect::<Vec<_>>().join(", "),
    )
}
