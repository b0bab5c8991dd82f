//! [`Description`]: the contents of a `system.toml`. `docs/systems.md` is the guide for authors.

mod availability;
mod checks;
mod container;
mod definitions;
mod driver;
mod login;
pub mod oracles;
mod paths;
mod question;
mod restart;
mod roles;
mod secrets;
mod states;
#[cfg(feature = "tls")]
mod tls;
mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_faults::types::Family;
use labrys_host::Commands;
use labrys_sort::InsertAll as _;
use schemars::JsonSchema;
use serde::Deserialize;

pub use self::availability::StaysAvailable;
pub use self::container::{ContainerOptions, THIS_MACHINE};
pub use self::driver::ChosenDriver;
pub use self::login::Login;
use self::oracles::LogPatterns;
pub(crate) use self::paths::OWN_DIRECTORY;
pub use self::question::{Question, Request};
pub use self::restart::RestartPolicy;
pub use self::roles::{Member, Role};
pub use self::states::NamedState;
pub use self::variables::{OPERATION_VARIABLES, Variables};
pub(crate) use crate::drivers::PROGRAM as DRIVER_PROGRAM;
pub use crate::drivers::{DRIVERS, Driver};
use labrys_config::files::parse_toml;
use labrys_config::{ConfigError, OwnFaults, TestOptions, UserCommands};
use labrys_workloads::WORKLOADS;

