//! Replaces images by installed programs, for a team that has no images: a service with `build` by
//! its command, and a well-known image by a [stand-in](stand_in).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use labrys_host::escape;
use toml::{Table, Value};

use super::dockerfile::Dockerfile;
use super::paths::relative;
use super::project::Project;
use super::service::{Service, escape_all};
use super::yaml::{Yaml, items};
use super::{env_file, stand_in};
use crate::description::THIS_MACHINE;

/// Where a container has its sources if nothing says so.
const USUAL_PLACE: &str = "/app";

/// Replaces images by installed programs if some service is built from source, or if all are plain
/// databases and queues. Returns whether it did. In any other case, the images themselves are under
/// test. `directory` is that of the description.
///
/// # Errors
/// A built service needs a database whose settings the installed program cannot have.
pub(super) fn replace_images(
    services: &mut [Service<'_>],
    directory: &Path,
    notes: &mut Vec<String>,
) -> Result<bool, String> {
    let has_source = services.iter().any(|service| service.is_from_source);
    let systems: Vec<_> = services.iter().map(stand_in::system_for).collect();
    // Several services of one image may form a cluster, which their commands set up.
    let is_plain = |service: &Service<'_>| service.field("start").is_none();
    let are_dependencies = services.len() > 1
        && services.iter().all(is_plain)
        && systems.iter().all(|system| system.is_some() && is_unique(system, &systems));
    if !has_source && !are_dependencies {
        return Ok(false);
    }
    let mut replacements = Vec::new();
    for (index, (service, system)) in services.iter().zip(&systems).enumerate() {
        let Some(name) = system else { continue };
        let is_alone = is_unique(system, &systems);
        if !is_alone && !is_plain(service) {
            continue;
        }
        match stand_in::replace(service, name, directory) {
            Ok(replacement) => replacements.push((index, replacement)),
            // Every service has an image, so nothing needs a stand-in.
            Err(_) if !has_source => return Ok(false),
            // Its settings may make it a member of a cluster, so it keeps its image too.
            Err(_) if !is_alone => {}
            Err(setting) => {
                return Err(format!(
                    "`services.{}`: the installed {name} would stand for its image, but cannot \
                     apply {setting}. Translate a copy of the file without that. Or test the \
                     images: give each built service an `image`",
                    service.name
                ));
            }
        }
    }
    for (index, (service, note)) in replacements {
        services[index] = service;
        notes.push(note);
    }
    Ok(true)
}

fn is_unique(system: &Option<&str>, all: &[Option<&str>]) -> bool {
    all.iter().filter(|other| *other == system).count() == 1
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
