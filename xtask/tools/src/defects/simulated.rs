//! `cargo xtask defects --in-process`: a case is a search in the store's simulator. The result
//! does not depend on how many run at a time.

use std::time::Duration;

use labrys_campaign::shrink::Limits;
use labrys_checker::verdict::Validity;
use labrys_config::files::write_file;
use labrys_recorded::result::RunResult;
use labrys_store_simulator::defects::{DefectFile, SearchBudget, search};
use labrys_store_simulator::shrink::shrink;

use super::{Arguments, Case, Outcome};

/// Simulated time to spend on each search.
const BUDGET: Duration = Duration::from_secs(600);

/// Runs the campaign of `file` with successive seeds, until one fails or the budget is spent.
pub fn perform(file: &DefectFile, case: Case, arguments: &Arguments) -> anyhow::Result<Outcome> {
    let runs = if case.is_defective { u64::MAX } else { arguments.correct_store_runs };
    let searched =
        search(file, case.seed, SearchBudget { simulated: BUDGET, runs }, case.is_defective)?;
    let simulated_s = searched.simulated.as_secs_f64();
    let result =
        RunResult { seed: case.seed, validity: Some(Validity::Valid), ..RunResult::default() };
    let mut outcome = Outcome { case, result, runs: searched.runs, simulated_s, shrunk: None };
    let Some((config, violation)) = &searched.found else { return Ok(outcome) };
    outcome.result.validity = Some(Validity::Invalid);
    outcome.result.seed = config.test.seed.0;
    outcome.result.violates = vec![violation.clone()];
    outcome.result.detection.after_s = Some(simulated_s);
    outcome.result.detection.checker = Some(violation.id.checker.clone());
    // Shrinking one run per defect is enough.
    if case.is_defective
        && case.seed == arguments.first_seed
        && let Some((config, shrunk)) =
            shrink(config, Some(&violation.id.checker), Limits::default(), &mut |_, _| ())?
    {
        let size = shrunk.after;
        outcome.shrunk = Some(format!("{}, {}, {}", size.faults, size.nodes, size.operations));
        if let Some(directory) = &arguments.schedules {
            let path = directory.join(format!("{}.toml", file.name()));
            write_file(&path, config.to_campaign(&shrunk.comment()))?;
        }
    }
    Ok(outcome)
}
