//! [`System`]: a description, together with its client and its files.

mod needs;
mod program;
mod sweep;
mod upload;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::{ModelId, is_path};
use labrys_config::inventory::Machine;
use labrys_config::{ClockMechanism, ConfigError, InboundCut, NO_WORKLOAD, TestConfig, invalid};
use labrys_faults::plan::FaultKind;
use labrys_faults::types::{
    Condition, Family, Fault, Group, Trigger, TriggerEvent, sequence_groups,
};
use labrys_host::NodeCommandName;
use labrys_testbed::image;

pub use self::program::{
    find, find_chosen, find_other_version, find_program, find_programs, is_our_own, not_found,
    version,
};
use crate::clients::{Protocol, reference_store};
use crate::description::{ClientKind, Description, Variables};

fn starts_store(role: &Description) -> bool {
    role.start.first().is_some_and(|program| Path::new(program).ends_with(reference_store::NAME))
}

/// A system that can be tested.
#[derive(Clone)]
pub struct System {
    /// Its name, or the path of its description.
    pub name: String,
    /// Its parsed `system.toml`.
    pub description: Description,
    /// The text of that file; empty for a built-in system.
    pub text: String,
    /// The directory of the description, in which its clients are started.
    pub directory: PathBuf,
    /// The embedded files of a built-in system; see [`System::unpacked`].
    pub files: Vec<(&'static str, &'static [u8])>,
    /// Where [`System::unpacked`] has written those files, and the workloads of its driver.
    pub unpacked_in: PathBuf,
    /// The path of a node program to use instead of the installed one.
    pub program: Option<PathBuf>,
    /// The built-in protocol, or `None` if the clients are programs.
    pub protocol: Option<Arc<dyn Protocol>>,
}

impl System {
    /// Returns the name without directory and extension, for use in file names.
    pub fn short_name(&self) -> String {
        // The dots in `NAME@VERSION` do not start an extension.
        let path = Path::new(self.name.split('@').next().unwrap_or_default());
        let path = if path.ends_with("system.toml") { path.parent().unwrap_or(path) } else { path };
        path.file_stem()
            .map_or_else(|| "system".to_owned(), |stem| stem.to_string_lossy().into_owned())
    }

    /// Writes a built-in system's files and the workloads of its driver to `directory`, and returns
    /// a system that uses them there.
    pub fn unpacked(&self, directory: &Path) -> std::io::Result<System> {
        for (name, content) in self.files.iter().copied().chain(self.description.files_of_driver())
        {
            std::fs::create_dir_all(directory)?;
            std::fs::write(directory.join(name), content)?;
        }
        let unpacked_in = std::path::absolute(directory)?;
        let directory = if self.files.is_empty() { &self.directory } else { &unpacked_in }.clone();
        Ok(System { directory, unpacked_in, ..self.clone() })
    }

    /// Returns the path of a file that the options name, which may be one of a built-in system or
    /// of its driver.
    pub fn locate(&self, name: &str) -> String {
        let mut of_driver = self.description.files_of_driver();
        let is_unpacked = of_driver.any(|(file, _)| name == format!("{{system}}/{file}"));
        let directory = if is_unpacked { &self.unpacked_in } else { &self.directory };
        name.replace("{system}", &directory.to_string_lossy())
    }

    /// Caches the system's images; see [`image::fetch`]. Call it before entering the test's
    /// namespaces, which have no route to a registry. `on_start` is called with an image's name
    /// when its download begins.
    pub fn fetch_images(&self, refresh: bool, on_start: impl Fn(&str)) -> Result<()> {
        let fetch = |name| image::fetch(name, &self.directory, refresh, || on_start(name));
        self.description.images().into_iter().try_for_each(fetch)
    }

