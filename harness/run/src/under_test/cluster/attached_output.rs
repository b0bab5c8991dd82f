//! Searches the output of attached nodes, which the inventory's `process.output` prints.
//!
//! The command runs before and after the run. An engine may drop old lines meanwhile, so what is
//! new is decided by counting lines, and not by their offsets.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use labrys_catalog::description::oracles::Circumstances;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_config::inventory::RunningProcess;
use labrys_host::{Host, HostError};
use labrys_testbed::process::lock;

use super::Cluster;
use super::log_files::found_in;

/// The name of the check that is unknown if the command fails after the run.
const CHECK: &str = "output-searched";

/// Runs the command `$0`, and prints the name of a file with the last 64 MiB of its output. A reply
/// of an agent could not hold that much.
const SAVE: &str = r#"file=$(mktemp) || exit
if sh -c "$0" > "$file.all" 2>&1; then tail -c 67108864 "$file.all" > "$file"; code=$?
else code=$?; tail -n 5 "$file.all" >&2; fi
rm -f "$file.all"; [ $code = 0 ] || rm -f "$file"; printf %s "$file"; exit $code"#;

/// The output of one attached node.
pub(super) struct AttachedOutput {
    host: Arc<dyn Host>,
    command: String,
    /// How often it had each line that may be a violation, before the run.
    old_lines: BTreeMap<String, usize>,
}

impl AttachedOutput {
    fn read(&self) -> Result<String> {
        let read = || {
            let file =
                self.host.run("sh", &["-c", &format!("umask 077; {SAVE}"), &self.command])?;
            let content = self.host.read_file(Path::new(&file));
            self.host.run("rm", &["-f", "--", &file])?;
            content
        };
        let content = read().map_err(|error| match error {
            // The script would only distract.
            HostError::Command { host, detail, exit_code, .. } => {
                let command = self.command.clone();
                HostError::Command { host, command, detail, exit_code }
            }
            other => other,
        });
        Ok(String::from_utf8_lossy(&content.context("`process.output` in hosts.toml")?).into())
    }

    fn new_lines(&self) -> Result<String> {
        let mut old_lines = self.old_lines.clone();
        let mut new = String::new();
        for line in self.read()?.lines() {
            match old_lines.get_mut(line) {
                Some(count @ 1..) => *count -= 1,
                Some(0) | None => new.extend([line, "\n"]),
            }
        }
        Ok(new)
    }
}

impl Cluster {
    /// Notes what the nodes on `hosts` have printed so far, if `process` says how. Blocks.
    pub(crate) fn open_attached_output(
        &self,
        hosts: &[Arc<dyn Host>],
        process: Option<&RunningProcess>,
    ) -> Result<()> {
        let may_be_violation = self.system.description.logs.matcher();
        for host in hosts.iter().filter(|_| self.is_attached) {
            let command = process.and_then(|process| process.of_node(host.name()).output);
            let Some(command) = command else { continue };
            let mut output =
                AttachedOutput { host: Arc::clone(host), command, old_lines: BTreeMap::new() };
            for line in output.read()?.lines().filter(|line| may_be_violation(line)) {
                *output.old_lines.entry(line.to_owned()).or_default() += 1;
            }
            lock(&self.attached_output).push(output);
        }
        Ok(())
    }

    /// Returns the violations that the nodes have printed during the run.
    pub(super) async fn violations_in_attached_output(&self) -> Result<Vec<Observation>> {
        let outputs = std::mem::take(&mut *lock(&self.attached_output));
        if outputs.is_empty() {
            return Ok(Vec::new());
        }
        let patterns = self.system.description.logs.clone();
        let has_disk_faults = self.settings.reboots;
        self.blocking(move |_| {
            let circumstances =
                Circumstances { crashes: Vec::new(), has_disk_faults, had_disk_errors: false };
            let mut found = Vec::new();
            let mut failure = None;
            for output in outputs {
                match output.new_lines() {
                    Ok(lines) => {
                        let node = output.host.name();
                        let seen = patterns.scan(node, lines.as_bytes(), &circumstances, |_| 0)?;
                        found.extend(seen.into_iter().map(|seen| found_in(seen, "its output")));
                    }
                    Err(error) => failure = Some(format!("{error:#}")),
                }
            }
            let doubt = Validity::Unknown(UnknownKind::Disturbed);
            found.extend(failure.map(|reason| Observation::check_result(CHECK, doubt, &reason)));
            Ok(found)
        })
        .await
    }
}
