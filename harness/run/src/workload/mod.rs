//! The workload and the model of a run. Each may be built in, provided by a program, or absent.
//!
//! Loading a program runs it. Only the commands that start real nodes may therefore load programs:
//! those commands already trust their configuration to run code (SECURITY.md).

use anyhow::{Result, bail};
use labrys_catalog::clients::{ClusterSettings, register_probe};
use labrys_catalog::description::Description;
use labrys_checker::declaration::Declaration;
use labrys_checker::{ModelId, is_path};
use labrys_config::NO_WORKLOAD;
use labrys_history::Value;
use labrys_programs::{Program, Session};
use labrys_workloads::generator::{BoxGenerator, GeneratorExt, phases};
use labrys_workloads::{CheckedBy, Op, Workload, WorkloadEntry, WorkloadOptions};

use crate::interpreter::Stop;

/// The key that built-in readiness probes use. It is so large that no workload ever uses it.
pub(crate) const PROBE_KEY: i64 = 1 << 30;

/// Where the operations of a run come from.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "there is one for each run")]
pub enum Source {
    /// A row of the table of workloads.
    BuiltIn(&'static WorkloadEntry),
    /// A program that the user supplies as a file.
    Program(Program),
    /// The run has no clients.
    None,
}

/// The generators of a run.
pub struct Generators {
    /// The set-up phase, if there is one. It must end before the main phase and the faults begin.
    pub setup: Option<BoxGenerator>,
    /// The main phase and the final one.
    pub workload: Workload,
    /// The process that generates the operations, if the workload is a program.
    pub session: Option<Session>,
}

impl Source {
    /// Looks up the value of `--workload`.
    pub fn load(name: &str) -> Result<Source> {
        if is_path(name) {
            let program = Program::load(name)?;
            program.require_workload()?;
            return Ok(Source::Program(program));
        }
        Ok(if name == NO_WORKLOAD {
            Source::None
        } else {
            Source::BuiltIn(labrys_workloads::entry(name)?)
        })
    }

    /// Returns the model that declares the functions of a built-in workload.
    pub fn model(&self) -> Option<&'static Declaration> {
        let Source::BuiltIn(entry) = self else { return None };
        Some(match entry.checked_by {
            CheckedBy::Model(model) => model.declaration(),
            CheckedBy::SessionGuarantees => ModelId::Register.declaration(),
        })
    }

    /// Returns an operation that a ready node replies to, and that does not affect the workload's
    /// data.
    pub fn probe(&self, supports_register: bool) -> Option<Op> {
        match self {
            Source::BuiltIn(_) if supports_register => Some(register_probe()),
            Source::BuiltIn(entry) => Some((entry.probe)(Value::Int(PROBE_KEY))),
            Source::Program(program) => program.probe(),
            Source::None => None,
        }
    }

    /// Returns `settings`, adapted to the clients of this workload.
    pub fn adapt(&self, settings: ClusterSettings, description: &Description) -> ClusterSettings {
        ClusterSettings {
            probe: self.probe(description.supports_register()),
            workload: if let Source::BuiltIn(entry) = self { entry.name } else { "" },
            has_own_workload: matches!(self, Source::Program(_)),
            other_keys: match self {
                Source::Program(program) => program.other_keys().to_vec(),
                Source::BuiltIn(_) | Source::None => Vec::new(),
            },
            ..settings
        }
    }

    /// Builds the generators. If the workload is a program and fails later, it stops the run
    /// through `stop`, and [`ensure_healthy`] returns the cause.
    pub fn start(&self, options: &WorkloadOptions, stop: &Stop) -> Result<Generators> {
        let plain = |workload| Generators { setup: None, workload, session: None };
        Ok(match self {
            Source::BuiltIn(entry) => plain(labrys_workloads::build(entry.name, options)?),
            Source::None => plain(Workload::none()),
            Source::Program(program) => {
                options.validate()?;
                let stop = stop.clone();
                let session = program.generate(options, move || stop.request())?;
                let (setup, workload) = session.generators();
                Generators { setup: Some(setup), workload, session: Some(session) }
            }
        })
    }
}

/// Returns a generator that runs `setup`, if there is one, and then `rest`.
pub fn after(setup: Option<BoxGenerator>, rest: BoxGenerator) -> BoxGenerator {
    match setup {
        Some(setup) => phases(vec![setup, rest]).boxed(),
        None => rest,
    }
}

/// Fails if the workload's program or its set-up has failed.
pub fn ensure_healthy(session: Option<&Session>) -> Result<()> {
    if let Some(error) = session.and_then(Session::error) {
        return Err(error.clone().into());
    }
    if let Some(why) = session.and_then(Session::incomplete_setup) {
        bail!("the workload's set-up failed: {why}");
    }
    Ok(())
}

#[cfg(test)]
mod broken;
#[cfg(test)]
mod long_runs;
#[cfg(test)]
pub(crate) mod simulated;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod verdicts;
