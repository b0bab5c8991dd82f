//! [`Inventory`]: the machines of a testbed, as `hosts.toml` lists them.
//!
//! ```toml
//! user = "labrys"                       # default for all machines, like key, port and sudo
//! key = "~/.ssh/id_ed25519"
//! sudo = true
//! known-hosts = "~/.ssh/known_hosts"
//! directory = "/var/tmp/labrys"
//!
//! [[hosts]]
//! name = "n1"
//! address = "192.168.7.11"
//!
//! [[hosts]]
//! name = "n2"
//! address = "192.168.7.12"
//! port = 2222
//! ```
//!
//! The short form is a `[hosts]` table with one line per machine: `n1 = "192.168.7.11"`.

mod names;
mod unavailable;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use schemars::JsonSchema;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use unavailable::{Obstacle, Unavailable};

/// The default working directory on remote machines. It is on disk and survives a reboot.
const DEFAULT_DIRECTORY: &str = "/var/tmp/labrys";

/// Ten times the nodes of the largest run. Checking an inventory takes quadratic time.
const MAX_MACHINES: usize = 1_000;

/// The machines of a testbed, and how to reach them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default, remote = "Self")]
#[schemars(!remote, extend("type" = ["object", "string"]))]
pub struct Inventory {
    /// The file that a campaign names in place of a table, until it has been
    /// [read](Inventory::read_named).
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// Whether the machines were only named, and have yet to be asked for their addresses.
    #[serde(skip)]
    pub has_only_names: bool,
    /// The one machine on which all nodes of a running cluster are, as with containers: an address
    /// for ssh, or `localhost` for this machine without ssh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The login user. By default, ssh chooses it.
    pub user: Option<String>,
    /// The private key. By default, ssh chooses it.
    pub key: Option<PathBuf>,
    /// The ssh port. By default, ssh chooses it.
    pub port: Option<u16>,
    /// Whether the agent is started with `sudo -n`.
    pub sudo: Option<bool>,
    /// The known-hosts file; by default, the one that ssh uses. Machines that are not in it are
    /// rejected.
    pub known_hosts: Option<PathBuf>,
    /// Labrys's working directory on the machines; by default, `/var/tmp/labrys`.
    pub directory: Option<PathBuf>,
    /// Whether clock faults change the machines' clocks rather than only the clocks that the
    /// daemons see.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub real_clock: bool,
    /// Whether the fault `reboot` may restart the machines without syncing their disks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reboot: bool,
    /// The unpacked release of Labrys for the machines that have another architecture than this
    /// one.
    pub release: Option<PathBuf>,
    /// Whether faults may be injected into a cluster that Labrys did not start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub faults: bool,
    /// Whether a run may overwrite the data of a cluster that Labrys did not start. Keys are then
    /// sent as the workload writes them, and must be empty when a run begins.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disposable: bool,
    /// How to find the nodes' processes in a cluster that Labrys did not start. Required for pauses
    /// and kills, and to notice crashes.
    pub process: Option<RunningProcess>,
    /// The machines in node order: `[[hosts]]` tables, or one `[hosts]` table of lines such as
    /// `n1 = "192.168.7.11"`.
    #[serde(
        rename = "hosts",
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "machines"
    )]
    #[schemars(schema_with = "machines_schema")]
    pub machines: Vec<Machine>,
}

impl Serialize for Inventory {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Inventory::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Inventory {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Inventory, D::Error> {
        struct FileOrTable;

        impl<'de> Visitor<'de> for FileOrTable {
            type Value = Inventory;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("the path of a hosts.toml, or a table with its keys")
            }

            fn visit_str<E>(self, path: &str) -> Result<Inventory, E> {
                Ok(Inventory { file: Some(path.into()), ..Inventory::default() })
            }

            fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Inventory, A::Error> {
                Inventory::deserialize(MapAccessDeserializer::new(table))
            }
        }

        deserializer.deserialize_any(FileOrTable)
    }
}

fn machines_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
    let addresses = generator.subschema_for::<BTreeMap<String, String>>();
    schemars::json_schema!({ "anyOf": [generator.subschema_for::<Vec<Machine>>(), addresses] })
}

