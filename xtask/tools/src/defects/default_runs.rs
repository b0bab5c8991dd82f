//! `cargo xtask defects --default-runs`: which defects a stranger would find, who has neither a
//! campaign for each nor a view into the store.

use std::path::Path;

use anyhow::Result;
use labrys_bench::table;
use labrys_checker::verdict::Validity;
use labrys_config::Checks;
use labrys_run::runner::RunRequest;
use labrys_run::swarm::Style;
use labrys_store_simulator::defects::DefectFile;
use serde::Serialize;

use super::Arguments;
use crate::cost::cpu_of_children_s;
use crate::{print_result, tester};

/// The CPU time for each defect.
const BUDGET_S: f64 = 60.0;

/// The default runs of one defect, until one was invalid or the budget was spent.
#[derive(Serialize)]
struct Search {
    defect: &'static str,
    runs: Vec<Run>,
}

#[derive(Serialize)]
struct Run {
    seed: u64,
    style: Option<String>,
    cpu_s: f64,
    /// The name of its first violation.
    violation: Option<String>,
}

impl Search {
    fn cpu_s(&self) -> f64 {
        self.runs.iter().map(|run| run.cpu_s).sum()
    }

    /// Returns the run that has found the defect within the budget.
    fn find(&self) -> Option<&Run> {
        self.runs.last().filter(|run| run.violation.is_some() && self.cpu_s() <= BUDGET_S)
    }

    fn row(&self) -> String {
        let outcome = match self.find() {
            Some(Run { violation: Some(violation), style, .. }) => {
                format!("`{violation}` | {}", style.as_deref().unwrap_or("–"))
            }
            _ => "**missed** | –".to_owned(),
        };
        format!("`{}` | {outcome} | {:.0} s | {}", self.defect, self.cpu_s(), self.runs.len())
    }
}

/// Searches for each defect, one run at a time so that its CPU time is known, and prints a table.
pub fn run(files: &[&'static DefectFile], arguments: &Arguments) -> Result<u8> {
    let mut searches = Vec::new();
    for file in files {
        let mut search = Search { defect: file.name(), runs: Vec::new() };
        let mut seeds = arguments.first_seed..;
        while search.find().is_none()
            && search.cpu_s() < BUDGET_S
            && let Some(seed) = seeds.next()
        {
            search.runs.push(perform(file, seed, tempfile::tempdir()?.path())?);
        }
        eprintln!("{}", search.row());
        searches.push(search);
    }
    let rows: Vec<String> = searches.iter().map(Search::row).collect();
    let found = searches.iter().filter_map(Search::find).count();
    let text = table::markdown("defect | violation | style of that run | CPU time | runs", &rows)
        + &format!("\n{found} of {} found within {BUDGET_S} CPU seconds.\n", searches.len());
    print_result(&text, arguments.json.then_some(&searches))?;
    Ok(0)
}

fn perform(file: &DefectFile, seed: u64, out: &Path) -> Result<Run> {
    let system = if file.defect.is_sharded() { "labrys-sharded" } else { "labrys-store" };
    let flags = ["--testbed=sim", "--system", system, "--defect", file.name()];
    let mut request = RunRequest::for_measuring(flags, out)?.with_seed(seed);
    request.options.checks = Some(Checks::BlackBox);
    let style = Style::of(&request.configure()?.0).map(|style| style.to_string());
    let before_s = cpu_of_children_s()?;
    let result = tester().run_quietly(&request);
    let cpu_s = cpu_of_children_s()? - before_s;
    let violation = result.violates.first().filter(|_| result.is(Validity::Invalid));
    Ok(Run { seed, style, cpu_s, violation: violation.map(|violation| violation.id.to_string()) })
}