/// A system under test. In command lines and files, `{name}` is a variable; see [`Variables`].
#[derive(Clone, Debug, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Description {
    /// A one-line summary.
    pub summary: String,
    /// The command that installs the system's programs, shown in error messages.
    pub install: Option<String>,
    /// The command that starts a node; not needed with an `image`, or for `--attach`. Signals go to
    /// this process, so it must not be a wrapper shell. With an image, it replaces the image's
    /// command, and so follows the entrypoint.
    pub start: Vec<String>,
    /// Arguments that every node gets except the first of its group, such as
    /// `["--join={first}:{port}"]`. They follow `start`, unless the description has `{join}`
    /// somewhere. These nodes start once the first leads or is ready, or else after ten
    /// failover times.
    pub join: Option<Vec<String>>,
    /// The user as whom `start` and `prepare` run, for a server that refuses root or would change
    /// its user: a name such as `nobody`, or a number. The files stay yours.
    pub user: Option<String>,
    /// The container image that a node runs, in place of an installed program: a name, or an
    /// archive relative to the description. `this-machine` has the files of this machine,
    /// read-only. Its only variables are options.
    pub image: Option<String>,
    /// Settings for the image.
    pub container: ContainerOptions,
    /// Names that resolve to a node's address, for nodes and clients.
    pub host_names: Vec<String>,
    /// In the description of a role, its [`Role::variables`].
    #[serde(skip)]
    pub member_variables: BTreeMap<String, Vec<String>>,
    /// What the [`Role::compose`] tables have resolved to.
    #[serde(skip)]
    pub resolved: crate::compose::Resolved,
    /// Other programs that must be installed.
    pub needs: Vec<String>,
    /// Directories with programs that are not in `PATH`. They may be relative to the description.
    pub program_directories: Vec<PathBuf>,
    /// Those of them that are among the description's files.
    #[serde(skip)]
    pub own_directories: Vec<PathBuf>,
    /// Additional environment variables of a node.
    pub environment: BTreeMap<String, String>,
    /// The names of your own environment variables that the nodes and jobs get, where they are set.
    /// Otherwise they get only search paths, the locale and the settings of language runtimes.
    pub pass_environment: Vec<String>,
    /// Options and environment variables whose values must not appear in the files and output of a
    /// run.
    pub secrets: Vec<String>,
    /// The client port. Only nodes with clients need one. With `--attach`, hosts.toml may have it.
    pub port: u16,
    /// The kinds of nodes, if they differ. The roles then fix the number of nodes.
    pub roles: BTreeMap<String, Role>,
    /// Commands that run once and must succeed, such as migrations. A job has the fields of a role
    /// that concern its command. It runs once the roles of a lower `order` are up, and before the
    /// others start.
    pub jobs: BTreeMap<String, Role>,
    /// When a node that exits by itself is started again. Such an exit is not a violation while a
    /// fault explains it.
    pub restart: RestartPolicy,
    /// The clients: a built-in protocol, or the command of a program.
    pub client: ClientKind,
    /// The built-in program behind `client` or `other-client`, if there is one.
    #[serde(skip)]
    pub driver: Option<ChosenDriver>,
    /// The user, the password and the certificates of the built-in clients, and of the requests of
    /// `ready` and `leads`.
    pub login: Login,
    /// The command of a client program for the workloads that the built-in `client` does not
    /// support.
    pub other_client: Option<Vec<String>>,
    /// The functions of the workloads that the clients do not implement, such as `cas`. Runs leave
    /// them out.
    pub lacks: Vec<String>,
    /// Requirements for pip, for the nodes, jobs, clients and commands. Paths are relative to the
    /// description. `labrys system install` provides them.
    pub python_packages: Vec<String>,
    /// The workloads that the clients support: names, or files relative to the description. By
    /// default `register`, or all that docs/clients.md lists for a built-in client program.
    pub workloads: Vec<String>,
    /// For each workload, the model to check against, if the system promises something other than
    /// the workload's default model.
    pub models: BTreeMap<String, String>,
    /// Files to write to the node's directory before its first start, by name.
    pub files: BTreeMap<String, String>,
    /// Commands to run on each node before its first start.
    pub prepare: Vec<Vec<String>>,
    /// Commands to run on the first node, once all nodes have been started and accept connections.
    pub form_cluster: Vec<Vec<String>>,
    /// Whether each node is prepared and started only after the previous one is up.
    pub one_by_one: bool,
    /// A command, or requests, that succeed when a node is ready for clients. Without this, a node
    /// is ready once a client can read through it.
    pub ready: Option<Question>,
    /// A command, or requests, that succeed only on the leader. Without this, faults can target the
    /// leader only if the protocol reports one.
    pub leads: Option<Question>,
    /// Command that prints a node's own copy of the data, or a digest of it, without asking other
    /// nodes. At the end of a run, all nodes of a group must come to print the same.
    pub digest: Option<Vec<String>>,
    /// Options of the system, for `--option NAME=VALUE`.
    pub options: BTreeMap<String, SystemOption>,
    /// The argument for an option that is not in `options`, with the variables `{name}` and
    /// `{value}`. Without it, such options are rejected.
    pub other_options: Option<String>,
    /// Variables that join one string per node.
    pub lists: BTreeMap<String, List>,
    /// Variables that expand to several arguments. Within a text, spaces separate them.
    pub words: BTreeMap<String, Vec<String>>,
    /// Arguments that make a node take its clock from the file `{clock-file}`. They are added in
    /// runs with clock faults, which then do not need libfaketime.
    pub clock_arguments: Option<Vec<String>>,
    /// Meaning of the exit codes.
    pub exits: Exits,
    /// Commands for application and membership faults.
    #[schemars(with = "Option<Commands>")]
    pub commands: Option<toml::Value>,
    /// Faults that you have written, by name. Files are relative to the description. See
    /// docs/own-faults.md.
    pub own_faults: OwnFaults,
    /// The approximate time to elect a new leader, e.g. `2s`. May contain option variables. Fault
    /// timing scales with it.
    pub failover_time: Option<String>,
    /// Isolation levels that the client implements. A transactional run picks one at random unless
    /// `--consistency` is given. That option accepts only these levels and their session and
    /// real-time variants. The list may also contain session guarantees, from which the `sessions`
    /// workload picks.
    pub consistency: Vec<String>,
    /// Fault families that default runs may use, besides those that every system must tolerate.
    pub faults: Vec<Family>,
    /// Whether the system's promises hold only with correct wall clocks. Otherwise default runs in
    /// the simulator step those clocks.
    pub relies_on_clocks: bool,
    /// Whether the system serves writes while a minority of each group is broken, perhaps with
    /// exceptions. Default runs then have lasting faults, and an outage without an end is a
    /// violation. See docs/availability.md.
    pub stays_available: StaysAvailable,
    /// Whether the other nodes keep one leader and one term while a node can send but not receive.
    /// Default runs then include `--inbound-cut`, which needs a client that reports terms.
    pub tolerates_inbound_cuts: bool,
    /// Command that prints the system's version, for reports. It runs on this machine; its
    /// variables are `{program}` and `{system}`.
    pub version: Option<Vec<String>>,
    /// How to install other versions of the program, selected as `NAME@VERSION`.
    pub versions: Option<Versions>,
    /// The program that an upgrade fault switches a node to. With `--system NAME@VERSION`, the
    /// default is the normally installed program. If the description has an `image`, this is an
    /// image too.
    pub upgrade_to: Option<String>,
    /// Patterns that say which lines in the nodes' logs are violations.
    pub logs: LogPatterns,
    /// States that a good test reaches, by name. Runs list the missed ones, and faults can wait for
    /// them.
    pub states: BTreeMap<String, NamedState>,
    /// This system's defaults for the options of `labrys test`.
    pub defaults: TestOptions,
}

