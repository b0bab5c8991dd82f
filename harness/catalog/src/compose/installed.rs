//! Replaces images by installed programs, for a team that has no images: a service with `build` by
//! its command, and a well-known image by a shipped role.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use labrys_host::escape;
use toml::{Table, Value};

use super::dockerfile::Dockerfile;
use super::env_file;
use super::paths::relative;
use super::project::Project;
use super::service::{Service, escape_all};
use super::yaml::{Yaml, items, text};
use crate::description::THIS_MACHINE;

/// The variables of an official image that a shipped role gets. That role is not in a container, so
/// any other, such as `PGDATA` or `ETCD_WAL_DIR`, could make it write to the user's files.
const HARMLESS: [&str; 8] = [
    "POSTGRES_USER",
    "POSTGRES_DB",
    "MARIADB_DATABASE",
    "MYSQL_DATABASE",
    "RABBITMQ_DEFAULT_USER",
    "RABBITMQ_DEFAULT_PASS",
    "RABBITMQ_DEFAULT_VHOST",
    "TZ",
];

/// Where a container has its sources if nothing says so.
const USUAL_PLACE: &str = "/app";

/// Maps the last part of an image's name to the built-in system that replaces it.
const SHIPPED: [(&str, &str); 8] = [
    ("postgres", "postgresql"),
    ("postgresql", "postgresql"),
    ("mariadb", "mariadb"),
    ("mysql", "mariadb"),
    ("redis", "redis"),
    ("valkey", "redis"),
    ("rabbitmq", "rabbitmq"),
    ("etcd", "etcd"),
];

