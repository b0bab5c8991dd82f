//! `labrys report`: rebuilds the report of a run, or the index of a directory of runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::anyhow;
use labrys_checker::invariants::RUN_COMPLETED;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_checker::{Checker, is_path};
use labrys_config::TestConfig;
use labrys_config::error::chain;
use labrys_config::files::from_here;
use labrys_config::run_directory::RunDirectory;
use labrys_config::verdict::{check_within_limits, spec_of};
use labrys_history::{History, ReadOptions};
use labrys_import::PartsCheck;
use labrys_recorded::runs;
use labrys_reports::{Inputs, summary};

use crate::commands::reading::read_within_memory;
use crate::exit::{self, Failure, Outcome};
use crate::pipeline::after_writing;

const EXAMPLES: &str = "Examples:
  labrys report labrys-runs/latest  the report of the newest run
  labrys report labrys-runs         an index of all runs, with their violations grouped

If the run was interrupted before its verdict, the command checks the history first. See \
    docs/reports.md.
Exit codes: 0 valid, 1 invalid, 2 unknown, 254 usage error or no run, 255 the report cannot be \
    written. For several runs, the worst counts.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Run directory, or a directory of runs
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub fn run(Arguments { directory }: &Arguments) -> Outcome {
    if directory.is_dir() && !RunDirectory::is_at(directory) {
        return index(directory);
    }
    let directory = RunDirectory::open(directory).map_err(Failure::usage)?;
    let config = directory.read_config().map_err(Failure::usage)?;
    if directory.is_long() && !directory.parts().outline().exists() {
        check_parts(&config, &directory)?;
    }
    let file = if directory.is_long() { directory.parts().outline() } else { directory.history() };
    let history = read_within_memory(&file, ReadOptions::default()).map_err(Failure::usage)?;
    let mut written = Ok(());
    let verdict = if directory.has_verdict() {
        directory.read_verdict().map_err(Failure::usage)?
    } else {
        let of_history = check_now(&config, &history.history)?;
        let verdict = directory.verdict_of_whole(of_history).map_err(Failure::usage)?;
        written = directory.write_verdict(&verdict);
        verdict
    };
    for warning in &history.warnings {
        warning!("{warning}");
    }
    let run = runs::describe(&config, &directory);
    let inputs = Inputs { history: &history.history, verdict: &verdict, run: &run };
    let page = match written.and_then(|()| runs::write_report(&config, &directory, &inputs)) {
        Ok(page) => Some(from_here(page)),
        Err(error) if verdict.validity == Validity::Invalid => {
            warning!("{}", chain(&error));
            None
        }
        Err(error) => return Err(Failure::of(error)),
    };
    print!("{}", summary::text(&inputs, page.as_deref().map(Path::new), exit::colour()));
    Ok(exit::of(verdict.validity))
}

fn index(root: &Path) -> Outcome {
    let all = runs::find(root);
    #[cfg(target_os = "linux")]
    let counted = labrys_campaign::gate::after_waivers(root, &all).map_err(Failure::usage)?;
    #[cfg(not(target_os = "linux"))]
    let counted: Vec<_> = all.iter().map(|run| run.validity).collect();
    let Some(worst) = counted
        .iter()
        .map(|validity| validity.unwrap_or(Validity::Unknown(UnknownKind::Disturbed)))
        .max()
    else {
        let hint = "Give a run directory with a test.toml, e.g. labrys-runs/latest, or a \
                    directory of runs";
        return Err(Failure::usage(anyhow!("{} has no runs. {hint}", root.display())));
    };
    print!("{}", labrys_reports::runs::text(&all));
    let waived =
        all.iter().zip(&counted).filter(|(run, counted)| run.validity != **counted).count();
    if waived > 0 {
        println!("waived  {waived} of the invalid runs, by the waivers in gate.json");
    }
    let written = runs::write_index(root, &all).map(|page| println!("index   {}", from_here(page)));
    after_writing(written, Ok(exit::of(worst)))
}

/// Checks the history of a run that ended without a verdict.
fn check_now(config: &TestConfig, history: &History) -> Result<Verdict, Failure> {
    eprintln!("labrys: the run was interrupted before its verdict; checking its history");
    check_within_limits(config, &[], history).map_err(Failure::usage)
}

/// Like [`check_now`], for a long run. Writes its outline and its verdict.
fn check_parts(config: &TestConfig, directory: &RunDirectory) -> Result<(), Failure> {
    // The run will write both itself.
    if directory.is_held() {
        return Err(Failure::usage(anyhow!("the run is not over. Watch it with `labrys serve`")));
    }
    // A program that a run directory merely names is never executed.
    let has_own_model = is_path(config.checked_by());
    if has_own_model && !directory.has_verdict() {
        return Err(Failure::usage(anyhow!(
            "the run was interrupted before its verdict, and its model is a program. Use `labrys \
             check` with --model and --report"
        )));
    }
    eprintln!("labrys: the run was interrupted before its end; checking its parts");
    let stand_in: &[Arc<dyn Checker>] =
        if has_own_model { &[Arc::new(RUN_COMPLETED)] } else { &[] };
    let parts = directory.parts();
    let spec = spec_of(config).map_err(Failure::usage)?;
    let mut check = PartsCheck::new(parts.clone(), spec, stand_in);
    for _ in 0..parts.count() {
        check.check_next();
    }
    let last = directory.read_last_part().map_err(Failure::usage)?;
    let (verdict, outline) = check.finish(last).map_err(Failure::usage)?;
    if !has_own_model {
        directory.write_verdict(&verdict).map_err(Failure::of)?;
    }
    parts.write_outline(&outline).map_err(Failure::of)
}
