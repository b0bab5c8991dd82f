//! Validates a configuration before anything is started.

use std::time::Duration;

use labrys_checker::{is_path, model_names};
use labrys_workloads::{WORKLOADS, sessions};

use super::faults::check_interval;
use super::{ConfigError, NO_WORKLOAD, TestConfig, check, invalid, is_valid_consistency};

/// Maximum number of nodes: their addresses share one /24.
const MAX_NODES: usize = 99;

/// Plans and workloads count whole milliseconds, so a shorter duration would become 0.
const MIN_DURATION: Duration = Duration::from_millis(1);

/// A run records its seed in TOML, whose integers are signed 64-bit.
pub(super) const MAX_TOML_SEED: u64 = i64::MAX as u64;

impl TestConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        labrys_sanitize::fs::check_name(&self.name)
            .map_err(|problem| invalid("--name", problem))?;
        check(
            (1..=MAX_NODES).contains(&self.nodes),
            "--nodes",
            format!("{} is not between 1 and {MAX_NODES}", self.nodes),
        )?;
        check(
            self.seed.0 <= MAX_TOML_SEED,
            "--seed",
            format!(
                "{} is too large. Use at most {MAX_TOML_SEED}, the largest TOML integer",
                self.seed
            ),
        )?;
        check(
            ["", super::date::TOMORROW].contains(&&*self.date) || self.date().is_some(),
            "date",
            format!(
                "`{}` is neither `tomorrow` nor a time between 1971 and 2200, such as \
                 2027-01-01T00:00:00Z",
                self.date
            ),
        )?;
        check(
            self.all_nodes() <= MAX_NODES,
            "spare-nodes",
            format!("with them, there are more than {MAX_NODES} nodes"),
        )?;
        self.check_clients()?;
        self.check_durations()?;
        self.check_hosts()?;
        self.check_out()?;
        for option in &self.option {
            check(option.contains('='), "--option", format!("`{option}` is not NAME=VALUE"))?;
        }
        self.check_clock_by()?;
        self.check_disk()?;
        self.check_own_faults()?;
        self.check_faults()?;
        self.check_sweep()?;
        check(
            self.workload != NO_WORKLOAD || self.has_command() || self.has_faults()?,
            "--workload",
            "a run without clients needs faults. Add --nemesis",
        )?;
        self.kind_intervals()?;
        self.required_families()?;
        self.check_commands()
    }

    fn check_clients(&self) -> Result<(), ConfigError> {
        let workloads: Vec<&str> =
            WORKLOADS.iter().map(|entry| entry.name).chain([NO_WORKLOAD]).collect();
        if !is_path(&self.workload) {
            one_of("--workload", &self.workload, &workloads)?;
        }
        check(
            !self.has_command() || self.has_own_test() || self.workload == NO_WORKLOAD,
            "--workload",
            "the command is the workload. Remove one of them",
        )?;
        check(
            !self.has_command() || !self.has_machines(),
            "--testbed",
            "a command runs only against nodes on this machine. Remove the option",
        )?;
        self.check_model()?;
        let kind =
            if self.workload == sessions::NAME { "session guarantee" } else { "isolation level" };
        check(
            is_valid_consistency(&self.workload, &self.consistency),
            "--consistency",
            format!("unknown {kind} `{}`. See docs/transactions.md", self.consistency),
        )?;
        check(self.threads() > 0, "--concurrency", "at least one client thread is needed")?;
        check(
            self.rate.is_finite() && self.rate >= 0.0,
            "--rate",
            format!(
                "{} is not a rate. Use a number of operations per second, or 0 for no limit",
                self.rate
            ),
        )?;
        check(self.key_count > 0, "--key-count", "at least one key is needed")?;
        check(
            self.key_count <= self.threads(),
            "--key-count",
            format!(
                "{} keys need at least as many client threads, but --concurrency gives {}",
                self.key_count,
                self.threads()
            ),
        )?;
        check(self.ops_per_key > 0, "--ops-per-key", "a key needs at least one operation")
    }

    fn check_model(&self) -> Result<(), ConfigError> {
        let has_clients = self.workload != NO_WORKLOAD || self.has_command();
        check(
            has_clients || self.model.is_empty(),
            "--model",
            "a run without clients has no operations to check",
        )?;
        if self.model.is_empty() || is_path(&self.model) {
            return Ok(());
        }
        one_of("--model", &self.model, &model_names().collect::<Vec<_>>())
    }

    fn check_durations(&self) -> Result<(), ConfigError> {
        for (option, duration) in [
            ("--time-limit", self.time_limit),
            ("--operation-timeout", self.operation_timeout),
            ("--recovery-timeout", self.recovery_timeout()),
            ("--check-time-limit", self.check_time_limit),
        ] {
            check(duration >= MIN_DURATION, option, "must be at least 1ms")?;
        }
        for (key, latency) in
            [("link-latency", self.link_latency), ("sync-latency", self.sync_latency)]
        {
            check(latency <= Duration::from_secs(1), key, "must be at most 1s")?;
        }
        if !self.nemesis_interval.is_zero() {
            check_interval("--nemesis-interval", self.nemesis_interval)?;
        }
        check_interval("--failover-time", self.failover_time)
    }

    fn check_out(&self) -> Result<(), ConfigError> {
        check(
            self.out.to_str().is_some(),
            "--out",
            format!("`{}` is not UTF-8. Use another directory", self.out.display()),
        )?;
        let is_hidden = std::path::absolute(&self.out).is_ok_and(|out| out.starts_with("/dev/shm"));
        check(
            !self.capabilities().has_namespaces || !is_hidden,
            "--out",
            "a run has its own /dev/shm, which is deleted when it ends. Use another directory",
        )
    }

    /// Checks `--hosts`, the list of machines. The `ssh` and `attached` testbeds require it, and
    /// the others reject it.
    fn check_hosts(&self) -> Result<(), ConfigError> {
        let count = self.hosts.machines.len();
        check(
            count == 0 || self.has_machines(),
            "--hosts",
            format!("machines are for --testbed ssh, not for `{}`", self.testbed),
        )?;
        check(
            count > 0 || !self.has_machines(),
            "--testbed",
            format!("{} needs machines: add --hosts hosts.toml, or --hosts n1,n2,n3", self.testbed),
        )?;
        let is_attached = !self.capabilities().starts_nodes;
        for machine in &self.hosts.machines {
            check(
                machine.client_port().is_none() || is_attached,
                "--hosts",
                format!(
                    "`{}`: remove the port. Nodes that Labrys starts use the port of their \
                     description",
                    machine.address
                ),
            )?;
        }
        for (key, is_set) in [
            ("process", self.hosts.process.is_some()),
            ("host", self.hosts.host.is_some()),
            ("disposable", self.hosts.disposable),
        ] {
            check(
                !is_set || is_attached,
                "--hosts",
                format!("`{key}` describes a cluster that is running. Remove it, or use --attach"),
            )?;
        }
        self.hosts.check().map_err(|problem| invalid("--hosts", problem))?;
        check(
            count == 0 || count >= self.all_nodes(),
            "--nodes",
            format!("{} nodes need as many machines, but --hosts has {count}", self.all_nodes()),
        )
    }
}

fn one_of(option: &'static str, name: &str, known: &[&str]) -> Result<(), ConfigError> {
    if known.contains(&name) {
        return Ok(());
    }
    Err(invalid(option, super::unknown_name(option.trim_start_matches("--"), name, known)))
}
