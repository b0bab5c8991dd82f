//! `cargo xtask store shrink`.

use std::path::{Path, PathBuf};

use labrys_campaign::shrink::{Limits, Size};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_config::files::write_file;
use labrys_seed::Seed;
use labrys_store_simulator::diagram;
use labrys_store_simulator::shrink::{reproductions, shrink};
use serde_json::json;

use crate::sim::Source;
use crate::{Outcome, exit_code, print_json};

#[derive(clap::Args)]
pub struct Arguments {
    /// Property or checker that must still be violated [default: the first violated]
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// Maximum number of runs
    #[arg(long, value_name = "N", default_value_t = Limits::default().runs)]
    runs: u64,
    /// Number of seeds to try for each smaller configuration
    #[arg(long, value_name = "N", default_value_t = Limits::default().seeds)]
    seeds_per_step: u64,
    /// Number of seeds with which to try the faults of a run of `labrys`, and to measure how often
    /// the result fails
    #[arg(long, value_name = "N", default_value_t = 20)]
    repeat: usize,
    /// Output file [default: RUN_DIR/shrunk.toml]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: Source,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let Arguments { source, repeat, .. } = arguments;
    let mut config = source.options()?.resolve(Seed(1))?;
    let property = arguments.property.clone().or(config.simulation.violates.clone());
    let property = property.as_deref();
    if source.is_run_of_labrys() {
        let failing = reproductions(&config, property)
            .take(*repeat)
            .find_map(Result::transpose)
            .transpose()?;
        config = failing.unwrap_or(config);
    }
    let limits = Limits { runs: arguments.runs, seeds: arguments.seeds_per_step };
    let report = &mut |size: &Size, runs| eprintln!("run {runs}: {}", size.describe());
    let Some((config, shrunk)) = shrink(&config, property, limits, report)? else {
        eprintln!("nothing to shrink: the run does not violate {}", property.unwrap_or("anything"));
        return Ok(exit_code(Validity::Unknown(UnknownKind::NothingTested)));
    };
    let mut failed = 0;
    for run in reproductions(&config, config.simulation.violates.as_deref()).take(*repeat) {
        failed += usize::from(run?.is_some());
    }
    let comment =
        format!("{}\nThe same faults fail with {failed} of {repeat} seeds.", shrunk.comment());
    let directory = source.from.as_deref().filter(|from| from.is_dir()).unwrap_or(Path::new("."));
    let file = arguments.file.clone().unwrap_or(directory.canonicalize()?.join("shrunk.toml"));
    let picture = file.with_extension("svg");
    write_file(&file, config.to_campaign(&comment))?;
    diagram::draw_violation(&config, &picture)?;
    eprintln!(
        "{comment}\npicture {}\nrepeat  cargo xtask store sim {}",
        picture.display(),
        file.display()
    );
    if arguments.json {
        print_json(&json!({
            "file": file,
            "picture": picture,
            "violation": shrunk.violation,
            "before": shrunk.before.to_json(),
            "after": shrunk.after.to_json(),
            "is_minimal": shrunk.is_minimal,
            "reproduced": failed,
        }))?;
    }
    Ok(0)
}
