//! [`Driver`]: the built-in clients that are Python programs around a system's own driver.
//!
//! Each program lies beside the system on which it is tested. A description names it by its
//! protocol, and it then runs like a program of the user's.

use crate::embedded::DIRECTORIES;

/// A built-in client program.
#[derive(Debug, PartialEq, Eq)]
pub struct Driver {
    /// The name of its protocol.
    pub name: &'static str,
    /// The protocol's usual port.
    pub port: u16,
    /// The built-in system whose `client.py` it is, and which has the files of its workloads.
    pub(crate) home: &'static str,
    /// What it needs from pip.
    pub(crate) package: Option<&'static str>,
    /// Its workloads. Those in files come last.
    pub workloads: &'static [&'static str],
    /// The isolation level of its transactions, unless it can request others.
    pub(crate) consistency: Option<&'static str>,
    /// Whether a run keeps its first keys, because a fault could break the creation of another.
    pub(crate) keeps_its_keys: bool,
    /// Its settings, each with the values that it allows. None means any.
    settings: &'static [(&'static str, &'static [&'static str])],
    /// Whether a client in Rust has the same name. That one serves the registers, at less cost.
    pub(crate) has_native_twin: bool,
}

const PLAIN: Driver = Driver {
    name: "",
    port: 0,
    home: "",
    package: None,
    workloads: &[],
    consistency: None,
    keeps_its_keys: false,
    settings: &[],
    has_native_twin: false,
};

/// All built-in client programs.
pub const DRIVERS: &[Driver] = &[
    Driver {
        name: "amqp",
        port: 5672,
        home: "rabbitmq",
        package: Some("pika==1.5.2"),
        workloads: &["queue"],
        // RabbitMQ 3 keeps the definition of a queue apart from its log. One that is declared
        // during a fault may vanish, or never answer.
        keeps_its_keys: true,
        settings: &[("virtual-host", &[]), ("queue-type", &["quorum", "classic"])],
        ..PLAIN
    },
    Driver {
        name: "etcd",
        port: 2379,
        home: "etcd",
        workloads: &[
            "register",
            "list-append",
            "watch",
            "lease",
            "lock",
            "conditional-write",
            "ranges.py",
        ],
        settings: &[("reads", &["linearizable", "serializable"])],
        has_native_twin: true,
        ..PLAIN
    },
    Driver {
        name: "mongodb",
        port: 27017,
        home: "mongodb",
        package: Some("pymongo==4.20.3"),
        workloads: &["register", "list-append", "set"],
        consistency: Some("snapshot-isolation"),
        settings: &[
            ("database", &[]),
            ("write-concern", &[]),
            ("read-concern", &["linearizable", "majority", "local"]),
        ],
        ..PLAIN
    },
    Driver {
        name: "mysql",
        port: 3306,
        home: "galera",
        package: Some("PyMySQL[rsa]==1.2.4"),
        workloads: &["register", "list-append", "rw-register", "bank"],
        settings: &[("database", &[])],
        ..PLAIN
    },
    Driver {
        name: "nats",
        port: 4222,
        home: "nats",
        package: Some("nats-py==2.17.0"),
        workloads: &["register", "kafka", "queue"],
        settings: &[
            ("replicas", &[]),
            ("reads", &["confirmed", "leader", "direct"]),
            ("message-ids", &["true", "false"]),
        ],
        ..PLAIN
    },
    Driver {
        name: "postgresql",
        port: 5432,
        home: "postgresql",
        package: Some("psycopg2-binary==2.9.13"),
        workloads: &["register", "list-append", "rw-register", "set", "ids", "write-skew"],
        settings: &[
            ("database", &[]),
            ("primaries", &[]),
            ("reads", &["primary", "confirmed", "own"]),
            ("synchronous-commit", &[]),
        ],
        ..PLAIN
    },
    Driver {
        name: "redis",
        port: 6379,
        home: "redis",
        package: Some("redis==8.2.1"),
        workloads: &["register", "lock", "set"],
        settings: &[
            ("sentinel", &[]),
            ("primary-name", &[]),
            ("reads", &["primary", "own"]),
            ("cluster", &["true", "false"]),
            ("user", &[]),
            ("password", &[]),
        ],
        has_native_twin: true,
        ..PLAIN
    },
    Driver {
        name: "s3",
        port: 9000,
        home: "garage",
        workloads: &["register", "conditional-write", "objects.py"],
        settings: &[("bucket", &[]), ("region", &[])],
        ..PLAIN
    },
    Driver {
        name: "zookeeper",
        port: 2181,
        home: "zookeeper",
        package: Some("kazoo==2.11.0"),
        workloads: &["register", "list-append", "lock", "conditional-write", "ids", "watches.py"],
        settings: &[("reads", &["write", "sync", "plain"])],
        ..PLAIN
    },
];

/// The name of a driver's program in its home.
pub(crate) const PROGRAM: &str = "client.py";

impl Driver {
    /// Returns the driver of a protocol.
    pub fn named(name: &str) -> Option<&'static Driver> {
        DRIVERS.iter().find(|driver| driver.name == name)
    }

    /// Returns the source of its program.
    pub fn program(&self) -> &'static [u8] {
        self.file(PROGRAM)
    }

    /// Returns the name and the source of each workload that is a file.
    pub fn workload_files(&self) -> impl Iterator<Item = (&'static str, &'static [u8])> {
        let names = self.workloads.iter().filter(|name| labrys_checker::is_path(name));
        names.map(|name| (*name, self.file(name)))
    }

    fn file(&self, name: &str) -> &'static [u8] {
        DIRECTORIES.get_file(format!("{}/{name}", self.home)).expect("it is shipped").contents()
    }

    pub(crate) fn check(&self, settings: &toml::Value) -> Result<(), String> {
        let table = settings.as_table().ok_or("its settings must be a table")?;
        for (name, value) in table {
            let Some((_, allowed)) = self.settings.iter().find(|(known, _)| known == name) else {
                let known: Vec<&str> = self.settings.iter().map(|(name, _)| *name).collect();
                let problem = labrys_config::unknown_name("setting", name, &known);
                return Err(format!("{problem}. Credentials go into `[login]`"));
            };
            let value = text_of(value);
            if !allowed.is_empty() && !allowed.contains(&&*value) && !value.contains('{') {
                return Err(format!("`{name}` cannot be `{value}`. Use {}", allowed.join(", ")));
            }
        }
        Ok(())
    }
}

pub(crate) fn text_of(value: &toml::Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Adds `login` to the `settings` of a client in Rust. Returns whether that can serve them all.
pub(crate) fn give_login(protocol: &str, settings: &mut toml::Value, login: toml::Table) -> bool {
    let toml::Value::Table(table) = settings else { return true };
    match protocol {
        "http" => drop(table.insert("login".to_owned(), login.into())),
        "redis" if login.contains_key("ca") || table.get("cluster") == Some(&true.into()) => {
            return false;
        }
        "redis" => table.extend(login),
        _ => return login.is_empty(),
    }
    true
}