/// One machine. `user`, `key`, `port` and `sudo` override the inventory's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Machine {
    /// The node's name.
    pub name: String,
    /// The IP address or host name at which peers and clients reach the node. In an attached
    /// cluster it may include the client port.
    pub address: String,
    /// The address or host alias for ssh, if it differs.
    pub ssh_address: Option<String>,
    /// The login user.
    pub user: Option<String>,
    /// The private key.
    pub key: Option<PathBuf>,
    /// The ssh port.
    pub port: Option<u16>,
    /// Whether the agent is started with `sudo -n`.
    pub sudo: Option<bool>,
}

impl Inventory {
    /// Reads a `hosts.toml`. Relative paths are resolved against its directory, and `~` is
    /// expanded.
    pub fn read(path: &Path) -> Result<Inventory, String> {
        let named = |error: &dyn fmt::Display| format!("{}: {error}", path.display());
        let text = labrys_faults::input::read_toml(path).map_err(|error| named(&error))?;
        let mut inventory: Inventory = toml::from_str(&text).map_err(|error| named(&error))?;
        inventory.check().map_err(|problem| named(&problem))?;
        let path = std::path::absolute(path).map_err(|error| named(&error))?;
        let directory = path.parent().unwrap_or(Path::new("/"));
        let home = std::env::var_os("HOME").map(PathBuf::from);
        let keys = inventory.machines.iter_mut().map(|machine| &mut machine.key);
        for file in keys
            .chain([&mut inventory.key, &mut inventory.known_hosts, &mut inventory.release])
            .flatten()
        {
            *file = match (file.strip_prefix("~"), &home) {
                (Ok(below), Some(home)) => home.join(below),
                _ => directory.join(&*file),
            };
        }
        Ok(inventory)
    }

    /// If a campaign in `directory` names an inventory file, reads it. Looks beside the campaign
    /// first, and then in the current directory.
    pub fn read_named(&mut self, directory: &Path) -> Result<(), String> {
        let Some(name) = &self.file else { return Ok(()) };
        let beside = directory.join(name);
        let file = [&beside, name].into_iter().find(|file| file.is_file());
        *self = file
            .ok_or_else(|| format!("{}: there is no such file", beside.display()))?
            .to_string_lossy()
            .parse()?;
        Ok(())
    }

    /// Returns whether it has keys that only make sense for a cluster that is already running.
    pub fn is_of_running_cluster(&self) -> bool {
        self.faults
            || self.disposable
            || self.host.is_some()
            || self.process.is_some()
            || self.machines.iter().any(|machine| machine.client_port().is_some())
    }

    /// Validates the inventory.
    pub fn check(&self) -> Result<(), String> {
        let directory = self.directory();
        let text = directory.to_string_lossy();
        if !(directory.is_absolute() && directory.components().count() > 2 && is_shell_safe(&text))
        {
            return Err(format!(
                "directory: `{text}` is not allowed. Use an absolute path such as \
                 /var/tmp/labrys, with at least two components and only letters, digits and . _ - \
                 +"
            ));
        }
        if self.machines.len() > MAX_MACHINES {
            return Err(format!(
                "it lists {} machines, more than the limit of {MAX_MACHINES}. Keep those that the \
                 run uses",
                self.machines.len()
            ));
        }
        let mut names = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for (number, machine) in (1..).zip(&self.machines) {
            let Machine { name, address, .. } = machine;
            let refuse = |problem: String| Err(format!("machine {number}: {problem}"));
            if !is_name(name) {
                return refuse(format!(
                    "`{name}` is not a valid name. Use up to 60 letters, digits, - and _"
                ));
            }
            if labrys_faults::types::is_reserved(name) {
                return refuse(format!("`{name}` is reserved as a fault target. Use another name"));
            }
            if !names.insert(name) {
                return refuse(format!("duplicate name `{name}`"));
            }
            let is_shared = self.shares_host(machine);
            if is_shared && self.real_clock {
                return refuse("`real-clock` needs a machine for each node".to_owned());
            }
            let is_loopback = machine.host() == "localhost"
                || machine.host().parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
            if is_loopback && let Some(host) = self.host.as_ref().filter(|it| *it != "localhost") {
                return refuse(format!(
                    "`{address}` is on this machine. Use the address of {host}, or the container's"
                ));
            }
            // Link faults identify a machine by its address alone.
            if !addresses.insert(if self.faults && !is_shared { machine.host() } else { address }) {
                return refuse(format!(
                    "`{address}` is already in use. Each node needs its own address"
                ));
            }
            let targets = [
                Some(address),
                machine.ssh_address.as_ref(),
                machine.user.as_ref(),
                self.user.as_ref(),
                self.host.as_ref(),
            ];
            // ssh would parse a leading dash as an option.
            if let Some(bad) = targets
                .into_iter()
                .flatten()
                .find(|target| target.is_empty() || target.starts_with('-'))
            {
                return refuse(format!("`{bad}` is not a valid address or user"));
            }
        }
        Ok(())
    }

