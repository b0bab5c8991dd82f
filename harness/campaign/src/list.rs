//! Lists the runs that have left no directory, for the index of a series or a gate.

use std::path::Path;

use anyhow::Context;
use labrys_config::TestOptions;
use labrys_config::files::write_own_file;
use labrys_config::output::{self, Content};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::{LIST, describe_config, has_summaries, repeat_command, with_result};
use labrys_recorded::violations;
use labrys_reports::runs::RunSummary;
use labrys_run::runner::configure;
use labrys_seed::Seed;

/// Writes `directory/runs.json`, which lists those of `runs` that have no run directory on this
/// machine. `campaign` is the file that holds `options`.
pub fn write_list(
    directory: &Path,
    options: &TestOptions,
    campaign: Option<&Path>,
    runs: &[RunResult],
) -> anyhow::Result<()> {
    let repeat = campaign.map(|file| repeat_command(options.testbed.unwrap_or_default(), file));
    let summary = |result: &RunResult| {
        let config = configure(options, Seed(result.seed)).ok().map(|(config, _)| config);
        let summary = RunSummary {
            seed: Some(result.seed),
            violations: violations::summarize(&result.violates),
            duration_ms: match (&config, &result.failure.error) {
                (Some(config), None) => Some(config.time_limit.as_millis() as u64),
                _ => None,
            },
            command: repeat
                .as_ref()
                .map(|command| format!("{command} --seed {}", result.seed))
                .unwrap_or_default(),
            ..RunSummary::of(config.as_ref().map(describe_config).unwrap_or_default())
        };
        with_result(summary, result)
    };
    let unrecorded =
        runs.iter().filter(|run| !run.run_directory.as_ref().is_some_and(|path| path.is_dir()));
    output::create(directory, Content::Runs).with_context(|| directory.display().to_string())?;
    write_own_file(
        &directory.join(LIST),
        serde_json::to_vec(&unrecorded.map(summary).collect::<Vec<_>>())?,
        &has_summaries,
    )
}
