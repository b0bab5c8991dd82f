//! The options for the user's programs that drive a cluster: `own-faults`, `own-test`, `needs` and
//! `spare-nodes`.

use std::collections::{BTreeMap, BTreeSet};

use labrys_faults::plan::{FaultKind, FaultList, OwnKind, TimedFault};
use labrys_faults::types::{Fault, Target};
use labrys_host::NodeCommandName;
use labrys_seed::Seed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::support::Needs;
use super::{ConfigError, TestConfig, check, invalid};

/// The faults that the user has written, by name. See docs/own-faults.md.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct OwnFaults(pub BTreeMap<String, OwnFault>);

/// A fault that the user has written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "toml::Value", rename_all = "kebab-case")]
#[schemars(with = "FileOrTable")]
#[allow(missing_docs, reason = "documented at `Table`")]
pub struct OwnFault {
    pub file: String,
    pub target: Target,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needs: Option<Vec<String>>,
    pub by_default: bool,
}

/// The file of a fault, or a table with that and more.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "OwnFault")]
#[allow(dead_code, reason = "it only has a schema")]
enum FileOrTable {
    File(String),
    Table(Table),
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(inline)]
struct Table {
    /// A Python file with a function of the fault's name, or an executable.
    file: String,
    /// The nodes that it is offered, and that the outage budget counts as down. The default is
    /// `one`.
    target: Option<Target>,
    /// The kinds of faults that it begins. `power-cut`, `disk`, `clock`, `upgrade`, `reboot` and
    /// `application-failpoint` must be listed, and for an attached cluster all.
    needs: Option<Vec<String>>,
    /// Whether default runs and `--nemesis all` include it. The default is true.
    by_default: Option<bool>,
}

impl OwnFault {
    /// Returns the seed of the fault with this `id`, if no plan has drawn one.
    pub fn seed(of_run: Seed, id: u64) -> u32 {
        of_run.fork("own-faults").fork_index(id).0 as u32
    }
}

impl TryFrom<toml::Value> for OwnFault {
    type Error = String;

    fn try_from(written: toml::Value) -> Result<OwnFault, String> {
        let Table { file, target, needs, by_default } = match written {
            toml::Value::String(file) => {
                Table { file, target: None, needs: None, by_default: None }
            }
            table => table.try_into().map_err(|error| error.message().to_owned())?,
        };
        let target = target.unwrap_or(Target::One);
        Ok(OwnFault { file, target, needs, by_default: by_default.unwrap_or(true) })
    }
}

impl TestConfig {
    /// Returns the kinds that the user has defined: faults, and commands, which are their short
    /// form.
    pub fn own_kinds(&self) -> Vec<OwnKind> {
        let faults = self.own_faults.0.iter().map(|(name, fault)| OwnKind::Program {
            name: name.clone(),
            target: fault.target.clone(),
        });
        let commands = self.commands.custom_names().into_iter();
        faults.chain(commands.map(|name| OwnKind::Command { name })).collect()
    }

    /// Parses a kind, ours or the user's.
    pub fn parse_kind(&self, text: &str) -> Result<FaultKind, String> {
        FaultKind::parse(text, &self.own_kinds())
    }

    /// Returns whether the command is a test that drives the cluster.
    pub fn has_own_test(&self) -> bool {
        !self.own_test.is_empty()
    }

    /// Returns the number of nodes, including the spares.
    pub fn all_nodes(&self) -> usize {
        self.nodes.saturating_add(self.spare_nodes)
    }

    /// Returns the names of the user's faults that are planned or listed, or that a test needs.
    pub fn used_own_faults(&self) -> Result<BTreeSet<String>, ConfigError> {
        let planned = self.planned_kinds()?.into_iter().map(|kind| kind.name().to_owned());
        let listed = self.listed_faults().filter_map(|fault| match fault {
            Fault::Own { name, .. } => Some(name.clone()),
            _ => None,
        });
        let names = planned.chain(listed).chain(self.needs.iter().cloned());
        Ok(names.filter(|name| self.own_faults.0.contains_key(name)).collect())
    }

