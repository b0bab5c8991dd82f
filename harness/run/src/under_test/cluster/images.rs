//! The host names of a cluster, and its nodes that run images.

use anyhow::{Result, ensure};
use labrys_testbed::image::{Launcher, OwnMounts, files_outside_volumes, publish_host_names};

use super::Cluster;
use super::commands::search_path;
use crate::under_test::image::ImageNode;
use crate::under_test::node::{environment, has_two_versions};

impl Cluster {
    /// Returns the host names of a node; the first is the one that it calls itself by.
    fn host_names(&self, node: usize) -> Vec<String> {
        let mut names = self.variables[node].fill_line(&self.members[node].description.host_names);
        names.push(self.processes.nodes[node].host.name().to_owned());
        let role = &self.members[node].role;
        if !role.is_empty() && !names.contains(role) {
            names.push(role.clone());
        }
        names
    }

    /// Makes the nodes' host names resolve, if the description has any, or has images. The names of
    /// roles resolve in any local run.
    pub(crate) fn publish_host_names(&self) -> Result<()> {
        let description = &self.system.description;
        let mounts = OwnMounts::of_this_process();
        if !description.needs_namespaces() && (description.roles.is_empty() || mounts.is_err()) {
            return Ok(());
        }
        let nodes = self.processes.nodes.iter().enumerate();
        let names: Vec<_> =
            nodes.map(|(node, process)| (process.host.address(), self.host_names(node))).collect();
        for name in names.iter().flat_map(|(_, names)| names) {
            let is_valid = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            ensure!(is_valid && !name.is_empty(), "`host-names`: `{name}` is not a host name");
        }
        publish_host_names(mounts?, &names)
    }

    /// Returns what it takes to install the node's image, if it has one.
    pub(super) fn image_node(&self, node: usize) -> Option<ImageNode> {
        let member = &self.members[node];
        let variables = &self.variables[node];
        let image = member.description.image.clone()?;
        let mut images = vec![(Launcher::Start, image.clone()), (Launcher::Exec, image)];
        if has_two_versions(&self.system, member, &self.settings) {
            images.extend(
                member
                    .description
                    .upgrade_to
                    .clone()
                    .map(|other| (Launcher::StartOtherVersion, other)),
            );
        }
        let directory = &self.processes.nodes[node].directory;
        Some(ImageNode {
            description: member.description.clone(),
            variables: variables.clone(),
            host_name: self.host_names(node).swap_remove(0),
            environment: environment(&member.description, directory, variables),
            search_path: search_path(&member.description),
            images,
        })
    }

    /// Returns whether the run has disk faults or power cuts.
    pub(crate) fn has_disk_faults(&self) -> bool {
        self.settings.disk_faults
    }

    /// Returns a warning if a container has written files outside of its volumes.
    pub(crate) fn unprotected_data(&self) -> Option<String> {
        let nodes = self.processes.nodes.iter().zip(&self.members);
        let mut with_images = nodes.filter(|(_, member)| member.description.image.is_some());
        with_images.find_map(|(process, _)| {
            let name = process.host.name();
            Some(format!(
                "{name} wrote {} outside of its volumes, where disk faults and power cuts do not \
                 reach. Add the directory to `container.volumes`",
                files_outside_volumes(name).first()?.display()
            ))
        })
    }
}
