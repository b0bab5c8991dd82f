//! Replaces images by installed programs, for a team that has no images: a service with `build` by
//! its command, and a well-known image by a shipped role.

use serde_yaml_ng::Value as Yaml;
use toml::{Table, Value};

use super::dockerfile::Dockerfile;
use super::service::{Context, Service, relative};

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
pub(super) fn replace_images(
    services: &mut [Service],
    definitions: &Yaml,
    context: &Context<'_>,
    notes: &mut Vec<String>,
) -> bool {
    let mut has_source = false;
    for service in services.iter_mut() {
        let name = service.name.clone();
        let definition = &definitions[&name];
        if definition["build"].is_null() {
            continue;
        }
        if definition["image"].is_null()
            && let Some(program) = run_from_source(service, &definition["build"], context)
        {
            has_source = true;
            notes.push(format!(
                "{name}: runs the `{program}` of this machine, so install or build that. For its \
                 image, give the service an `image`"
            ));
        } else {
            let image = service.fields["image"].as_str().unwrap_or_default();
            notes.push(format!(
                "{name}: Labrys does not build images. Run `docker compose build`, which creates \
                 `{image}`"
            ));
        }
    }
    let systems: Vec<_> = services.iter().map(shipped_role).collect();
    // Several services of one image may form a cluster, which their commands set up.
    let is_plain = |service: &Service| !service.fields.contains_key("start");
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

fn shipped_role(service: &Service) -> Option<&'static str> {
    let name =
        service.fields.get("image")?.as_str()?.rsplit('/').next()?.split([':', '@']).next()?;
    let (_, system) = SHIPPED.iter().find(|(image, _)| *image == name)?;
    (service.replicas == 1 && !service.is_job).then_some(system)
}

/// Replaces a service's image by a built-in system, and returns a note about the differences.
fn use_shipped_role(service: &mut Service, system: &str) -> String {
    let [image, start, container, ..] =
        ["image", "start", "container", "ready", "port"].map(|field| service.fields.remove(field));
    service.fields.insert("system".to_owned(), system.into());
    let mut note = format!(
        "{}: the installed {system} stands for {}",
        service.name,
        image.expect("it has named the role")
    );
    if system == "redis" {
        note += ", and syncs each write";
    }
    if start.is_some() {
        note += ". Its `command` is left out";
    }
    if container.is_some_and(|container| container.get("mounts").is_some()) {
        note += ". Its mounted files are left out: load a schema in a job";
    }
    note
}

/// Makes a service run its command in the directory of its sources. Returns the program, or `None`
/// if there is no command.
fn run_from_source(service: &mut Service, build: &Yaml, context: &Context<'_>) -> Option<String> {
    let sources = context.project.join(build.as_str().or(build["context"].as_str()).unwrap_or("."));
    let text =
        std::fs::read_to_string(sources.join(build["dockerfile"].as_str().unwrap_or("Dockerfile")))
            .unwrap_or_default();
    let dockerfile = Dockerfile::parse(&text, build["target"].as_str());
    let fields = &mut service.fields;
    let words = |value: Option<&Value>| value?.clone().try_into::<Vec<String>>().ok();
    let own_command = words(fields.get("start"));
    let entrypoint = fields.get("container").and_then(|container| container.get("entrypoint"));
    let command = match words(entrypoint) {
        Some(entrypoint) => [entrypoint, own_command.clone().unwrap_or_default()].concat(),
        None => [dockerfile.entrypoint, own_command.clone().unwrap_or(dockerfile.command)].concat(),
    };
    let program = command.first()?.clone();

    let directory = format!("{{system}}/{}", relative(&sources, context.description).display());
    let moved = |word: &str| match dockerfile
        .working_directory
        .as_ref()
        .filter(|prefix| !prefix.is_empty())
        .and_then(|prefix| word.strip_prefix(prefix))
    {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => format!("{directory}{rest}"),
        Some(_) | None => word.to_owned(),
    };
    // As in a container, the node can create files beside the sources, and they are its own.
    let enter = [
        "sh",
        "-ec",
        concat!(
            r#"mkdir -p "$0"; cd "$0"; "#,
            r#"find "$1"/ -mindepth 1 -maxdepth 1 -print0 | xargs -0 ln -sft .; "#,
            r#"shift; exec "$@""#,
        ),
        "{directory}/work",
        &directory,
    ];
    let start = enter.map(String::from).into_iter().chain(command.iter().map(|word| moved(word)));
    fields.insert("start".to_owned(), start.collect::<Vec<_>>().into());
    let mut environment: Table = dockerfile
        .environment
        .iter()
        .map(|(name, value)| (name.clone(), moved(value).into()))
        .collect();
    environment
        .extend(fields.get("environment").and_then(Value::as_table).cloned().unwrap_or_default());
    if !environment.is_empty() {
        fields.insert("environment".to_owned(), environment.into());
    }
    // Another command, such as a worker's, need not listen.
    if let (Some(port), None) = (dockerfile.port, own_command) {
        fields.entry("port").or_insert(i64::from(port).into());
    }
    // The health check needs the tools of the image.
    fields.retain(|field, _| !["image", "container", "ready"].contains(&field));
    Some(program)
}
