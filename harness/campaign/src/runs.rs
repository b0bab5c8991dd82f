//! The reports and the index of [`labrys_recorded::runs`], and the list of the runs that have left
//! no directory.

use std::path::Path;

use anyhow::Context;
use labrys_harness::config::{RecordedViolation, TestConfig, TestOptions};
use labrys_harness::output::{self, Content};
use labrys_harness::run_directory::RunDirectory;
pub use labrys_recorded::runs::*;
use labrys_reports::runs::RunSummary;
use labrys_seed::Seed;

use crate::files::write_file;
use crate::{RunResult, configure, violations};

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
        let length = if result.error.is_none() {
            config.as_ref().map(|config| config.time_limit)
        } else {
            None
        };
        let summary = RunSummary {
            seed: Some(result.seed),
            violations: violations::summarize(&result.violates),
            duration_ms: length.map(|length| length.as_millis() as u64),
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
    write_file(
        &directory.join(LIST),
        serde_json::to_vec(&unrecorded.map(summary).collect::<Vec<_>>())?,
    )
}

/// Moves a run from a temporary directory to the output directory of `config`, and writes its
/// report. Returns its new path.
pub(crate) fn keep(config: &TestConfig, result: &RunResult) -> anyhow::Result<std::path::PathBuf> {
    let kept =
        RunDirectory::create(&config.out, &config.name, std::time::SystemTime::now(), config.seed)?;
    kept.replace_with(result.directory()?.path())
        .with_context(|| format!("keeping a run that is {result}"))?;
    let violation = result.violates.first().map(|first| RecordedViolation::of(&first.id));
    write_file(
        &kept.config(),
        violation.map_or(config.to_toml(), |violation| violation.added_to(&config.to_toml())),
    )?;
    RecordedRun::read(config, &kept)?.write_report()?;
    Ok(kept.path().to_owned())
}
