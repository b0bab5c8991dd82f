//! What a system needs from each remote machine, and what from this one.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use labrys_config::TestConfig;
use labrys_testbed::Needs;
use regex::Regex;

use super::upload::MODULES;
use super::{System, find, find_chosen, find_program, is_our_own};
use crate::description::{ClientKind, Member, is_among_files};
use crate::load::drivers;

impl System {
    /// Returns the local path of the nodes' program if it is uploaded, and otherwise its name.
    ///
    /// # Errors
    /// This machine lacks a program that it uploads, or that the clients run.
    pub fn program_for_machines(&self) -> Result<PathBuf> {
        let description = &self.description;
        let names =
            description.programs().into_iter().chain(description.needs.iter().map(String::as_str));
        let is_local = |name: &&str| {
            is_among_files(name) || drivers::is_marker(name) || self.is_run_by_clients(name)
        };
        for name in names.filter(is_local) {
            find(self, name, None)?;
        }
        let name = description.program();
        if is_our_own(name) || is_among_files(name) { find_program(self) } else { Ok(name.into()) }
    }

    /// Returns the local files that a run probably tests: the programs, the files that the
    /// description or the options name, and the source files in the same language and directory,
    /// which those may import.
    pub fn files_under_test(&self, config: &TestConfig) -> BTreeSet<PathBuf> {
        let words = self
            .text
            .split(|c: char| c.is_whitespace() || "'\"=:".contains(c))
            .filter(|word| !word.starts_with('/'));
        let mut files: BTreeSet<_> =
            words.map(|word| self.directory.join(word.trim_start_matches("{system}/"))).collect();
        files.extend(
            [&config.workload, &config.model]
                .into_iter()
                .chain(config.command.first())
                .chain(config.own_faults.0.values().map(|fault| &fault.file))
                .map(PathBuf::from),
        );
        files.retain(|file| file.is_file());
        for file in files.clone() {
            if let Some(extension) = file
                .extension()
                .filter(|extension| MODULES.iter().any(|module| extension == module))
            {
                let beside = file
                    .with_file_name(".")
                    .read_dir()
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|entry| entry.path());
                files.extend(beside.filter(|other| other.extension() == Some(extension)));
            }
        }
        files.extend(
            self.description.programs().into_iter().flat_map(|name| find_chosen(self, name)),
        );
        files.retain(|file| file.is_file() && std::fs::File::open(file).is_ok());
        files
    }

    fn is_run_by_clients(&self, name: &str) -> bool {
        let ClientKind::Program(words) = &self.description.client else { return false };
        words.iter().flat_map(|word| word.split_whitespace()).any(|word| word == name)
    }

    /// Returns the name under which machines look for the program of a role. For a chosen version,
    /// that is its path here.
    pub fn installed_name(&self, name: &str) -> String {
        match &self.program {
            Some(version) if name == self.description.program() => {
                version.to_string_lossy().into_owned()
            }
            Some(_) | None => name.to_owned(),
        }
    }

    /// Returns what each of `nodes` machines needs to start its node.
    pub fn needs(&self, nodes: usize) -> Vec<Needs> {
        self.description.members(nodes).iter().map(|member| self.needs_of(member)).collect()
    }

    /// Returns the port on which each of `nodes` serves clients by default, if it does.
    pub fn client_ports(&self, nodes: usize) -> Vec<Option<u16>> {
        self.description.members(nodes).iter().map(client_port).collect()
    }

    fn needs_of(&self, member: &Member) -> Needs {
        let role = &member.description;
        // A program in `needs` that no command names is used by some script, which may run here or
        // on the nodes. Require it on the nodes only if this machine lacks it.
        let roles = self.description.of_each_role();
        let is_unnamed = |name: &str| {
            !self.is_run_by_clients(name) && !roles.iter().any(|role| role.mentions(name))
        };
        let others = self.description.needs.iter().filter(|name| {
            if role.mentions(name) {
                return true;
            }
            is_unnamed(name) && find(self, name, None).is_err()
        });
        let mut programs: BTreeSet<_> =
            others.cloned().chain([self.installed_name(role.program())]).collect();
        programs.retain(|name| !name.is_empty() && !is_our_own(name) && !is_among_files(name));

        let lists = self.description.lists.iter().filter(|(name, list)| {
            // Without roles, a list of the nodes is how they find each other.
            self.description.roles.is_empty()
                && list.role.is_none()
                && role.mentions(&format!("{{{name}}}"))
        });
        let peer_ports = ports_in(lists.map(|(_, list)| &list.each), role.port);
        let texts = role
            .start
            .iter()
            .chain(role.words.values().flatten())
            .chain(role.files.values())
            .chain(role.environment.values());
        let mut ports = &ports_in(texts, role.port) | &peer_ports;
        if role.port != 0 {
            ports.insert(role.port);
        }
        Needs {
            programs,
            program_directories: role.program_directories.clone(),
            install: role.install.clone(),
            ports,
            client_port: client_port(member),
            peer_ports,
            ..Needs::default()
        }
    }
}

fn client_port(member: &Member) -> Option<u16> {
    (member.serves_clients && member.description.port != 0).then_some(member.description.port)
}

/// Returns the ports that follow a node's own address in `texts`. `port` is the value of `{port}`.
fn ports_in<'t>(texts: impl Iterator<Item = &'t String>, port: u16) -> BTreeSet<u16> {
    let pattern =
        Regex::new(r"(?:\{address\}|0\.0\.0\.0):(\{port\}|[0-9]+\{?)").expect("it is valid");
    let found = texts.flat_map(|text| pattern.captures_iter(text));
    let numbers = found
        .filter_map(|found| if &found[1] == "{port}" { Some(port) } else { found[1].parse().ok() });
    numbers.filter(|port| *port != 0).collect()
}
