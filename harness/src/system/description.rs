//! [`Description`]: all that the harness must know of a system, as a file says it (`system.toml`). `docs/systems.md` is the page for authors.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::Guarantee;
use labrys_nemesis::{Commands, Family};
use serde::Deserialize;

use super::node::all_options;
use super::variables::{OF_OPERATIONS, Variables};
use crate::config::{ConfigError, TestOptions, WORKLOADS};

/// A system under test. In command lines and files, `{name}` stands for a variable; see [`Variables`].
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Description {
    /// What it is, in one line.
    pub summary: String,
    /// The command that installs its programs, for messages.
    pub install: Option<String>,
    /// The command of a node: the system's own process, not a shell that starts it, because signals go to it.
    pub start: Vec<String>,
    /// Further programs that must be installed.
    #[serde(default)]
    pub needs: Vec<String>,
    /// Directories with programs that are not in `PATH`.
    #[serde(default)]
    pub program_directories: Vec<PathBuf>,
    /// Environment variable with the path of the node's program.
    pub program_variable: Option<String>,
    /// Whether the node's program is copied to other machines. Otherwise it must be installed there.
    #[serde(default)]
    pub copy_program: bool,
    /// Additions to the environment of the node.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// Options and environment variables whose values must not appear in the files and output of a run.
    #[serde(default)]
    pub secrets: Vec<String>,
    /// Where clients reach a node.
    pub port: u16,
    /// The clients: a built-in protocol, or the command of a program.
    pub client: ClientKind,
    /// The workloads that the clients support.
    #[serde(default = "register_only")]
    pub workloads: Vec<String>,
    /// Files that are written to the node's directory before its first start, by name.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Commands on each node before its first start.
    #[serde(default)]
    pub prepare: Vec<Vec<String>>,
    /// Commands on the first node, once all nodes have been started and accept connections.
    #[serde(default)]
    pub form_cluster: Vec<Vec<String>>,
    /// Whether a node is prepared and started only when the one before it accepts connections.
    #[serde(default)]
    pub one_by_one: bool,
    /// Command on each node that succeeds when the node is ready for clients. Without it, a client must be able to read.
    pub ready: Option<Vec<String>>,
    /// Command on each node that succeeds if the node leads. Without it, faults cannot be aimed at the leader, unless the protocol says who
    /// leads.
    pub leads: Option<Vec<String>>,
    /// Options of the system, for `--option NAME=VALUE`.
    #[serde(default)]
    pub options: BTreeMap<String, SystemOption>,
    /// Argument for each option that is not among `options`, with the variables `{name}` and `{value}`. Without it, there are no others.
    pub other_options: Option<String>,
    /// Variables with a text for each node, joined.
    #[serde(default)]
    pub lists: BTreeMap<String, List>,
    /// Variables with several words, for command lines.
    #[serde(default)]
    pub words: BTreeMap<String, Vec<String>>,
    /// Additions to the command of a node, if a run needs them.
    #[serde(default)]
    pub when: BTreeMap<Condition, Addition>,
    /// Meaning of the exit codes.
    #[serde(default)]
    pub exits: Exits,
    /// Commands for application and membership faults.
    pub commands: Option<toml::Value>,
    /// About how long the system takes to choose a new leader, e.g. `2s`; may have the variables of options. Times of faults are drawn around it.
    pub failover_time: Option<String>,
    /// Isolation levels from which a run with transactions draws one if none is given: the clients ask the system for it, and the transactions
    /// must satisfy it. Guarantees, for the workload `sessions`, likewise.
    #[serde(default)]
    pub consistency: Vec<String>,
    /// Families of faults that runs without `--nemesis` can have, besides those that every system has.
    #[serde(default)]
    pub faults: Vec<Family>,
    /// Whether the other nodes make progress while one sends but receives nothing. Runs without `--nemesis` then draw `--inbound-cut`.
    #[serde(default)]
    pub tolerates_inbound_cuts: bool,
    /// How other versions of the program are installed; `NAME@VERSION` is the system with that version.
    pub versions: Option<Versions>,
    /// Options of `labrys test` that have other defaults for this system.
    #[serde(default)]
    pub defaults: TestOptions,
}

fn register_only() -> Vec<String> {
    vec!["register".to_owned()]
}

/// How a version of the program is installed, with the variables `{version}` and `{directory}`, an empty directory for it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Versions {
    /// The command that installs it.
    pub install: Vec<String>,
    /// Where the program is then.
    pub program: String,
}