    /// Expands `all` to the faults that work on this system. Application and membership faults need
    /// `commands` in the description. Clock faults need a clock file or libfaketime.
    pub fn with_supported_faults(&self, config: TestConfig) -> Result<TestConfig, ConfigError> {
        let has_clock = self.description.clock_arguments.is_some()
            || config.clock_by == ClockMechanism::Libfaketime
            || !config.capabilities().has_namespaces;
        if self.can_change_members() && has_clock && !self.standard_commands(&config).is_empty() {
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
            let all =
                TestConfig { nemesis: vec!["all".to_owned()], ..config.clone() }.fault_kinds()?;
            let works = all.iter().filter(|kind| self.has_commands_for(kind, &config));
            let works = works.filter(|kind| has_clock || kind.family() != Some(Family::Clock));
            nemesis.extend(works.map(|kind| format!("{kind}{interval}")));
        }
        Ok(TestConfig { nemesis, ..config })
    }

    /// Returns whether the commands that faults of this kind need, if any, are defined.
    fn has_commands_for(&self, kind: &FaultKind, config: &TestConfig) -> bool {
        match kind.family() {
            _ if kind.name() == "application" => !self.standard_commands(config).is_empty(),
            Some(Family::Application) => {
                self.description.commands.is_some() || !config.commands.0.is_empty()
            }
            Some(Family::Membership) => self.can_change_members(),
            _ => true,
        }
    }

    fn can_change_members(&self) -> bool {
        self.description.commands.as_ref().is_some_and(|known| known.get("membership").is_some())
    }

    /// Rejects a configuration that this system does not support.
    pub fn check(&self, config: &TestConfig) -> Result<(), ConfigError> {
        for option in &config.option {
            let (name, value) = option.split_once('=').unwrap_or_default();
            self.description
                .check_option(name, value)
                .map_err(|problem| invalid("--option", problem))?;
        }
        if config.spare_nodes > 0 && !self.description.roles.is_empty() {
            let problem = "the roles of this system fix its nodes. Raise the `count` of a role, \
                and let your test or fault remove the node first";
            return Err(invalid("spare-nodes", problem));
        }
        let ports: Vec<_> = config.hosts.machines.iter().map(Machine::client_port).collect();
        let running = (!config.capabilities().starts_nodes).then(|| &ports[..config.nodes]);
        self.check_use(running, &config.workload)?;
        if let Some(count) = self.description.node_count().filter(|count| *count != config.nodes) {
            return Err(invalid(
                "--nodes",
                format!(
                    "the roles of `{}` have {count} nodes. Remove the option, or change their \
                     `count`",
                    self.name
                ),
            ));
        }
        if config.capabilities().uploads_system() && self.description.is_local() {
            let problem = "`image`, `host-names`, `jobs` and `{shared}` work only on this \
                machine. Remove the option";
            return Err(invalid("--testbed", problem));
        }
        // A process that evades the node's pause could swap a file for a link while `cp` runs, and
        // so reach this machine's files.
        if !self.description.images().is_empty() && config.copies_data()? {
            let problem = "`restart-stale` is not safe for an image, whose files it would copy \
                from outside. Use `restart-empty`";
            return Err(invalid("--nemesis", problem));
        }
        let has_versions = self.description.upgrade_to.is_some() || self.program.is_some();
        if config.has_upgrades()? && !(has_versions && config.capabilities().is_local) {
            let problem = "an upgrade needs two versions on this machine. Use --system \
                NAME@VERSION, or add `upgrade-to` to the description";
            return Err(invalid("--nemesis", problem));
        }
        config.check_target_names(&self.description.groups(&config.node_names()))?;
        self.check_workload(&config.workload).map_err(|problem| invalid("--workload", problem))?;
        self.check_isolation_level(config).map_err(|problem| invalid("--consistency", problem))?;
        self.check_commands(config)?;
        if config.fault_kinds()?.iter().any(FaultKind::is_handovers) {
            if !self.knows_leaders() {
                return Err(invalid(
                    "--nemesis",
                    format!("`handovers`: {}", self.why_no_leaders()),
                ));
            }
            if config.nodes < 3 && config.faults.0.is_empty() {
                let problem = "`handovers` need at least three nodes, to have a majority left";
                return Err(invalid("--nemesis", problem));
            }
        }
        Variables::check_spelling(
            &config.command.join(" "),
            &Variables::names_of(&self.description),
        )
        .map_err(|problem| invalid("command", problem))?;
        if config.inbound_cut == InboundCut::Removed && !self.can_change_members() {
            let problem = format!(
                "`{}` has no commands that remove a member. Use leader or follower",
                self.name
            );
            return Err(invalid("--inbound-cut", problem));
        }
        let has_majorities = |group: &Group| group.nodes.len() > 2;
        if !config.lasting()?.is_empty()
            && !config.groups.is_empty()
            && !config.groups.iter().any(has_majorities)
        {
            let problem = format!(
                "no group of `{}` has a majority without one node. Remove the option, or raise a \
                 `count` to 3",
                self.name
            );
            return Err(invalid("--lasting-faults", problem));
        }
        self.check_defects(config)?;
        for trigger in config.faults.0.iter().filter_map(|fault| fault.trigger()) {
            self.check_trigger(&trigger).map_err(|problem| invalid("--faults", problem))?;
        }
        self.protocol.as_ref().map_or(Ok(()), |protocol| protocol.check(config))
    }