/// How to install a version of the program. The variables are `{version}` and `{directory}`, the
/// directory to create. `install` can also use `{system}`, the directory of the description.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Versions {
    /// The command that installs it.
    pub install: Vec<String>,
    /// The path of the installed program.
    pub program: String,
}

/// The implementation of the clients.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum ClientKind {
    /// A built-in protocol.
    Protocol {
        /// The name of the protocol.
        name: String,
        /// Protocol-specific settings. Empty if the description has none.
        settings: toml::Value,
    },
    /// The command line of a client program.
    Program(Vec<String>),
    /// No client. Only `--workload none` works.
    #[default]
    None,
}

impl JsonSchema for ClientKind {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ClientKind".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "anyOf": [
                {
                    "type": "string",
                    "description": "The name of a built-in protocol that needs no settings.",
                },
                {
                    "type": "array",
                    "items": { "type": "string" },
                    "description": "The command of a client program.",
                },
                {
                    "type": "object",
                    "maxProperties": 1,
                    "description": "One built-in protocol with its settings.",
                },
            ],
        })
    }
}

/// `"PROTOCOL"`, `{ PROTOCOL = { SETTING = … } }`, or `["COMMAND", …]`.
impl TryFrom<toml::Value> for ClientKind {
    type Error = &'static str;

    fn try_from(written: toml::Value) -> Result<ClientKind, Self::Error> {
        match written {
            toml::Value::String(name) => {
                Ok(ClientKind::Protocol { name, settings: toml::Value::Table(toml::Table::new()) })
            }
            toml::Value::Table(protocols) => {
                let mut protocols = protocols.into_iter();
                match (protocols.next(), protocols.next()) {
                    (Some((name, settings)), None) => Ok(ClientKind::Protocol { name, settings }),
                    _ => Err("`client` needs the settings of one protocol"),
                }
            }
            line => line.try_into().map(ClientKind::Program).map_err(|_| {
                "`client` must be the name of a protocol, its name with settings, or a command (a \
                 list of arguments)"
            }),
        }
    }
}

/// An option of the system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct SystemOption {
    /// One line of help.
    #[serde(default)]
    pub help: String,
    /// The default value.
    pub default: Option<String>,
    /// The allowed values. Empty means any.
    #[serde(default)]
    pub values: Vec<String>,
    /// Arguments added to the start command if the option has a value, with the variables `{name}`
    /// and `{value}`.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// The values that a run picks from if none is given. A correct system must pass with each of
    /// them.
    #[serde(default)]
    pub draw: Vec<Choice>,
}

