//! [`Verdicts`]: what a series prints about its single runs.

use std::collections::BTreeMap;
use std::path::Path;

use labrys_campaign::{Seeds, Series};
use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, TestOptions, interrupt};
use labrys_recorded::result::RunResult;
use labrys_run::runner::configure;
use labrys_seed::Seed;

use super::run_output::{self, RunPrinter, warn_of};
use crate::exit::Failure;

/// Prints a line for each run as soon as its verdict is known, and the details of one run.
pub struct Verdicts {
    options: TestOptions,
    /// The planned seeds, unless the series goes on after a violation. Its details would then
    /// scroll away, so they wait for the end.
    seeds: Option<Seeds>,
    /// The verdicts so far, by seed.
    known: BTreeMap<u64, Validity>,
    /// The runs that have a verdict, but are still being repeated.
    unfinished: Vec<RunResult>,
    printer: RunPrinter<'static>,
}

impl Verdicts {
    pub fn new(series: &Series, options: &TestOptions) -> Verdicts {
        Verdicts {
            options: options.clone(),
            seeds: (!series.keep_going).then(|| series.seeds.clone()),
            known: BTreeMap::new(),
            unfinished: Vec::new(),
            printer: RunPrinter::default(),
        }
    }

    /// Prints the verdict of a run that is still being repeated.
    pub fn announce(&mut self, run: &RunResult) {
        self.unfinished.push(run.clone());
        self.print(run);
    }

    /// Prints what has not been announced of a run that has ended.
    pub fn finish(&mut self, run: &RunResult) {
        match self.unfinished.iter().position(|other| other.seed == run.seed) {
            Some(position) => drop(self.unfinished.swap_remove(position)),
            None => self.print(run),
        }
        run_output::print_sweep(run);
    }

    fn print(&mut self, run: &RunResult) {
        if run.is(Validity::Invalid) {
            interrupt::keep_violation();
        }
        println!("seed {}: {}", run.seed, run.brief());
        self.known.insert(run.seed, run.validity_or_unknown());
        warn_of(self.announce_details());
    }

    /// Prints the details of the first invalid run, unless a lower seed may still be invalid too.
    fn announce_details(&mut self) -> Result<(), Failure> {
        let Some(mut seeds) = self.seeds.clone() else { return Ok(()) };
        if self.unfinished.is_empty() || self.printer.has_announced() {
            return Ok(());
        }
        let first =
            seeds.find(|seed| self.known.get(seed).is_none_or(|it| *it == Validity::Invalid));
        let Some(run) = self.unfinished.iter().find(|run| Some(run.seed) == first) else {
            return Ok(());
        };
        let directory = run.directory()?;
        let config = self.config_of(run.seed, &directory)?;
        println!("");
        self.printer.announce(&config, &directory)
    }

    /// Prints the details of one run, and stores the options of the whole series in its directory.
    pub fn show(&mut self, seed: u64, path: &Path) -> Result<RunDirectory, Failure> {
        let directory = RunDirectory::open(path)?;
        let config = self.config_of(seed, &directory)?;
        if !self.printer.has_announced() {
            println!("");
        }
        self.printer.report(&config, &directory, None)?;
        directory.write_campaign(&self.options)?;
        directory.make_latest()?;
        Ok(directory)
    }

    fn config_of(&self, seed: u64, directory: &RunDirectory) -> Result<TestConfig, Failure> {
        let (config, _) = configure(&self.options, Seed(seed)).map_err(Failure::usage)?;
        Ok(run_output::as_performed(config, directory)?)
    }
}