    /// Refuses a description that lacks a key which this use needs; see
    /// [`Description::check_use`].
    pub fn check_use(
        &self,
        ports: Option<&[Option<u16>]>,
        workload: &str,
    ) -> Result<(), ConfigError> {
        let checked = self.description.check_use(ports, workload != NO_WORKLOAD);
        checked.map_err(|problem| invalid("--system", format!("`{}`: {problem}", self.name)))
    }

    /// Returns the system with the images that these `options` (`NAME=VALUE`) choose.
    pub fn with_options(mut self, options: &[String]) -> Result<System, ConfigError> {
        self.description.choose_images(options).map_err(|problem| invalid("--option", problem))?;
        Ok(self)
    }

    fn check_defects(&self, config: &TestConfig) -> Result<(), ConfigError> {
        if config.defect.is_empty() || self.uses_api_of_store() {
            return Ok(());
        }
        if !self.has_role_of_store() {
            let problem = format!("no node of `{}` runs {}", self.name, reference_store::NAME);
            return Err(invalid("--defect", problem));
        }
        reference_store::check_defects_for_other_api(config)
    }

    /// Returns whether the nodes of `role` get the arguments that enable defects. Those that start
    /// the reference store do. If none does although the client is the store's, a script must
    /// start it, and all do.
    pub fn takes_defects(&self, role: &Description) -> bool {
        if self.has_role_of_store() { starts_store(role) } else { self.uses_api_of_store() }
    }

    fn has_role_of_store(&self) -> bool {
        self.description.of_each_role().iter().any(starts_store)
    }

    fn uses_api_of_store(&self) -> bool {
        self.protocol.as_ref().is_some_and(|protocol| protocol.is_api_of_store())
    }

    /// Returns the [standard commands](NodeCommandName::STANDARD) that the description or the
    /// campaign defines.
    pub fn standard_commands(&self, config: &TestConfig) -> Vec<NodeCommandName> {
        let by_name =
            self.description.commands.as_ref().and_then(|commands| commands.get("by-name"));
        let is_defined = |name: &NodeCommandName| {
            by_name.and_then(|named| named.get(name.key())).is_some()
                || config.commands.0.contains_key(name.key())
        };
        NodeCommandName::STANDARD.into_iter().filter(is_defined).collect()
    }

    /// Refuses a fault whose command neither the description nor the campaign defines. Otherwise
    /// the nemesis would run another standard command in its place.
    fn check_commands(&self, config: &TestConfig) -> Result<(), ConfigError> {
        for kind in config.fault_kinds()? {
            if !self.has_commands_for(&kind, config) {
                let problem =
                    format!("`{}` has no `commands` for `{kind}` in its description", self.name);
                return Err(invalid("--nemesis", problem));
            }
        }
        let defined = self.standard_commands(config);
        for timed in &config.faults.0 {
            if let Fault::Application { command, .. } = &timed.fault
                && NodeCommandName::STANDARD.contains(command)
                && !defined.contains(command)
            {
                let problem = format!(
                    "`{}` has no command `{command}`. Add it to `commands.by-name` in its \
                     description",
                    self.name
                );
                return Err(invalid("--faults", problem));
            }
        }
        Ok(())
    }