/// A value that a run may pick for an unset option.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(from = "RawChoice")]
pub struct Choice {
    /// The value.
    pub value: String,
    /// Other options that it requires, as `NAME=VALUE`. They override randomized values.
    pub with: Vec<String>,
    /// The fault kinds, liveness checks (e.g. `inbound-cut-leader`) and testbeds (`netns`, `ssh`,
    /// `sim`) that it cannot be combined with.
    pub unless: Vec<String>,
}

/// `"VALUE"`, or `{ value = "VALUE", with = ["NAME=VALUE"], unless = ["KIND"] }`.
#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a value, or { value = …, with = […], unless = […] }"
)]
#[schemars(rename = "ValueOrTable")]
enum RawChoice {
    Value(String),
    Limited {
        /// The value.
        value: String,
        /// Other options that it requires, as `NAME=VALUE`.
        #[serde(default)]
        with: Vec<String>,
        /// The fault kinds, liveness checks and testbeds that it cannot be combined with.
        #[serde(default)]
        unless: Vec<String>,
    },
}

impl From<RawChoice> for Choice {
    fn from(written: RawChoice) -> Choice {
        match written {
            RawChoice::Value(value) => Choice { value, ..Choice::default() },
            RawChoice::Limited { value, with, unless } => Choice { value, with, unless },
        }
    }
}

/// A variable that joins one string per node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct List {
    /// The template, expanded with each node's variables.
    pub each: String,
    /// The separator between nodes.
    #[serde(default = "comma")]
    pub separator: String,
    /// Whether to omit the node for which the list is expanded.
    #[serde(default)]
    pub only_others: bool,
    /// Lists only the nodes of this role or group.
    pub role: Option<String>,
    /// Whether to list only the group of the node for which the list is expanded.
    #[serde(default)]
    pub only_group: bool,
}

pub(super) fn comma() -> String {
    ",".to_owned()
}

/// The meaning of a node's exit codes. Any other unexpected exit is a crash, which makes the run
/// invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Exits {
    /// Codes that indicate an error in the environment, each with its explanation.
    pub environment: BTreeMap<String, String>,
    /// Codes with which a node may exit after a disk error. Any, unless the built-in protocol
    /// restricts them.
    #[serde(skip)]
    pub disk: Option<Vec<i32>>,
    /// Codes with which a node exits at a failpoint.
    pub ordered: Vec<i32>,
    /// Text that a node logs when it is removed from the cluster. A process that has logged it may
    /// exit with code 0.
    pub removed: Option<String>,
    /// Codes with which a node may exit after SIGTERM. Any, unless the built-in protocol restricts
    /// them.
    #[serde(skip)]
    pub asked: Option<Vec<i32>>,
}

impl Exits {
    /// Returns the explanation if this code indicates that the environment is to blame.
    pub fn environment_cause(&self, code: i32) -> Option<&str> {
        self.environment.get(&code.to_string()).map(String::as_str)
    }

    /// Returns whether a node may exit with this code after a disk error.
    pub fn allows_disk_exit(&self, code: i32) -> bool {
        self.disk.as_ref().is_none_or(|codes| codes.contains(&code))
    }
}

impl Description {
    /// Parses and validates a `system.toml`. `path` is used in errors.
    pub fn parse(text: &str, path: &Path) -> Result<Description, ConfigError> {
        Description::parse_with(text, path, |_| Ok(()))
    }

    /// Like [`Description::parse`], but first lets `resolve` fill in the references of the roles.
    pub(crate) fn parse_with(
        text: &str,
        path: &Path,
        resolve: impl FnOnce(&mut Description) -> Result<(), String>,
    ) -> Result<Description, ConfigError> {
        let mut description: Description = parse_toml(text, path)?;
        description.take_defaults_of_driver();
        resolve(&mut description)
            .and_then(|()| description.complete_roles())
            .and_then(|()| description.check())
            .map_err(|problem| ConfigError::System { path: path.to_owned(), problem })?;
        description.defaults.nodes = description.node_count().or(description.defaults.nodes);
        Ok(description)
    }

