//! A node's working directory, which is on its disk if the run has power cuts or disk faults.

use std::path::PathBuf;

use anyhow::Result;
use labrys_catalog::description::oracles::ASSERTION_FILES;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_faults::types::{Fault, PointAction, Schedule, Scheduled};
use labrys_nemesis::{DiskUse, disk_use};
use labrys_testbed::disks;
use labrys_testbed::image::file_in_working_directory;

use super::Cluster;
use crate::under_test::NodeProcess;

impl Cluster {
    /// Returns the path at which a node writes one of `logs.files`.
    fn written_log(&self, node: usize, name: &str) -> PathBuf {
        let spec = &self.processes.nodes[node].spec;
        spec.working_directory().join(self.variables[node].fill(name))
    }

    /// Returns the path at which one of `logs.files` has all of its lines.
    pub(super) fn whole_log(&self, node: usize, name: &str) -> PathBuf {
        let NodeProcess { directory, spec, .. } = &self.processes.nodes[node];
        let log = self.written_log(node, name);
        if spec.disk_file.is_some() { disks::whole_log(directory, &log) } else { log }
    }

    /// Lets a node find its output and its assertions in its working directory, although they are
    /// not on its disk.
    pub(super) async fn link_own_files(&self, node: usize) -> Result<()> {
        self.blocking(move |processes| {
            let NodeProcess { host, directory, spec, .. } = &processes.nodes[node];
            if spec.working_directory() == directory {
                return Ok(());
            }
            let output = spec.log_file.file_name().unwrap_or_default().to_string_lossy();
            let names = [&ASSERTION_FILES[..], &[&output]].concat();
            Ok(disks::link_outside(host.as_ref(), directory, &names)?)
        })
        .await
    }

    /// Returns a doubt if the run has power cuts, and a container has written to its working
    /// directory. That is part of its writable layer, which cannot be on a disk of ours.
    pub(crate) fn doubt_of_power_cuts(&self, schedule: &Schedule) -> Option<Observation> {
        let cuts_power = |scheduled: &Scheduled| {
            matches!(
                scheduled.fault,
                Fault::PowerCut { .. } | Fault::IoPoint { action: PointAction::PowerCut, .. }
            )
        };
        if !schedule.faults.iter().any(cuts_power) {
            return None;
        }
        let nodes = self.node_names().into_iter().zip(&self.members);
        let mut containers = nodes.filter(|(_, member)| member.description.image.is_some());
        let (name, file) = containers
            .find_map(|(name, _)| file_in_working_directory(&name).map(|file| (name, file)))?;
        let reason = format!(
            "{name} wrote {} in the working directory of its container, where no power cut \
             reaches. If it is data, move it to a directory of its own, and list that in \
             `container.volumes`. If it is a log, move it to /var/log",
            file.display()
        );
        let unknown = Validity::Unknown(UnknownKind::NothingTested);
        Some(Observation::check_result("power-cuts-reach-data", unknown, &reason))
    }

    /// Returns an [`Observation::Wrote`] for each node. If the system `is_busy`, a few writes are
    /// only a marker or a PID file, and do not count. Blocks.
    pub(crate) fn written_places(&self, is_busy: bool) -> Result<Vec<Observation>> {
        const FIRST_FILE: &str = r#"[ ! -d "$1" ] || find "$1" -type f -size +0c -print -quit"#;
        let wrote = |NodeProcess { host, data_directory, spec, .. }: &NodeProcess| {
            let of_disk = spec.disk_file.as_ref().map(|file| disk_use(host.as_ref(), file));
            let (disk, data) = match of_disk.transpose()?.flatten() {
                Some(DiskUse { is_frequent: false, .. }) if is_busy => (false, false),
                Some(DiskUse { data, outside, .. }) => (data || outside, data),
                // Nothing has seen the writes, so only the files tell.
                None => {
                    let directory = data_directory.to_string_lossy();
                    let found = host.run("sh", &["-c", FIRST_FILE, "sh", &directory])?;
                    (!found.is_empty(), !found.is_empty())
                }
            };
            Ok(Observation::Wrote { node: host.name().to_owned(), disk, data })
        };
        self.processes.nodes.iter().map(wrote).collect()
    }

    /// Tells a node's disk, if it has one, that what follows is the node's own doing.
    pub(super) async fn hand_over_disk(&self, node: usize) -> Result<()> {
        let names = &self.system.description.logs.files;
        let logs: Vec<PathBuf> = names.iter().map(|name| self.written_log(node, name)).collect();
        self.blocking(move |processes| {
            let NodeProcess { host, directory, spec, .. } = &processes.nodes[node];
            if spec.disk_file.is_some() {
                disks::end_set_up(host.as_ref(), directory, &logs)?;
            }
            Ok(())
        })
        .await
    }
}