    /// Refuses a trigger that could never fire, because Labrys does not see what it waits for.
    pub fn check_trigger(&self, trigger: &Trigger) -> Result<(), String> {
        let states = &self.description.states;
        if let Some(problem) = trigger.unknown_state(states.keys().map(String::as_str)) {
            return Err(problem);
        }
        let needs_leaders = match trigger {
            Trigger::After(event) => *event == TriggerEvent::NewLeader,
            Trigger::While(condition) => {
                *condition == Condition::NoLeader && !states.contains_key(&condition.to_string())
            }
        };
        if needs_leaders && !self.knows_leaders() {
            return Err(format!("`{trigger}`: {}", self.why_no_leaders()));
        }
        Ok(())
    }

    /// Returns whether the protocol or `leads` tells which node leads.
    pub fn knows_leaders(&self) -> bool {
        self.description.members(1).iter().any(|member| self.knows_leaders_of(&member.role))
    }

    /// Like [`System::knows_leaders`], for one role. That is empty in a system without roles.
    pub fn knows_leaders_of(&self, role: &str) -> bool {
        let mut members = self.description.members(1).into_iter();
        members.any(|member| member.role == role && member.description.leads.is_some())
            || self.protocol.as_ref().is_some_and(|protocol| protocol.has_status(role))
    }

    /// Returns whether it can tell who leads a group that has a majority without its leader, in a
    /// cluster of so many `nodes`.
    pub fn can_hand_over(&self, nodes: usize) -> bool {
        if self.description.roles.is_empty() {
            return nodes >= 3 && self.knows_leaders();
        }
        let names = vec![String::new(); self.description.members(0).len()];
        sequence_groups(&self.groups(&names)).iter().any(|group| group.has_known_leader)
    }

    /// Returns the groups of its description, whose leaders its protocol may know too.
    pub fn groups(&self, nodes: &[String]) -> Vec<Group> {
        let groups = self.description.groups(nodes).into_iter();
        groups
            .map(|group| Group { has_known_leader: self.knows_leaders_of(&group.role), ..group })
            .collect()
    }

    /// Returns the message for something that needs [`System::knows_leaders`].
    pub fn why_no_leaders(&self) -> String {
        format!("Labrys cannot tell who leads `{}`. Add `leads` to its description", self.name)
    }

    /// Refuses a workload whose operations the clients do not support. A workload file is always
    /// accepted, because its operations are not known in advance.
    pub fn check_workload(&self, workload: &str) -> Result<(), String> {
        let name = &self.name;
        let supported = self.description.supported_workloads();
        match &self.description.client {
            _ if workload == NO_WORKLOAD => Ok(()),
            ClientKind::None => Err(format!(
                "`{name}` has no `client` in its description. Add one, give a command after `--`, \
                 or use --workload {NO_WORKLOAD}"
            )),
            _ if is_path(workload) || supported.contains(&workload) => Ok(()),
            _ => {
                Err(format!("`{name}` does not support `{workload}`. Use {}", supported.join(", ")))
            }
        }
    }

    /// Refuses an isolation level that the description does not list. The client would run another
    /// level in its place, and the verdict would apply to the wrong level.
    fn check_isolation_level(&self, config: &TestConfig) -> Result<(), String> {
        let requested = config.consistency_level();
        let is_checked =
            ModelId::named(config.checked_by()).and_then(ModelId::data_model).is_some();
        if config.workload == labrys_workloads::sessions::NAME
            || (!is_checked && requested == Level::default())
        {
            return Ok(());
        }
        let listed: Vec<Level> =
            self.description.consistency.iter().filter_map(|name| Level::named(name)).collect();
        let is_implemented =
            |level: &Level| listed.iter().any(|listed| base_level(*listed) == base_level(*level));
        if listed.is_empty() || is_implemented(&requested) {
            return Ok(());
        }
        let implemented: Vec<&str> = Level::all().filter(is_implemented).map(Level::name).collect();
        Err(format!(
            "the client of `{}` does not implement `{requested}`. Use {}",
            self.name,
            implemented.join(", ")
        ))
    }
}

/// Returns the name of `level` without its session or real-time guarantee. Those change what is
/// checked, not what a client requests.
fn base_level(level: Level) -> &'static str {
    let name = level.name();
    ["strong-session-", "strong-", "strict-"]
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix))
        .unwrap_or(name)
}