/// What clients are.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum ClientKind {
    /// Those of a protocol that Labrys speaks.
    Protocol {
        /// The name of the protocol.
        name: String,
        /// A table that only the protocol understands; empty if the description has none.
        settings: toml::Value,
    },
    /// A program of the user.
    Program(Vec<String>),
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
                "`client` is the name of a protocol, its name with settings, or a command (a list of words)"
            }),
        }
    }
}

/// An option of the system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct SystemOption {
    /// What it changes, in one line.
    pub help: String,
    /// Its value, if none is given.
    pub default: Option<String>,
    /// The values that it can have; empty: any.
    #[serde(default)]
    pub values: Vec<String>,
    /// Arguments of the node, with the variables `{name}` and `{value}`, if the option has a value.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// The values from which a run draws one if none is given. With each, a correct system must look correct.
    #[serde(default)]
    pub draw: Vec<Choice>,
}

/// A value that a run can have without being asked for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "WrittenChoice")]
pub struct Choice {
    /// The value.
    pub value: String,
    /// Further options that it needs, `NAME=VALUE`, whatever is drawn for these.
    pub with: Vec<String>,
    /// What a run with it must not have: kinds of faults, a liveness check (e.g.
    /// `inbound-cut-leader`), or a testbed (`netns`, `ssh`, `sim`).
    pub unless: Vec<String>,
}

/// `"VALUE"`, or `{ value = "VALUE", with = ["NAME=VALUE"], unless = ["KIND"] }`.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "a value, or { value = …, with = […], unless = […] }")]
enum WrittenChoice {
    Value(String),
    Limited {
        value: String,
        #[serde(default)]
        with: Vec<String>,
        #[serde(default)]
        unless: Vec<String>,
    },
}

impl From<WrittenChoice> for Choice {
    fn from(written: WrittenChoice) -> Choice {
        match written {
            WrittenChoice::Value(value) => Choice { value, ..Choice::default() },
            WrittenChoice::Limited { value, with, unless } => Choice { value, with, unless },
        }
    }
}

/// A text for each node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct List {
    /// The text, with the variables of that node.
    pub each: String,
    /// What stands between two.
    #[serde(default = "comma")]
    pub separator: String,
    /// Whether the node whose command it is for is left out.
    #[serde(default)]
    pub only_others: bool,
}

fn comma() -> String {
    ",".to_owned()
}

/// What a run may need of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// Its own clock can be changed through the file `{clock-file}`.
    ClockFile,
    /// It runs under libfaketime.
    Libfaketime,
    /// It has failpoints.
    Failpoints,
    /// Known bugs are enabled; the arguments come once for each `{defect}`.
    Defect,
}

/// More arguments and environment of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Addition {
    /// Arguments.
    pub arguments: Vec<String>,
    /// Environment.
    pub environment: BTreeMap<String, String>,
}

/// What the exit codes of a node mean. Any other unexpected end is a crash, which makes a run invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Exits {
    /// Codes of which the environment is the cause, with the reason in words.
    pub environment: BTreeMap<String, String>,
    /// Codes with which a node may rightly end after an error of its disk. Without them: any.
    pub disk: Option<Vec<i32>>,
    /// Codes of an exit at a failpoint.
    pub ordered: Vec<i32>,
    /// Codes with which a node ends that was asked to (SIGTERM). Without them: any.
    pub asked: Option<Vec<i32>>,
}

impl Exits {
    /// Why the environment is the cause of this exit code, if it is.
    pub fn environments_fault(&self, code: i32) -> Option<&str> {
        self.environment.get(&code.to_string()).map(String::as_str)
    }

    /// Whether a node may rightly end so after an error of its disk.
    pub fn may_be_by_disk(&self, code: i32) -> bool {
        self.disk.as_ref().is_none_or(|codes| codes.contains(&code))
    }
}

impl Description {
    /// Reads the text of a `system.toml`; `path` is what errors call it.
    pub fn parse(text: &str, path: &Path) -> Result<Description, ConfigError> {
        let description: Description = toml::from_str(text)
            .map_err(|source| ConfigError::Malformed { path: path.to_owned(), source: Box::new(source) })?;
        description.check().map_err(|problem| ConfigError::System { path: path.to_owned(), problem })?;
        Ok(description)
    }

    /// The node's program, as the command calls it.
    pub fn program(&self) -> &str {
        self.start.first().map_or("", String::as_str)
    }

    /// Refuses an option that the system does not have, or a value that the option cannot have.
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

