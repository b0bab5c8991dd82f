//! Applies the waivers of a gate to the index of its directory.

use std::collections::BTreeMap;
use std::path::Path;

use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::result::RunResult;
use labrys_reports::runs::RunSummary;

use super::{FILE, Results, Summary};

/// Returns how each of the `runs` below `root` counts. An invalid run counts as in the gate whose
/// directory holds it, if there is one. That is `root`, or the directory of a shard in it.
///
/// # Errors
/// The results of such a gate cannot be read.
pub fn after_waivers(root: &Path, runs: &[RunSummary]) -> anyhow::Result<Vec<Option<Validity>>> {
    let mut gates = BTreeMap::new();
    let mut counted = Vec::new();
    for run in runs {
        // The path of a run ends in `CAMPAIGN/RUN`.
        let out = root.join(Path::new(&run.path).ancestors().nth(2).unwrap_or(Path::new("")));
        if run.validity != Some(Validity::Invalid) || !out.join(FILE).exists() {
            counted.push(run.validity);
            continue;
        }
        if !gates.contains_key(&out) {
            gates.insert(out.clone(), Results::read(&out)?);
        }
        counted.push(judge(&gates[&out], root, run).or(run.validity));
    }
    Ok(counted)
}

/// Returns `None` for a run that is of none of the gate's campaigns, or whose result is missing.
fn judge(gate: &Results, root: &Path, run: &RunSummary) -> Option<Validity> {
    let own = gate.campaigns.get(&run.name)?;
    let result = if run.path.is_empty() {
        own.iter().find(|result| Some(result.seed) == run.seed)?.clone()
    } else {
        let directory = RunDirectory::open(&root.join(&run.path)).ok()?;
        if directory.has_first_run() {
            // Only the gate has the violations of a sweep or of the check of a fix. A campaign has
            // at most one of these for each shard.
            let is_follow_up =
                |result: &&RunResult| result.in_campaign.sweep.is_some() || own.len() == 1;
            // If none is invalid, an earlier gate has left this directory.
            own.iter().filter(is_follow_up).find(|result| result.is(Validity::Invalid))?.clone()
        } else {
            // An earlier gate may have left it, with the same seed and another violation.
            RunResult::of_verdict(&directory.read_config().ok()?, &directory.read_verdict().ok()?)
        }
    };
    let alone = Results {
        campaigns: BTreeMap::from([(run.name.clone(), vec![result])]),
        shards: gate.shards.clone(),
        waivers: gate.waivers.clone(),
        reproductions: BTreeMap::new(),
        ..*gate
    };
    Summary::of(&alone, Vec::new()).runs[&*run.name][0].1
}