    /// Returns Labrys's working directory on the machines.
    pub fn directory(&self) -> &Path {
        self.directory.as_deref().unwrap_or(Path::new(DEFAULT_DIRECTORY))
    }

    /// Returns the inventory restricted to its first `count` machines.
    pub fn first(&self, count: usize) -> Inventory {
        Inventory { machines: self.machines.iter().take(count).cloned().collect(), ..self.clone() }
    }

    /// Returns whether a node is on this machine, or on the same one as another node.
    pub fn shares_host(&self, machine: &Machine) -> bool {
        let own = self.login(machine);
        let logins = self.machines.iter().map(|other| self.login(other));
        let same = logins.filter(|other| other.target == own.target && other.port == own.port);
        own.is_local || same.count() > 1
    }

    /// Returns a machine's login settings, with the inventory's defaults applied.
    pub fn login(&self, machine: &Machine) -> Login {
        let target = machine.ssh_address.as_deref().or(self.host.as_deref());
        Login {
            name: machine.name.clone(),
            target: target.unwrap_or(machine.host()).to_owned(),
            is_local: machine.ssh_address.is_none() && target == Some("localhost"),
            user: machine.user.clone().or_else(|| self.user.clone()),
            key: machine.key.clone().or_else(|| self.key.clone()),
            port: machine.port.or(self.port),
            sudo: machine.sudo.or(self.sudo).unwrap_or(false),
            known_hosts: self.known_hosts.clone(),
        }
    }
}

fn is_name(name: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=60).contains(&name.len()) && name.bytes().all(is_word)
}

/// Returns whether `path` has no shell metacharacters.
pub fn is_shell_safe(path: &str) -> bool {
    path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+".contains(&byte))
}

/// Reads the file at the given path. Rejects a file that lists no machines, because the result
/// would look as if no inventory had been given.
impl FromStr for Inventory {
    type Err = String;

    fn from_str(path: &str) -> Result<Inventory, String> {
        let inventory = Inventory::read(Path::new(path))?;
        if inventory.machines.is_empty() {
            return Err(format!("{path}: no machines are listed. See docs/ssh.md"));
        }
        Ok(inventory)
    }
}

impl Machine {
    /// Returns the IP address, resolving a host name if necessary.
    pub fn ip_address(&self) -> Result<IpAddr, String> {
        let host = self.host();
        let unresolved = |error: &dyn fmt::Display| {
            format!(
                "{}: cannot resolve `{host}`: {error}. Set its IP address in hosts.toml",
                self.name
            )
        };
        // An IP address is parsed without a lookup.
        let mut found = (host, 0).to_socket_addrs().map_err(|error| unresolved(&error))?;
        Ok(found.next().ok_or_else(|| unresolved(&"no address found"))?.ip())
    }

    /// Returns the address without the port.
    pub fn host(&self) -> &str {
        self.host_and_port().0
    }

    /// Returns the client port, if the address has one.
    pub fn client_port(&self) -> Option<u16> {
        self.host_and_port().1
    }

    fn host_and_port(&self) -> (&str, Option<u16>) {
        // An IPv6 address also contains colons. It is bracketed if a port follows.
        let parts = self
            .address
            .rsplit_once(':')
            .filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
        match parts.map(|(host, port)| (host, port.parse::<u16>())) {
            Some((host, Ok(port))) => {
                (host.trim_start_matches('[').trim_end_matches(']'), Some(port))
            }
            _ => (self.address.as_str(), None),
        }
    }
}

