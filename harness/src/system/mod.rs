//! The system under test: how it is described, started, asked and ended.
//!
//! - [`Description`]: all that the harness must know of a system, as a file says it; [`Variables`]: what `{name}` stands for in it.
//! - [`Protocol`]: how clients and the harness talk to a system. Those that Labrys speaks are in `systems/`.
//! - [`Cluster`]: a system on the nodes of a testbed; `Processes`: its daemons.
//! - [`trial`]: whether a description works, step by step.
//! - [`Observation`]: what was seen of the nodes, as events of the process `observer`.
//!
//! What it is not: it names no system, and it applies no fault. The nemesis restarts what it killed by itself, from the `DaemonSpec`
//! of a node.

mod agreement;
mod cluster;
mod description;
mod fresh_keys;
mod needs;
mod node;
mod observation;
mod offset;
mod processes;
mod program;
mod protocol;
mod secrets;
pub mod trial;
mod variables;
mod wait;
mod watcher;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use labrys_nemesis::{Family, FaultKind};
use labrys_testbed::Sent;

use crate::config::{ClockBy, ConfigError, InboundCut, NETNS, TestConfig};

pub use cluster::{Cluster, ClusterSignals, Readiness};
pub use description::{
    Addition, Choice, ClientKind, Condition, Description, Exits, List, SystemOption, Versions,
};
pub use needs::{Needs, NodeClock, RunningCluster};
pub use observation::{Observation, observed, recovery};
pub(crate) use processes::{NodePlace, Processes};
pub(crate) use program::not_found;
pub use program::{find_program, find_programs};
pub use protocol::{Endpoints, NodeStatus, Protocol, StatusSource};
pub use variables::Variables;
pub use wait::{Unhealthy, set_up_and_start, wait_until_ready, wait_until_recovered};

/// A system that can be tested.
#[derive(Clone)]
pub struct System {
    /// Its name, or the path of its description.
    pub name: String,
    /// What the harness must know of it.
    pub description: Description,
    /// The directory of the description, in which its clients are started.
    pub directory: PathBuf,
    /// The files of a built-in system, which are written to that directory.
    pub files: Vec<(&'static str, &'static [u8])>,
    /// The program of the nodes, if it is not the installed one.
    pub program: Option<PathBuf>,
    /// How it is talked to; `None`: by programs of the user.
    pub protocol: Option<Arc<dyn Protocol>>,
}

impl System {
    /// The name without directories and endings, for names of files.
    pub fn short_name(&self) -> String {
        // `NAME@VERSION` has dots that begin no ending.
        let path = Path::new(self.name.split('@').next().unwrap_or_default());
        let path = if path.ends_with("system.toml") { path.parent().unwrap_or(path) } else { path };
        path.file_stem().map_or_else(|| "system".to_owned(), |stem| stem.to_string_lossy().into_owned())
    }

    /// The same; the files of a built-in system are written to `directory`, and used there.
    pub fn unpacked(&self, directory: &Path) -> std::io::Result<System> {
        if self.files.is_empty() {
            return Ok(self.clone());
        }
        std::fs::create_dir_all(directory)?;
        self.files.iter().try_for_each(|(name, content)| std::fs::write(directory.join(name), content))?;
        Ok(System { directory: std::path::absolute(directory)?, ..self.clone() })
    }

    /// What nodes on other machines need of this one, where `program` is theirs.
    pub fn sent<'a>(&'a self, program: &'a Path) -> Sent<'a> {
        Sent {
            program: self.description.copy_program.then_some(program),
            directory: self.description.needs_its_directory().then_some(&*self.directory),
        }
    }

    /// The same test, in which `all` stands only for faults that work on this system: without `commands` in its description there are no
    /// application and no membership faults, and without a clock file no clock faults unless libfaketime is chosen.
    pub fn with_its_faults(&self, config: TestConfig) -> Result<TestConfig, ConfigError> {
        let has_clock = self.description.when.contains_key(&Condition::ClockFile)
            || config.clock_by == ClockBy::Libfaketime
            || config.testbed != NETNS;
        let has_commands = self.description.commands.is_some();
        if has_commands && has_clock {
            return Ok(config);
        }
        let mut nemesis = Vec::new();
        for entry in &config.nemesis {
            let Some(interval) =
                entry.strip_prefix("all").filter(|rest| rest.is_empty() || rest.starts_with('='))
            else {
                nemesis.push(entry.clone());
                continue;
            };
            let all = TestConfig { nemesis: vec!["all".to_owned()], ..config.clone() }.fault_kinds()?;
            let works = all.iter().filter(|kind| has_commands || !needs_commands(kind));
            let works = works.filter(|kind| has_clock || kind.family() != Some(Family::Clock));
            nemesis.extend(works.map(|kind| format!("{kind}{interval}")));
        }
        Ok(TestConfig { nemesis, ..config })
    }

    /// Refuses what a test asks for and the system does not have.
    pub fn check(&self, config: &TestConfig) -> Result<(), ConfigError> {
        let invalid = |option, problem| ConfigError::Invalid { option, problem };
        for option in &config.option {
            let (name, value) = option.split_once('=').unwrap_or_default();
            self.description.check_option(name, value).map_err(|problem| invalid("--option", problem))?;
        }
        let workloads = self.description.supported_workloads();
        if !workloads.contains(&config.workload.as_str()) {
            let problem = format!(
                "`{}` does not support `{}`. Use {}",
                self.name,
                config.workload,
                workloads.join(", ")
            );
            return Err(invalid("--workload", problem));
        }
        let unsupported = config.fault_kinds()?.into_iter().find(needs_commands);
        if let Some(kind) =
            unsupported.filter(|_| self.description.commands.is_none() && config.commands.0.is_empty())
        {
            let problem =
                format!("`{}` has no `commands` in its description, so `{kind}` does not work", self.name);
            return Err(invalid("--nemesis", problem));
        }
        let can_remove =
            self.description.commands.as_ref().is_some_and(|known| known.get("membership").is_some());
        if config.inbound_cut == InboundCut::Removed && !can_remove {
            let problem =
                format!("`{}` has no commands that remove a member. Use leader or follower", self.name);
            return Err(invalid("--inbound-cut", problem));
        }
        if !config.defect.is_empty() && !self.description.when.contains_key(&Condition::Defect) {
            return Err(invalid("--defect", format!("`{}` has no bugs to enable", self.name)));
        }
        self.protocol.as_ref().map_or(Ok(()), |protocol| protocol.check(config))
    }
}

/// Whether a fault is carried out by commands of the system.
fn needs_commands(kind: &FaultKind) -> bool {
    matches!(kind.family(), Some(Family::Application | Family::Membership))
}