/// Replaces images by installed programs if some service is built from source, or if all are plain
/// databases and queues. Returns whether it did. In any other case, the images themselves are under
/// test.
pub(super) fn replace_images(services: &mut [Service<'_>], notes: &mut Vec<String>) -> bool {
    let has_source = services.iter().any(|service| service.is_from_source);
    let systems: Vec<_> = services.iter().map(shipped_role).collect();
    // Several services of one image may form a cluster, which their commands set up.
    let is_plain = |service: &Service<'_>| service.field("start").is_none();
    let are_dependencies = services.len() > 1
        && services.iter().all(is_plain)
        && systems.iter().all(|system| system.is_some() && is_unique(system, &systems));
    if !has_source && !are_dependencies {
        return false;
    }
    for (service, system) in services.iter_mut().zip(&systems) {
        if let Some(name) = system
            && (is_unique(system, &systems) || is_plain(service))
        {
            notes.push(use_shipped_role(service, name));
        }
    }
    true
}

fn is_unique(system: &Option<&str>, all: &[Option<&str>]) -> bool {
    all.iter().filter(|other| *other == system).count() == 1
}

fn shipped_role(service: &Service<'_>) -> Option<&'static str> {
    let image = service.field("image")?.as_str()?;
    let name = image.split('@').next()?.rsplit('/').next()?.split(':').next()?;
    let (_, system) = SHIPPED.iter().find(|(image, _)| *image == name)?;
    (service.replicas == 1 && !service.is_job).then_some(system)
}

/// Replaces a service's image by a built-in system, and returns a note about the differences.
fn use_shipped_role(service: &mut Service<'_>, system: &str) -> String {
    let image = match service.references.get("image") {
        Some(written) => Value::from(text(written)),
        None => service.fields["image"].clone(),
    };
    let mut note = format!("{}: the installed {system} stands for {image}", service.name);
    if system == "redis" {
        note += ", and syncs each write";
    }
    if service.field("start").is_some() {
        note += ". Its `command` is left out";
    }
    if service.field("container").is_some_and(|container| container.get("mounts").is_some()) {
        note += ". Its mounted files are left out: load a schema in a job";
    }
    let mut variables = keep_harmless(&mut service.fields);
    variables.extend(keep_harmless(&mut service.resolved));
    if !variables.is_empty() {
        note += &format!(". These variables are left out: {}", variables.join(", "));
    }
    let needed = ["environment", "env_file", "hostname", "container_name", "networks"];
    service.references.retain(|field, _| needed.contains(&field.as_str()));
    service.fields.insert("system".to_owned(), system.into());
    note
}

/// Removes the fields that only a container may get. Returns the names of the removed variables.
pub(super) fn keep_harmless(fields: &mut Table) -> Vec<String> {
    fields.retain(|field, _| !["image", "start", "container", "ready", "port"].contains(&field));
    let Some(Value::Table(environment)) = fields.remove("environment") else { return Vec::new() };
    let (kept, removed): (Table, Table) =
        environment.into_iter().partition(|(name, _)| HARMLESS.contains(&name.as_str()));
    if !kept.is_empty() {
        fields.insert("environment".to_owned(), kept.into());
    }
    removed.into_iter().map(|(name, _)| name).collect()
}

/// The context of a service's `build`, with its Dockerfile.
pub(super) struct Sources {
    directory: PathBuf,
    dockerfile: Dockerfile,
}

impl Sources {
    /// Returns the sources of a service that can run without an image: it names none, its context
    /// is a directory, and it has a command.
    pub fn of(written: &Yaml, project: &Project<'_>) -> Result<Option<Sources>, String> {
        if written["build"].is_null() || !written["image"].is_null() {
            return Ok(None);
        }
        let build = project.resolve(&written["build"])?;
        let directory = project.path(build.as_str().or(build["context"].as_str()).unwrap_or("."));
        let file = directory.join(build["dockerfile"].as_str().unwrap_or("Dockerfile"));
        let content = match build["dockerfile_inline"].as_str() {
            Some(content) => content.to_owned(),
            None => match env_file::read(&file) {
                Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
                read => read.map_err(|error| format!("{}: {error}", file.display()))?,
            },
        };
        let dockerfile = Dockerfile::parse(&content, build["target"].as_str());
        let has_command = !dockerfile.entrypoint.is_empty()
            || !dockerfile.command.is_empty()
            || items(&written["entrypoint"]).chain(items(&written["command"])).count() > 0;
        Ok((has_command && directory.is_dir()).then_some(Sources { directory, dockerfile }))
    }

    /// Makes a service run in a container that has the programs of this machine, and a copy of the
    /// sources. The Dockerfile supplies what the service leaves open.
    pub fn apply(self, service: &mut Service<'_>, written: &Yaml, description: &Path) {
        let Dockerfile { entrypoint, command, environment, port, .. } = &self.dockerfile;
        let has = |field: &str| !written[field].is_null();
        let own_directory = service.table("container").get("working-directory");
        let place = self.place(own_directory.and_then(Value::as_str).map(Path::new));
        let working_directory = self.dockerfile.working_directory.as_ref().unwrap_or(&place);
        let as_text = |path: &Path| Value::from(escape(&path.to_string_lossy()));

        service.fields.insert("image".to_owned(), THIS_MACHINE.into());
        if !has("entrypoint") && !has("command") && !command.is_empty() {
            service.fields.insert("start".to_owned(), escape_all(command).into());
        }
        // Another command, such as a worker's, need not listen.
        if let Some(port) = port
            && !has("command")
        {
            service.fields.entry("port").or_insert(i64::from(*port).into());
        }
        for (name, value) in environment {
            service.table("environment").entry(name).or_insert(escape(value).into());
        }
        let container = service.table("container");
        if !has("entrypoint") && !entrypoint.is_empty() {
            container.insert("entrypoint".to_owned(), escape_all(entrypoint).into());
        }
        container.entry("working-directory").or_insert(as_text(working_directory));
        // Such a volume starts with what the image has there, as for `node_modules`. So does the
        // copy, whereas a volume would be empty.
        if let Some(Value::Array(volumes)) = container.get_mut("volumes") {
            volumes.retain(|volume| {
                let inside = Path::new(volume.as_str().unwrap_or_default()).strip_prefix(&place);
                let entries =
                    inside.ok().and_then(|path| self.directory.join(path).read_dir().ok());
                entries.is_none_or(|mut entries| entries.next().is_none())
            });
        }
        if let Value::Table(copies) = container.entry("copies").or_insert(Table::new().into()) {
            let sources = as_text(&relative(&self.directory, description));
            copies.entry(escape(&place.to_string_lossy())).or_insert(sources);
        }
    }

    /// Returns where the container has the sources.
    fn place(&self, own_directory: Option<&Path>) -> PathBuf {
        let Dockerfile { copy_of_context, working_directory, .. } = &self.dockerfile;
        match (copy_of_context, working_directory) {
            // An earlier stage may have built the program elsewhere.
            (Some(copy), Some(work)) if !copy.starts_with(work) && !work.starts_with(copy) => {
                work.as_path()
            }
            (Some(place), _) | (None, Some(place)) => place.as_path(),
            (None, None) => own_directory
                .filter(|path| path.parent().is_some())
                .unwrap_or(Path::new(USUAL_PLACE)),
        }
        .to_owned()
    }
}