    /// The workloads that the clients support: those that it names, and others that need only their operations.
    pub fn supported_workloads(&self) -> Vec<&str> {
        let has = |name: &str| self.workloads.iter().any(|known| known == name);
        let others = WORKLOADS.iter().filter(|row| has(row.clients) && !has(row.name)).map(|row| row.name);
        self.workloads.iter().map(String::as_str).chain(others).collect()
    }

    fn check(&self) -> Result<(), String> {
        if self.program().is_empty() {
            return Err("`start` has no program".to_owned());
        }
        if self.versions.as_ref().is_some_and(|versions| versions.install.is_empty()) {
            return Err("`versions`: `install` has no program".to_owned());
        }
        if let Some(time) = self.failover_time.as_ref().filter(|_| self.failover(&[]).is_none()) {
            return Err(format!(
                "`failover-time`: `{time}` is not a duration. Use e.g. `2s`, or the name of an option with a default, as in `{{timeout}}ms`"
            ));
        }
        let is_unknown = |level: &&String| Level::named(level).is_none() && Guarantee::named(level).is_none();
        if let Some(level) = self.consistency.iter().find(is_unknown) {
            return Err(format!(
                "`consistency`: unknown isolation level `{level}`. docs/transactions.md has them"
            ));
        }
        self.commands(&Variables::default()).map_err(|error| format!("`commands`: {}", error.message()))?;
        let known = Variables::names_of(self);
        let lines =
            [("start", Some(&self.start)), ("ready", self.ready.as_ref()), ("leads", self.leads.as_ref())];
        let given = lines.into_iter().filter_map(|(field, line)| Some((field, line?)));
        let lists = [("prepare", &self.prepare), ("form-cluster", &self.form_cluster)];
        let of_lists =
            lists.into_iter().flat_map(|(field, lines)| lines.iter().map(move |line| (field, line)));
        let client = match &self.client {
            ClientKind::Program(line) => Some(("client", line)),
            ClientKind::Protocol { .. } => None,
        };
        for (field, line) in given.chain(of_lists).chain(client) {
            if line.is_empty() {
                return Err(format!("`{field}`: a command has no program"));
            }
            line.iter().try_for_each(|word| refuse_unknown(field, word, &known))?;
        }
        let ClientKind::Protocol { settings, .. } = &self.client else { return Ok(()) };
        let known: BTreeSet<String> = known.into_iter().chain(OF_OPERATIONS.map(str::to_owned)).collect();
        texts_in(settings).into_iter().try_for_each(|text| refuse_unknown("client", text, &known))
    }

    /// About how long the system takes to choose a new leader with these options (`NAME=VALUE`); `None` if the description does not say it.
    pub fn failover(&self, options: &[String]) -> Option<Duration> {
        let mut variables = Variables::default();
        for (name, value) in all_options(self, options).ok()? {
            variables.set(&name, value);
        }
        humantime::parse_duration(&variables.fill(self.failover_time.as_deref()?)).ok()
    }

    /// Whether a node uses files of the description's directory, which other machines must be sent.
    pub fn needs_its_directory(&self) -> bool {
        let single = [Some(&self.start), self.ready.as_ref(), self.leads.as_ref()].into_iter().flatten();
        let lines = single.chain(&self.prepare).chain(&self.form_cluster).chain(self.words.values());
        let additions = self.when.values().flat_map(|addition| &addition.arguments);
        let mut words =
            lines.flatten().chain(additions).chain(self.files.values()).chain(self.environment.values());
        let is_own_program = self.program().contains('/') && !self.program().starts_with('/');
        is_own_program
            || words.any(|word| word.contains("{system}"))
            || self.commands.as_ref().is_some_and(|commands| commands.to_string().contains("{system}"))
    }

    /// The commands for faults, for the node that `variables` are of.
    pub fn commands(&self, variables: &Variables) -> Result<Option<Commands>, toml::de::Error> {
        let filled = self.commands.clone().map(|commands| variables.fill_all(commands));
        filled.map(Commands::deserialize).transpose()
    }
}

fn refuse_unknown(field: &str, text: &str, known: &BTreeSet<String>) -> Result<(), String> {
    let Some(unknown) = Variables::unknown_in(text, known) else { return Ok(()) };
    let known = known.iter().cloned().collect::<Vec<_>>().join(", ");
    Err(format!("`{field}`: unknown variable `{{{unknown}}}` in `{text}`. Known: {known}"))
}