    /// Returns the kinds that the user's programs say that they begin.
    pub fn needed_kinds(&self) -> Result<Vec<FaultKind>, ConfigError> {
        let mut kinds = Vec::new();
        for name in &self.needs {
            kinds.push(self.parse_kind(name).map_err(|problem| invalid("needs", problem))?);
        }
        for fault in self.used_own_faults()? {
            for name in self.own_faults.0[&fault].needs.iter().flatten() {
                let refused = |problem| invalid("own-faults", format!("`{fault}`: {problem}"));
                kinds.push(name.parse().map_err(refused)?);
            }
        }
        Ok(kinds)
    }

    /// Returns why the testbed cannot have one of the user's faults.
    pub(super) fn why_own_is_unsupported(&self, name: &str) -> Option<String> {
        let fault = self.own_faults.0.get(name)?;
        let Some(needs) = &fault.needs else {
            return (!self.capabilities().starts_nodes).then(|| {
                format!(
                    "`{name}` must say what it does to an attached cluster. List the kinds of \
                     faults that it begins, as in `needs = [\"kill\"]`, or none"
                )
            });
        };
        let mut kinds = needs.iter().filter_map(|kind| kind.parse().ok());
        let problem = kinds.find_map(|kind| self.why_unsupported(&Needs::of_kind(&kind)))?;
        Some(format!("`{name}` needs {problem}"))
    }

    /// Checks a fault that a program begins, as if it were listed in a schedule.
    pub fn check_program_fault(&self, fault: &Fault) -> Result<(), ConfigError> {
        if let Some(problem) = fault.out_of_range() {
            return Err(invalid("fault", problem));
        }
        self.check_fault(fault)?;
        let faults = FaultList(vec![TimedFault::at(0, 0, fault.clone())]);
        let listed = TestConfig { faults, nemesis: Vec::new(), ..self.clone() };
        let checks = || {
            listed.check_target_names(&self.groups)?;
            listed.check_commands()?;
            listed.check_own_faults()
        };
        checks().map_err(|error| match error {
            ConfigError::Invalid { problem, .. } => invalid("fault", problem),
            other => other,
        })
    }

    /// Completes the listed faults that have only the name of one of the user's kinds.
    pub(super) fn complete_listed_faults(&mut self) {
        for (id, timed) in (1..).zip(&mut self.faults.0) {
            let Fault::Own { name, target, seed } = &mut timed.fault else { continue };
            if self.commands.0.contains_key(name) {
                let command = NodeCommandName::Command(name.clone());
                timed.fault = Fault::Application { target: target.clone(), command };
            } else if let (Some(own), None) = (self.own_faults.0.get(name), &seed) {
                if *target == Target::One {
                    target.clone_from(&own.target);
                }
                // Its choices then stay the same when shrinking drops the faults before it.
                *seed = Some(OwnFault::seed(self.seed, id));
            }
        }
    }

    pub(super) fn check_own_faults(&self) -> Result<(), ConfigError> {
        for (name, fault) in &self.own_faults.0 {
            let refused = |problem: &str| invalid("own-faults", format!("`{name}`: {problem}"));
            OwnKind::check_name(name).map_err(|problem| refused(&problem))?;
            if self.commands.0.contains_key(name) {
                return Err(refused("a command has this name too. Rename one of them"));
            }
            if fault.file.is_empty() {
                return Err(refused("`file` is empty. Name a Python file or an executable"));
            }
        }
        for fault in self.listed_faults() {
            let Fault::Own { name, .. } = fault else { continue };
            let kind = self.parse_kind(name).map_err(|problem| invalid("--faults", problem))?;
            check(
                self.own_faults.0.contains_key(name),
                "--faults",
                format!("`{kind}` is a kind for --nemesis. See docs/faults.md#explicit-schedules"),
            )?;
            if let Some(problem) = self.why_own_is_unsupported(name) {
                return Err(invalid("--faults", problem));
            }
        }
        for kind in self.needed_kinds()? {
            self.check_needs(&Needs::of_kind(&kind), "needs")?;
        }
        check(
            !self.has_own_test() || self.has_command(),
            "own-test",
            "it needs the `command` that runs the test",
        )?;
        check(
            self.spare_nodes == 0 || self.capabilities().starts_nodes,
            "spare-nodes",
            "Labrys cannot add a node to an attached cluster. Remove the key",
        )
    }
}