    /// Returns the node program as written in `start`, or else that of the first role. Empty if all
    /// nodes run images, if there is no `start`, or if its program is a variable.
    pub fn program(&self) -> &str {
        let mut programs = self.programs();
        // Another version is one of the user's own program, and not of a database that it uses.
        if self.versions.is_some() || self.upgrade_to.is_some() {
            let own = self.programs_of(|role| role.system.is_none());
            if !own.is_empty() {
                programs = own;
            }
        }
        match self.start.first() {
            Some(common) if programs.contains(&common.as_str()) => common,
            _ => programs.first().copied().unwrap_or_default(),
        }
    }

    /// Returns the program of each role that does not run an image, unless it is a variable.
    pub(super) fn programs(&self) -> Vec<&str> {
        self.programs_of(|_| true)
    }

    fn programs_of(&self, is_chosen: fn(&Role) -> bool) -> Vec<&str> {
        if self.image.is_some() {
            return Vec::new();
        }
        let roles = self.roles.values().filter(|role| role.image.is_none() && is_chosen(role));
        let mut lines: Vec<_> =
            roles.map(|role| role.start.as_ref().unwrap_or(&self.start)).collect();
        if self.roles.is_empty() {
            lines.push(&self.start);
        }
        let programs = lines.into_iter().filter_map(|line| line.first()).map(String::as_str);
        programs.filter(|program| !varies(program)).collect()
    }

    /// Returns the first word of `start`, if only a node's variables say which program that is.
    pub fn variable_program(&self) -> Option<&String> {
        self.start.first().filter(|program| self.image.is_none() && varies(program))
    }

    /// Rejects an unknown option or a disallowed value.
    pub fn check_option(&self, name: &str, value: &str) -> Result<(), String> {
        let Some(option) = self.options.get(name) else {
            return match &self.other_options {
                Some(_) => Ok(()),
                None if self.options.is_empty() => {
                    Err(format!("unknown option `{name}`: this system has none"))
                }
                None => {
                    let known: Vec<&str> = self.options.keys().map(String::as_str).collect();
                    Err(format!("unknown option `{name}`. Use {}", known.join(", ")))
                }
            };
        };
        if option.values.is_empty() || option.values.iter().any(|known| known == value) {
            return Ok(());
        }
        Err(format!("`{name}` cannot be `{value}`. Use {}", option.values.join(", ")))
    }

    /// Returns the workloads in `workloads`, plus the built-in ones that use the same client
    /// operations as one of those.
    pub fn supported_workloads(&self) -> Vec<&str> {
        let has = |name: &str| self.workloads.iter().any(|known| known == name);
        let others =
            WORKLOADS.iter().filter(|row| has(row.clients()) && !has(row.name)).map(|row| row.name);
        self.workloads.iter().map(String::as_str).chain(others).collect()
    }

    /// Returns whether the clients can read and write registers.
    pub fn supports_register(&self) -> bool {
        self.workloads.iter().any(|name| name == labrys_workloads::register::NAME)
    }

    /// Returns the commands among `ready`, `leads` and `digest`.
    pub(super) fn health_commands(&self) -> impl Iterator<Item = &Vec<String>> {
        self.ready.iter().chain(&self.leads).filter_map(Question::command).chain(&self.digest)
    }

    /// Returns the words of the commands that ask whether a node is ready, leads, or is in a state.
    pub fn polled_words(&self) -> Vec<String> {
        let mut words = Vec::new();
        for role in self.of_each_role() {
            let questions = role.ready.iter().chain(&role.leads).filter_map(Question::command);
            words.extend(questions.flatten().cloned());
        }
        words.extend(self.states.values().flat_map(|state| &state.command).flatten().cloned());
        words
    }