fn texts_in(value: &toml::Value) -> Vec<&str> {
    match value {
        toml::Value::String(text) => vec![text.as_str()],
        toml::Value::Array(items) => items.iter().flat_map(texts_in).collect(),
        toml::Value::Table(fields) => fields.values().flat_map(texts_in).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALLEST: &str = "summary = 'a'\nport = 1\nclient = 'x'\nstart = ['db', '--name={node}']\n";

    fn problem(text: &str) -> String {
        Description::parse(text, Path::new("s.toml")).expect_err("refused").to_string()
    }

    #[test]
    fn a_description_needs_four_lines_and_refuses_what_it_does_not_know() {
        let smallest = Description::parse(SMALLEST, Path::new("s.toml")).expect("enough");
        assert_eq!((smallest.program(), &smallest.workloads[..]), ("db", &["register".to_owned()][..]));
        assert!(problem(&format!("{SMALLEST}prot = 1")).contains("unknown field `prot`"));
        let typing_error = problem(&SMALLEST.replace("{node}", "{nod}"));
        assert!(typing_error.starts_with("s.toml: `start`: unknown variable `{nod}`"), "{typing_error}");
        assert!(
            problem(&format!("{SMALLEST}prepare = [[]]")).contains("`prepare`: a command has no program")
        );
        let unknown_level = problem(&format!("{SMALLEST}consistency = ['serializable', 'chaos']"));
        assert!(unknown_level.contains("unknown isolation level `chaos`"), "{unknown_level}");
        let unknown_command = problem(&format!("{SMALLEST}[commands.orders]\nflush = ['db-ctl', 'flush']"));
        assert!(unknown_command.contains("`commands`: unknown field `orders`"), "{unknown_command}");
    }

    #[test]
    fn nodes_need_the_directory_of_their_description_if_they_use_a_file_of_it() {
        let needs = |from: &str, to: &str| {
            let text = SMALLEST.replace(from, to);
            Description::parse(&text, Path::new("s.toml")).expect("valid").needs_its_directory()
        };
        assert!(!needs("", "") && !needs("'db'", "'/usr/bin/db'"));
        assert!(needs("'db'", "'./db'") && needs("{node}", "{system}/conf"));
        assert!(!needs("'x'", "['sh', '{system}/client.sh']"), "clients are on this machine");
    }

    #[test]
    fn a_client_is_a_protocol_with_or_without_settings_or_a_program() {
        let client = |written: &str| {
            let text = SMALLEST.replace("'x'", written);
            Description::parse(&text, Path::new("s.toml")).map(|description| description.client)
        };
        let protocol = |settings: &str| ClientKind::Protocol {
            name: "x".to_owned(),
            settings: toml::Value::Table(settings.parse().expect("a table")),
        };
        assert_eq!(client("'x'").expect("a name"), protocol(""));
        assert_eq!(
            client("{ x = { get = '{node}/{key}' } }").expect("a table"),
            protocol("get = '{node}/{key}'")
        );
        assert_eq!(client("['x']").expect("a command"), ClientKind::Program(vec!["x".to_owned()]));
        for (wrong, expected) in [
            ("{ x = {}, y = {} }", "`client` needs the settings of one protocol"),
            ("1", "the name of a protocol, its name with settings, or a command"),
            ("{ x = { get = ['{id}'] } }", "`client`: unknown variable `{id}` in `{id}`. Known: "),
        ] {
            let problem = client(wrong).expect_err(wrong).to_string();
            assert!(problem.contains(expected), "{wrong}: {problem}");
        }
    }

    #[test]
    fn the_time_to_a_new_leader_can_hang_on_an_option() {
        let options = "[options.timeout]\nhelp = 'x'\ndefault = '300'";
        let of = |time: &str| {
            let text = format!("{SMALLEST}failover-time = '{time}'\n{options}");
            Description::parse(&text, Path::new("s.toml"))
        };
        let description = of("{timeout}ms").expect("a duration");
        assert_eq!(description.failover(&[]), Some(Duration::from_millis(300)));
        assert_eq!(description.failover(&["timeout=2000".to_owned()]), Some(Duration::from_secs(2)));
        let problem = of("{time}ms").expect_err("no such option").to_string();
        assert!(problem.contains("`failover-time`: `{time}ms` is not a duration"), "{problem}");
    }

    #[test]
    fn exit_codes_without_a_meaning_are_crashes_unless_the_disk_failed() {
        let exits: Exits = toml::from_str("environment = { 3 = 'no port' }\nordered = [14]").expect("exits");
        assert_eq!((exits.environments_fault(3), exits.environments_fault(4)), (Some("no port"), None));
        assert!(exits.may_be_by_disk(1));
        let exits: Exits = toml::from_str("disk = [6]").expect("exits");
        assert!(exits.may_be_by_disk(6) && !exits.may_be_by_disk(1));
    }
}
