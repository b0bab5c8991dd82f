//! Compares the replicas of any system after the faults, by the description's `digest` command.
//!
//! Such a system names no log index at which to compare. But once the clients have stopped, its
//! replicas must converge to the same state.

use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_checker::observer::{AT_REST, Observation};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_sanitize::secrets;

use super::Cluster;

/// The minimum pause between two rounds of `digest` commands. The pause grows with the wait,
/// because each round starts a process on every node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Longer outputs are replaced by their checksums, so that a digest fits on a line of a message.
const QUOTED_BYTES: usize = 80;

/// The name of the check that says why replicas could not be compared.
const CHECK: &str = "replicas-at-rest";

impl Cluster {
    /// Returns the nodes to compare, by group.
    fn replicas(&self) -> Vec<Vec<usize>> {
        let has_command = |node: &usize| self.members[*node].description.digest.is_some();
        let groups = self
            .group_ranges()
            .into_iter()
            .map(|group| self.present(group).into_iter().filter(has_command).collect::<Vec<_>>());
        groups.filter(|nodes| nodes.len() > 1).collect()
    }

    /// Returns what the command prints for nodes without data. Call it before the clients start.
    pub(crate) async fn first_digests(&self, timeout: Duration) -> Result<Vec<String>> {
        let mut first = Vec::new();
        for nodes in self.replicas() {
            first.extend(self.digests(&nodes[..1], timeout).await?.into_iter().flatten());
        }
        Ok(first)
    }

    /// Waits until the nodes of each group print the same digest, for at most `timeout` each.
    /// Returns the last digests, or else why they are inconclusive. `first` are the [digests before
    /// the run](Cluster::first_digests). If the workload `leaves_data`, they must have changed.
    /// If it does not, each group whose digests are unchanged adds a warning to the second list.
    pub(crate) async fn compare_replicas(
        &self,
        first: &[String],
        leaves_data: bool,
        timeout: Duration,
    ) -> Result<(Vec<Observation>, Vec<String>)> {
        let mut found = Vec::new();
        let mut warnings = Vec::new();
        for nodes in self.replicas() {
            match self.digests_at_rest(&nodes, timeout).await? {
                Ok(digests) if digests.iter().all(|digest| first.contains(digest)) => {
                    let why = "the replicas were not compared: `digest` prints the same as before \
                               the first operation";
                    if leaves_data {
                        found.push(Observation::NotTested(format!(
                            "{why}. Let it print the data that the clients write, or remove it"
                        )));
                    } else {
                        // This is normal if the workload removes its data, as with queues and
                        // leases.
                        warnings.push(why.to_owned());
                    }
                }
                Ok(digests) => found.extend(nodes.iter().zip(digests).map(|(node, digest)| {
                    Observation::Digest {
                        node: self.node_names().swap_remove(*node),
                        applied: AT_REST,
                        digest,
                    }
                })),
                Err(why) => found.push(Observation::check_result(
                    CHECK,
                    Validity::Unknown(UnknownKind::Incomplete),
                    &secrets::mask(&why),
                )),
            }
        }
        Ok((found, warnings))
    }

    /// Polls the digests until they agree or `timeout` expires. A difference counts only if no
    /// digest changed in the second half of the wait, because a replica that is still changing may
    /// catch up.
    async fn digests_at_rest(
        &self,
        nodes: &[usize],
        timeout: Duration,
    ) -> Result<Result<Vec<String>, String>> {
        let started = Instant::now();
        let mut last = None;
        let mut changed_after = Duration::ZERO;
        loop {
            let asked_after = started.elapsed();
            let now = self.digests(nodes, timeout).await?;
            if last.replace(now.clone()).is_none_or(|last| last != now) {
                changed_after = asked_after;
            }
            match now {
                Ok(digests) if digests.iter().all(|digest| *digest == digests[0]) => {
                    return Ok(Ok(digests));
                }
                _ if asked_after < timeout => {
                    tokio::time::sleep(POLL_INTERVAL.max(asked_after / 8)).await
                }
                Ok(_) if changed_after > timeout / 2 => {
                    let fix =
                        "Raise --recovery-timeout, or let `digest` print only the replicated data";
                    return Ok(Err(format!("the replicas differ, but are still changing. {fix}")));
                }
                now => return Ok(now),
            }
        }
    }

    async fn digests(
        &self,
        nodes: &[usize],
        timeout: Duration,
    ) -> Result<Result<Vec<String>, String>> {
        let line = |&node: &usize| {
            Some((node, self.line(node, self.members[node].description.digest.as_ref()?)))
        };
        let lines: Vec<_> = nodes.iter().filter_map(line).collect();
        self.blocking(move |processes| {
            let outputs = lines.iter().map(|(node, line)| {
                match line.output(processes.nodes[*node].host.as_ref(), timeout) {
                    Ok(output) if output.trim().is_empty() => {
                        Err("the `digest` command prints nothing".to_owned())
                    }
                    Ok(output) => Ok(abridged(output.trim())),
                    Err(error) => Err(format!("the replicas cannot be compared: {error}")),
                }
            });
            Ok(outputs.collect())
        })
        .await
    }
}

fn abridged(output: &str) -> String {
    if output.len() <= QUOTED_BYTES && !output.contains(char::is_control) {
        return output.to_owned();
    }
    format!("{} bytes with the checksum {:08x}", output.len(), crc32c::crc32c(output.as_bytes()))
}