    /// Returns the failover time under these options (`NAME=VALUE`), or `None` if the description
    /// does not state one.
    pub fn failover(&self, options: &[String]) -> Option<Duration> {
        let mut variables = Variables::default();
        for (name, value) in all_options(self, options).ok()? {
            variables.set(&name, value);
        }
        humantime::parse_duration(&variables.fill(self.failover_time.as_deref()?)).ok()
    }

    /// Returns whether nodes use files from the description's directory, which must then be
    /// uploaded to remote machines.
    pub fn needs_description_directory(&self) -> bool {
        let roles = self.of_each_role();
        let has_own_program = |role: &Description| {
            is_among_files(role.program())
                || role.variable_program().is_some_and(|program| program.starts_with("./"))
        };
        !self.own_directories.is_empty()
            || roles.iter().any(|role| has_own_program(role) || role.mentions("{system}"))
    }

    /// Returns whether any node keeps files in `{data}`.
    pub fn has_data_directory(&self) -> bool {
        let names_it = |role: &Description| {
            let values = role.files.values().chain(role.environment.values());
            let defined = role.definitions().into_values().flatten();
            role.start.iter().chain(defined).chain(values).any(|word| word.contains("{data}"))
        };
        self.faults.iter().any(|family| matches!(family, Family::Disk | Family::PowerCut))
            || self.of_each_role().iter().any(names_it)
    }

    /// Returns whether anything that runs on a node has this variable.
    pub(crate) fn mentions(&self, variable: &str) -> bool {
        let single = self.health_commands().chain([&self.start]);
        let states = self.states.values();
        let lines = single
            .chain(&self.prepare)
            .chain(&self.form_cluster)
            .chain(&self.clock_arguments)
            .chain(self.options.values().map(|option| &option.arguments))
            .chain(states.clone().flat_map(|state| &state.command));
        let mut words = lines
            .flatten()
            .chain(self.definitions().into_values().flatten())
            .chain(states.flat_map(|state| &state.file))
            .chain(self.files.values())
            .chain(self.environment.values());
        words.any(|word| word.contains(variable))
            || self
                .commands
                .as_ref()
                .is_some_and(|commands| commands.to_string().contains(variable))
    }

    /// Returns the commands under `commands.by-name` that have names of the user's, as written.
    pub fn own_commands(&self) -> UserCommands {
        let by_name = self.commands.as_ref().and_then(|commands| commands.get("by-name")).cloned();
        // `check` has refused a malformed table.
        let mut commands: UserCommands =
            by_name.and_then(|table| table.try_into().ok()).unwrap_or_default();
        let names = commands.custom_names();
        commands.0.retain(|name, _| names.contains(name));
        commands
    }

    /// Returns the fault commands, expanded with a node's variables.
    pub fn commands(&self, variables: &Variables) -> Result<Option<Commands>, toml::de::Error> {
        let filled = self.commands.clone().map(|commands| variables.fill_all(commands, &["id"]));
        filled.map(Commands::deserialize).transpose()
    }
}

/// Returns whether the name of a program depends on the node or the options.
fn varies(program: &str) -> bool {
    labrys_host::variables_in(program).any(|name| name != "system")
}

/// Returns whether a program lies beside the description.
pub(crate) fn is_among_files(name: &str) -> bool {
    name.contains('/') && !name.starts_with('/')
}

/// Returns the given options, with defaults for the rest.
pub fn all_options(
    description: &Description,
    given: &[String],
) -> Result<BTreeMap<String, String>, String> {
    let defaults = description
        .options
        .iter()
        .filter_map(|(name, option)| Some((name.clone(), option.default.clone()?)));
    let mut options: BTreeMap<String, String> = defaults.insert_all();
    for option in given {
        let (name, value) = option
            .split_once('=')
            .ok_or_else(|| format!("--option: `{option}` is not NAME=VALUE"))?;
        description.check_option(name, value)?;
        options.insert(name.to_owned(), value.to_owned());
    }
    Ok(options)
}

#[cfg(test)]
mod tests;
