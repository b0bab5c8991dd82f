//! The images for which a built-in system can stand in, and how each takes its settings.

/// What the translation knows about an image. The names of settings are in lower case, with `-`.
pub(super) struct Image {
    /// The built-in system.
    pub system: &'static str,
    /// Its names, without Docker Hub's registry. The same product from another publisher, such as
    /// `bitnami/redis`, has other defaults and other variables.
    pub names: &'static [&'static str],
    /// The programs with which its command may begin.
    pub servers: &'static [&'static str],
    /// Where it keeps its data.
    pub data: &'static str,
    /// The settings and variables that move its data, or a part of it.
    pub of_data: &'static [&'static str],
    /// The settings and variables that name its log, or a directory for logs.
    pub of_logs: &'static [&'static str],
    /// The settings that say where the server runs. Labrys decides that, so it leaves them out.
    pub of_place: &'static [&'static str],
    /// The settings and variables that choose the port of the clients.
    pub of_port: &'static [&'static str],
    /// The variables that mean the same to the built-in system.
    pub kept_variables: &'static [&'static str],
    /// The variables that change the server, and that the built-in system cannot apply. Others
    /// concern passwords or the place, or the image does not read them: services often share an env
    /// file.
    pub refused_variables: &'static [&'static str],
}

pub(super) const REDIS: &str = "redis";
pub(super) const POSTGRESQL: &str = "postgresql";
pub(super) const MARIADB: &str = "mariadb";
pub(super) const RABBITMQ: &str = "rabbitmq";
pub(super) const ETCD: &str = "etcd";

const IMAGES: [Image; 5] = [
    Image {
        system: POSTGRESQL,
        names: &["postgres"],
        servers: &["postgres"],
        data: "/var/lib/postgresql",
        of_data: &["data-directory", "PGDATA", "POSTGRES_INITDB_WALDIR"],
        of_logs: &["log-directory"],
        of_place: &[
            "data-directory",
            "external-pid-file",
            "listen-addresses",
            "log-directory",
            "unix-socket-directories",
        ],
        of_port: &["port", "PGPORT"],
        kept_variables: &["POSTGRES_USER", "POSTGRES_DB", "PGDATESTYLE", "PGCLIENTENCODING"],
        refused_variables: &[
            "POSTGRES_INITDB_ARGS",
            "POSTGRES_INITDB_ARGS_FILE",
            "POSTGRES_USER_FILE",
            "POSTGRES_DB_FILE",
        ],
    },
    Image {
        system: MARIADB,
        names: &["mariadb", "mysql"],
        servers: &["mariadbd", "mysqld"],
        data: "/var/lib/mysql",
        of_data: &["datadir"],
        of_logs: &["log-error"],
        of_place: &["bind-address", "datadir", "log-error", "pid-file", "socket", "tmpdir", "user"],
        of_port: &["port", "MYSQL_TCP_PORT"],
        kept_variables: &["MARIADB_DATABASE", "MYSQL_DATABASE"],
        refused_variables: &["MARIADB_DATABASE_FILE", "MYSQL_DATABASE_FILE", "MARIADB_MASTER_HOST"],
    },
    Image {
        system: REDIS,
        names: &["redis", "valkey/valkey"],
        servers: &["redis-server", "valkey-server"],
        data: "/data",
        of_data: &["dir"],
        of_logs: &["logfile"],
        of_place: &["bind", "dir", "logfile", "pidfile", "protected-mode", "unixsocket"],
        of_port: &["port"],
        kept_variables: &[],
        refused_variables: &["VALKEY_EXTRA_FLAGS"],
    },
    Image {
        system: RABBITMQ,
        names: &["rabbitmq"],
        servers: &["rabbitmq-server"],
        data: "/var/lib/rabbitmq",
        of_data: &["RABBITMQ_MNESIA_BASE", "RABBITMQ_MNESIA_DIR"],
        of_logs: &["RABBITMQ_LOG_BASE", "RABBITMQ_LOGS"],
        of_place: &[],
        of_port: &["RABBITMQ_NODE_PORT"],
        kept_variables: &[
            "RABBITMQ_DEFAULT_USER",
            "RABBITMQ_DEFAULT_PASS",
            "RABBITMQ_DEFAULT_VHOST",
            "RABBITMQ_FEATURE_FLAGS",
        ],
        refused_variables: &[
            "RABBITMQ_ADVANCED_CONFIG_FILE",
            "RABBITMQ_CONFIG_FILE",
            "RABBITMQ_CONFIG_FILES",
            "RABBITMQ_CONF_ENV_FILE",
            "RABBITMQ_ENABLED_PLUGINS",
            "RABBITMQ_ENABLED_PLUGINS_FILE",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS",
            "RABBITMQ_SERVER_ERL_ARGS",
            "RABBITMQ_SERVER_START_ARGS",
        ],
    },
    Image {
        system: ETCD,
        names: &[
            "etcd",
            "quay.io/coreos/etcd",
            "gcr.io/etcd-development/etcd",
            "registry.k8s.io/etcd",
        ],
        servers: &["etcd"],
        data: "/etcd-data",
        of_data: &["data-dir", "wal-dir"],
        of_logs: &[],
        of_place: &[
            "advertise-client-urls",
            "data-dir",
            "initial-advertise-peer-urls",
            "initial-cluster",
            "listen-peer-urls",
            "name",
            "wal-dir",
        ],
        of_port: &["listen-client-urls"],
        kept_variables: &[],
        refused_variables: &[],
    },
];

/// What may precede the name of an image on Docker Hub, or on one of its public mirrors.
const DOCKER_HUB: [&str; 6] = [
    "docker.io/",
    "index.docker.io/",
    "registry-1.docker.io/",
    "mirror.gcr.io/",
    "public.ecr.aws/docker/",
    "library/",
];

impl Image {
    /// Returns the known image that `reference` names, with any tag or digest.
    pub fn named(reference: &str) -> Option<&'static Image> {
        let mut name = reference.split(['@', ':']).next()?;
        for prefix in DOCKER_HUB {
            name = name.strip_prefix(prefix).unwrap_or(name);
        }
        IMAGES.iter().find(|image| image.names.contains(&name))
    }

    /// Returns the image for which the built-in `system` stands.
    pub fn of_system(system: &str) -> Option<&'static Image> {
        IMAGES.iter().find(|image| image.system == system)
    }
}