/// Deserializes `[[hosts]]` tables, or a `[hosts]` table of `name = "address"` lines. Machines from
/// a `[hosts]` table are sorted by name, with numbers in numeric order: `n2` before `n10`.
fn machines<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Machine>, D::Error> {
    struct Machines;

    impl<'de> Visitor<'de> for Machines {
        type Value = Vec<Machine>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str(
                "machines: [[hosts]] with `name` and `address`, or [hosts] with lines such as n1 \
                 = \"10.0.0.1\"",
            )
        }

        fn visit_seq<A: SeqAccess<'de>>(self, tables: A) -> Result<Vec<Machine>, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(tables))
        }

        fn visit_map<A: MapAccess<'de>>(self, lines: A) -> Result<Vec<Machine>, A::Error> {
            let lines: BTreeMap<String, String> =
                BTreeMap::deserialize(MapAccessDeserializer::new(lines))?;
            let machine = |(name, address)| Machine { name, address, ..Machine::default() };
            let mut machines: Vec<Machine> = lines.into_iter().map(machine).collect();
            machines.sort_by_cached_key(|machine| {
                let stem = machine.name.trim_end_matches(|letter: char| letter.is_ascii_digit());
                (stem.to_owned(), machine.name[stem.len()..].parse::<u64>().ok())
            });
            Ok(machines)
        }
    }

    deserializer.deserialize_any(Machines)
}

/// The ssh settings of one machine.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    pub name: String,
    /// The destination argument of ssh.
    pub target: String,
    /// Whether it is this machine, which needs no ssh.
    pub is_local: bool,
    pub user: Option<String>,
    pub key: Option<PathBuf>,
    pub port: Option<u16>,
    pub sudo: bool,
    /// The known-hosts file.
    pub known_hosts: Option<PathBuf>,
}

/// Shell commands that control an externally managed process, run on its machine. `{node}` is the
/// node's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct RunningProcess {
    /// Prints the PID, e.g. `pidof -s etcd` or `cat /run/etcd.pid`.
    pub pid: String,
    /// Restarts the process after a kill. The command must exit instead of running the process in
    /// the foreground, e.g. `systemctl reset-failed etcd; systemctl start --no-block
    /// etcd`. Required for kill faults.
    pub restart: Option<String>,
    /// Prints the process's output so far and exits, e.g. `docker logs {node}` or `journalctl -o
    /// cat -u etcd`. What that gains during the run is searched for panics and `logs.violations`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
}

impl RunningProcess {
    /// Returns the commands for one node.
    pub fn of_node(&self, node: &str) -> RunningProcess {
        let fill = |command: &String| command.replace("{node}", node);
        RunningProcess {
            pid: fill(&self.pid),
            restart: self.restart.as_ref().map(fill),
            output: self.output.as_ref().map(fill),
        }
    }
}

