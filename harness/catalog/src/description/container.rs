//! What a description says about container images.

use std::collections::{BTreeMap, BTreeSet};

pub use labrys_testbed::image::THIS_MACHINE;
use schemars::JsonSchema;
use serde::Deserialize;

use super::paths::within_own_directory;
use super::{Description, Variables, all_options};

/// Settings that override or add to those of an image. All values may contain variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct ContainerOptions {
    /// Replaces the image's entrypoint, and discards its command.
    pub entrypoint: Option<Vec<String>>,
    /// In place of `start`, the command that references have resolved to. It may hold secrets, so
    /// only the launcher gets it, and not the nemesis with its journal.
    #[serde(skip)]
    pub command: Option<Vec<String>>,
    /// `USER` or `USER:GROUP`, by name or number.
    pub user: Option<String>,
    /// The working directory.
    pub working_directory: Option<String>,
    /// Further paths whose content is durable data, and so is subject to disk faults.
    pub volumes: Vec<String>,
    /// Volumes that nodes share: for each path in the container, the name of a directory in
    /// `{shared}`. Disk faults do not reach them.
    pub shared: BTreeMap<String, String>,
    /// Read-only files and directories: for each path in the container, a path relative to the
    /// description.
    pub mounts: BTreeMap<String, String>,
    /// Like `mounts`, but of directories that the container may change. The changes last until the
    /// end of the run, and never reach the original.
    pub copies: BTreeMap<String, String>,
}

impl Description {
    /// Returns the images of all nodes, and the one that an upgrade switches to.
    pub fn images(&self) -> BTreeSet<&str> {
        let of_roles =
            self.roles.values().chain(self.jobs.values()).filter_map(|role| role.image.as_ref());
        let other_version = if self.image.is_some() { self.upgrade_to.as_ref() } else { None };
        self.image.iter().chain(of_roles).chain(other_version).map(String::as_str).collect()
    }

    /// Expands the `options` (`NAME=VALUE`) and the defaults of the others in the names of images,
    /// and in `upgrade-to`.
    pub fn choose_images(&mut self, options: &[String]) -> Result<(), String> {
        let mut variables = Variables::default();
        for (name, value) in all_options(self, options)? {
            variables.set(&name, value);
        }
        let roles = self.roles.values_mut().chain(self.jobs.values_mut());
        let images = roles.map(|role| &mut role.image).chain([&mut self.image]);
        for name in images.chain([&mut self.upgrade_to]).flatten() {
            *name = variables.fill(name);
            if let Some(file) = within_own_directory(name) {
                *name = format!("./{file}");
            }
        }
        Ok(())
    }

    /// Returns whether the nodes need the namespaces of a local run, for images or host names.
    pub fn needs_namespaces(&self) -> bool {
        !self.images().is_empty()
            || self.of_each_role().iter().any(|role| !role.host_names.is_empty())
    }

    /// Returns whether the nodes can only run on this machine.
    pub fn is_local(&self) -> bool {
        self.needs_namespaces()
            || !self.jobs.is_empty()
            || self.of_each_role().iter().any(|role| role.mentions("{shared}"))
    }

    /// Returns whether anything that runs in the image refers to the description's directory. Only
    /// then may the image read it.
    pub fn shares_own_files_with_image(&self) -> bool {
        let commands = self.health_commands().chain(&self.prepare).chain(&self.form_cluster);
        let inside =
            commands.filter(|line| line.first().is_some_and(|program| program == "{exec}"));
        let lines = inside.chain([&self.start]).chain(&self.join).chain(&self.container.entrypoint);
        let texts = lines.flatten().chain(self.environment.values()).chain(self.files.values());
        self.variables_behind(&texts.cloned().collect::<Vec<_>>()).contains("system")
    }

    /// Returns the files and directories that containers get, relative to the description.
    pub fn mounted_files(&self) -> BTreeSet<&str> {
        let roles = self.roles.values().chain(self.jobs.values());
        let containers = roles.filter_map(|role| role.container.as_ref()).chain([&self.container]);
        let sources = containers.flat_map(|one| one.mounts.values().chain(one.copies.values()));
        sources.map(String::as_str).collect()
    }
}