/// Returns the names of `count` nodes without roles: `n1`, `n2` and so on.
pub fn numbered_names(count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("n{number}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Inventory, String> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("hosts.toml");
        std::fs::write(&path, text).expect("written");
        let read = Inventory::read(&path);
        read.map_err(|error| error.replace(&*directory.path().to_string_lossy(), "FOLDER"))
    }

    #[test]
    fn machine_settings_override_the_defaults() {
        let inventory = read(
            "user = \"all\"\nkey = \"/k\"\nsudo = true\n[[hosts]]\nname = \"n1\"\n\
             address = \"10.0.0.1\"\n\
             [[hosts]]\nname = \"n2\"\naddress = \"10.0.0.2\"\nssh-address = \"second\"\n\
             user = \"one\"\nport = 2222\nsudo = false",
        )
        .expect("valid");
        let [first, second] = &inventory.machines[..] else { panic!("{inventory:?}") };
        let first = inventory.login(first);
        let second = inventory.login(second);
        assert_eq!((first.user.as_deref(), first.port, first.sudo), (Some("all"), None, true));
        assert_eq!((first.target.as_str(), second.target.as_str()), ("10.0.0.1", "second"));
        assert_eq!(
            (second.user.as_deref(), second.port, second.sudo),
            (Some("one"), Some(2222), false)
        );
        assert_eq!(second.key, Some("/k".into()));
        assert_eq!(inventory.directory(), Path::new("/var/tmp/labrys"));
        assert_eq!(inventory.first(1).machines.len(), 1);
    }

    #[test]
    fn the_short_form_supports_ports_and_sorts_naturally() {
        let inventory = read(
            "[hosts]\nn2 = \"db2:2380\"\nn1 = \"10.0.0.1:2379\"\nn3 = \"[fd00::3]:2379\"\n\
             n4 = \"fd00::4\"",
        )
        .expect("valid");
        let machines = inventory.machines.iter();
        let parts: Vec<_> = machines
            .map(|machine| (&*machine.name, machine.host(), machine.client_port()))
            .collect();
        let expected = [
            ("n1", "10.0.0.1", Some(2379)),
            ("n2", "db2", Some(2380)),
            ("n3", "fd00::3", Some(2379)),
            ("n4", "fd00::4", None),
        ];
        assert_eq!(parts, expected);
        assert_eq!(
            inventory.machines[2].ip_address(),
            Ok("fd00::3".parse::<IpAddr>().expect("an address"))
        );
        assert_eq!(
            inventory.login(&inventory.machines[0]).target,
            "10.0.0.1",
            "ssh has a port of its own"
        );
        let many = "[hosts]\nn10 = \"a\"\nn2 = \"b\"\nn1 = \"c\"\ndb = \"d\"";
        let names: Vec<String> =
            read(many).expect("valid").machines.into_iter().map(|machine| machine.name).collect();
        assert_eq!(names, ["db", "n1", "n2", "n10"]);
        let on_one_machine = "[hosts]\nn1 = \"127.0.0.1:1\"\nn2 = \"127.0.0.1:2\"";
        assert_eq!(read(on_one_machine).expect("valid").machines.len(), 2);
        let shared = read(&format!("faults = true\n{on_one_machine}")).expect("valid");
        assert!(shared.machines.iter().all(|machine| shared.shares_host(machine)));
        let behind_nat = "faults = true\nhosts = [{ name = 'a', address = 'nat:1', port = 21 }, \
                          { name = 'b', address = 'nat:2', port = 22 }]";
        let problem = read(behind_nat).expect_err("links are between addresses");
        assert!(problem.contains("machine 2: `nat:2` is already in use"), "{problem}");
    }

    #[test]
    fn files_are_relative_to_the_inventory() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("hosts.toml");
        std::fs::write(&path, "key = \"id\"\nknown-hosts = \"/etc/known\"").expect("written");
        let inventory = Inventory::read(&path).expect("valid");
        assert_eq!(inventory.key, Some(directory.path().join("id")));
        assert_eq!(inventory.known_hosts, Some("/etc/known".into()));
    }

    #[test]
    fn invalid_settings_are_refused_with_the_file_and_the_machine() {
        let one = "[[hosts]]\nname = \"n1\"\naddress = \"10.0.0.1\"\n";
        for (text, expected) in [
            ("[[hosts]]\nname = \"n1\"", "missing field `address`"),
            ("sudoo = true", "unknown field `sudoo`"),
            ("hosts = 3", "expected machines: [[hosts]]"),
            ("[hosts]\nn1 = 2379", "expected a string"),
            ("faults = true\nprocess = { restart = \"systemctl start x\" }", "missing field `pid`"),
            ("directory = \"/tmp\"", "directory: `/tmp` is not allowed"),
            ("directory = \"/tmp/a b\"", "directory: `/tmp/a b`"),
            ("[[hosts]]\nname = \"a b\"\naddress = \"x\"", "machine 1: `a b` is not a valid name"),
            ("[[hosts]]\nname = \"n1\"\naddress = \"-oProxyCommand=x\"", "is not a valid address"),
            (&format!("{one}{one}"), "machine 2: duplicate name `n1`"),
            (
                &format!("{one}{}", one.replace("n1", "n2")),
                "machine 2: `10.0.0.1` is already in use",
            ),
        ] {
            let problem = read(text).expect_err(text);
            assert!(
                problem.starts_with("FOLDER/hosts.toml: ") && problem.contains(expected),
                "{text}: {problem}"
            );
        }
    }
}
