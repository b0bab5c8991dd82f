//! Translates a [Compose file](https://compose-spec.io) into a system description, for
//! `labrys system new --from`.
//!
//! Each service becomes a role (module `service`). Numbered services, such as `db1` and `db2`,
//! become the members of one role (module `merge`), so that faults treat them as a replication
//! group. Compose settings that a description cannot express are reported in notes.
//!
//! Settings that refer to variables or env files stay as they are written, and each run resolves
//! them (module `references`).

mod dockerfile;
mod env_file;
mod installed;
mod interpolate;
mod merge;
mod paths;
mod project;
mod references;
mod service;
mod stand_in;
#[cfg(test)]
mod tests;
mod words;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use labrys_faults::types::is_reserved;
use labrys_sort::SharedSort as _;
use toml::{Table, Value};

use crate::description::Description;
use interpolate::{Interpolator, Lookup, Occasion};
use project::ComposeFile;
pub(crate) use references::resolve;
pub use references::{References, Resolved};
use service::Service;
pub(crate) use stand_in::passwords_of;

/// Ports that identify a protocol with a built-in client.
const PROTOCOL_PORTS: [(i64, &str); 2] = [(6379, "redis"), (2379, "etcd")];

/// The order of a role's fields in the description. Tables follow them.
const FIELDS: [&str; 11] = [
    "system",
    "image",
    "count",
    "order",
    "restart",
    "clients",
    "port",
    "host-names",
    "start",
    "arguments",
    "ready",
];

const CLIENT_TEMPLATE: &str = concat!(
    "# Edit these requests for your API. Or replace the table by another built-in client, ",
    "or by a program in any language (docs/clients.md):",
    r#"
#   client = "etcd"                             # or "redis"
#   client = { redis = { password = "…" } }
#   client = ["python3", "client.py", "{address}:{port}"]
[client.http]
read = "GET /{key}"
write = "PUT /{key} {value}"
"#
);

const POWER_CUTS: &str = "\
# Acknowledged writes must survive a power cut. Remove this line if your system does not \
promise that.
faults = [\"power-cut\"]
";

const NO_POWER_CUTS: &str = "\
# No service keeps its writes: Redis has no `appendonly`. If you change that, add this line:
# faults = [\"power-cut\"]
";

const AVAILABILITY: &str = "\
# Add this line if your system promises to serve while a minority of its nodes is broken.
# stays-available = true
";

const TESTS_TEMPLATE: &str = "
# Your driver gets these variables (docs/services.md).
[environment]
";

/// The result of [`translate`].
#[derive(Debug)]
pub struct Translation {
    /// The content of `system.toml`.
    pub description: String,
    /// One line about each role.
    pub roles: Vec<String>,
    /// Notes for the user on settings that were left out or guessed.
    pub notes: Vec<String>,
    /// Whether it describes a service that its own tests drive, and so has no client.
    pub is_service: bool,
}

/// A role, and the services from which it was translated.
struct Role<'a> {
    name: String,
    services: Vec<Service<'a>>,
    fields: Table,
}

/// Translates `file` into a description that the caller will save in `directory`. Variables such as
/// `${NAME}` are looked up in `environment` first, and then in the `.env` file beside `file`. Their
/// values guide the translation, but the description gets the references.
///
/// # Errors
/// The file cannot be read, is not YAML, has no service that can run as a node, or has a
/// setting that a stand-in would lose.
pub fn translate(
    file: &Path,
    directory: &Path,
    environment: Lookup<'_>,
) -> Result<Translation, String> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(|error| error.to_string());
    let file = absolute(file)?;
    let directory = absolute(directory)?;
    let interpolator = Interpolator::new(Occasion::Import);
    let compose = project::read(&file, environment, &interpolator)?;
    let mut notes = notes_on_project(&compose, &file);
    let mut services = services_of(&compose, &directory, &mut notes)?;
    notes.splice(..0, interpolator.notes());
    let is_service = installed::replace_images(&mut services, &directory, &mut notes)?;
    let mut roles = roles_of(services, &mut notes);
    set_order(&mut roles);
    let protocol = choose_clients(&mut roles, &mut notes);
    let client = client_of(protocol, &roles, is_service);
    let mut description = render(&compose.written_name, &client, &roles, &directory);
    let resolve = |description: &mut Description| {
        let interpolator = Interpolator::new(Occasion::Import);
        references::resolve_with(description, &directory, environment, &interpolator)
    };
    let path = Path::new(crate::embedded::DESCRIPTION);
    if let Err(error) = Description::parse_with(&description, path, resolve) {
        notes.push(error.to_string());
    }
    for note in &notes {
        let _ = writeln!(description, "# Note: {}", note.replace(char::is_control, " "));
    }
    Ok(Translation {
        description,
        roles: roles.iter().map(Role::summary).collect(),
        notes,
        is_service,
    })
}

fn notes_on_project(compose: &ComposeFile<'_>, file: &Path) -> Vec<String> {
    let mut notes = Vec::new();
    for extension in ["override.yaml", "override.yml"] {
        let other = file.with_extension(extension);
        if other.exists() {
            notes.push(format!(
                "{} is not read. To add it, translate a file that has both in the `path` of an \
                 `include`",
                other.file_name().unwrap_or_default().display()
            ));
        }
    }
    if compose.networks > 1 {
        notes.push("`networks`: all nodes share one network".to_owned());
    }
    notes
}

/// Translates the services. One whose exit another service waits for is a job.
fn services_of<'a>(
    compose: &ComposeFile<'a>,
    directory: &Path,
    notes: &mut Vec<String>,
) -> Result<Vec<Service<'a>>, String> {
    if compose.services.is_empty() {
        return Err("it has no `services`".to_owned());
    }
    let mut services = Vec::new();
    for (name, definition) in &compose.services {
        let service = Service::new(name, definition, directory, notes);
        services.extend(service.map_err(|problem| format!("`services.{name}`: {problem}"))?);
    }
    let awaited: BTreeSet<String> =
        services.iter().flat_map(|service| service.awaited_jobs.clone()).collect();
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    let mut shared = BTreeMap::new();
    for service in &services {
        for volume in &service.volumes {
            let count = users.entry(&volume.source).or_default();
            *count += service.replicas;
            if *count > 1 {
                shared.insert(volume.source.clone(), volume.label.clone());
            }
        }
    }
    for service in &mut services {
        service.is_job |= awaited.contains(&service.name);
        service.share_volumes(&shared);
    }
    notes.extend(shared.values().map(|label| {
        format!("the volume `{label}` is shared, so disk faults and power cuts do not reach it")
    }));
    if services.iter().all(|service| service.is_job) {
        return Err(format!("none of its services can run as a node. {}", notes.join("; ")));
    }
    Ok(services)
}

fn roles_of<'a>(services: Vec<Service<'a>>, notes: &mut Vec<String>) -> Vec<Role<'a>> {
    let mut by_stem: BTreeMap<String, Vec<Service>> = BTreeMap::new();
    for service in services {
        let stem = service.name.trim_end_matches(|c: char| c.is_ascii_digit());
        // The trailing space keeps an unnumbered `db` out of the group of `db1` and `db2`.
        let key = if stem == service.name || service.is_job || service.fields.contains_key("system")
        {
            format!("{} ", service.name)
        } else {
            stem.to_owned()
        };
        by_stem.entry(key).or_default().push(service);
    }
    let mut roles: Vec<Role> = Vec::new();
    let mut add = |wanted: &str, services, fields| {
        let mut name = role_name(wanted);
        while roles.iter().any(|role| role.name == name) {
            name.push_str("-b");
        }
        roles.push(Role { name, services, fields });
    };
    for (stem, mut services) in by_stem {
        services.shared_sort_by_key(|service| (service.name.len(), service.name.clone()));
        match merge::merge(&services) {
            Ok(fields) if services.len() == 1 => add(&services[0].name.clone(), services, fields),
            Ok(fields) => add(&stem, services, fields),
            Err(field) => {
                let names: Vec<&str> =
                    services.iter().map(|service| service.name.as_str()).collect();
                notes.push(format!(
                    "{}: separate roles, because `{field}` differs. If they replicate one \
                     another, make them one role, so that faults know their majority",
                    names.join(", ")
                ));
                services
                    .into_iter()
                    .for_each(|one| add(&one.name.clone(), vec![one.clone()], one.fields));
            }
        }
    }
    roles
}

/// Turns a service name into a valid role name, changing as little as possible.
fn role_name(service: &str) -> String {
    let name = service.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = name.trim_matches('-');
    let name = if name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        name.to_owned()
    } else {
        format!("service{name}")
    };
    if is_reserved(&name) { name + "-node" } else { name }
}

/// Sets each role's `order` so that it starts after the roles that it depends on, and sorts the
/// roles by it. Roles in a dependency cycle get an arbitrary order.
fn set_order(roles: &mut [Role]) {
    let mut orders = vec![0; roles.len()];
    for _ in 0..roles.len() {
        for (index, role) in roles.iter().enumerate() {
            let earlier =
                (0..roles.len()).filter(|other| *other != index && role.depends_on(&roles[*other]));
            orders[index] = earlier.map(|other| orders[other] + 1).max().unwrap_or(0);
        }
    }
    for (role, order) in roles.iter_mut().zip(orders).filter(|(_, order)| *order > 0) {
        role.fields.insert("order".to_owned(), Value::Integer(order));
    }
    roles.shared_sort_by_key(|role| (role.number("order"), role.name.clone()));
}

/// Marks the role that clients connect to. Prefers roles that publish a port and, among those, the
/// one that starts last. Returns the name of the built-in protocol that the role's port implies, if
/// any.
fn choose_clients(roles: &mut [Role], notes: &mut Vec<String>) -> Option<&'static str> {
    let is_published = |role: &Role| role.services.iter().any(|service| service.is_published);
    let is_certain =
        roles.len() == 1 || roles.iter().filter(|role| is_published(role)).count() == 1;
    let protocol = |role: &Role| role.services.iter().find_map(|service| service.protocol);
    let rank = |role: &&mut Role| {
        (is_published(role), role.number("order"), protocol(role), role.number("count"))
    };
    let role = roles.iter_mut().filter(|role| !role.services[0].is_job).max_by_key(rank)?;
    role.fields.insert("clients".to_owned(), true.into());
    if !is_certain {
        notes.push(format!(
            "clients connect to `{}`. If that is wrong, move `clients = true` to another role",
            role.name
        ));
    }
    protocol(role)
}

fn client_of(protocol: Option<&str>, roles: &[Role], is_service: bool) -> String {
    let front = roles.iter().find(|role| role.fields.contains_key("clients"));
    let server = front.filter(|role| role.number("port").is_some());
    match (protocol, server) {
        (_, Some(Role { name, .. })) if is_service => {
            format!("{TESTS_TEMPLATE}# API_URL = \"http://{{{name}}}\"\n")
        }
        _ if is_service => TESTS_TEMPLATE.to_owned(),
        (Some(name), _) => format!("{AVAILABILITY}client = \"{name}\"\n"),
        (None, Some(_)) => format!("{AVAILABILITY}\n{CLIENT_TEMPLATE}"),
        (None, None) => "# A `client` needs a role with a `port`. Without one, give a command as \
                         the workload (docs/services.md).\n"
            .to_owned(),
    }
}

/// Returns whether the only storage is a cache, so that a power cut would find no data.
fn has_only_caches(roles: &[Role]) -> bool {
    let services = roles.iter().flat_map(|role| &role.services).filter(|service| !service.is_job);
    let (caches, others): (Vec<_>, Vec<_>) = services.partition(|one| stand_in::is_cache(one));
    // An image may declare volumes of its own.
    let is_stateless = |service: &Service<'_>| {
        let containers = [&service.fields, &service.resolved].map(|half| half.get("container"));
        let mut volumes = containers.into_iter().filter_map(|one| one?.get("volumes")?.as_array());
        service.is_from_source && volumes.all(Vec::is_empty)
    };
    !caches.is_empty() && others.into_iter().all(is_stateless)
}

fn render(name: &str, client: &str, roles: &[Role], directory: &Path) -> String {
    let faults = if has_only_caches(roles) { NO_POWER_CUTS } else { POWER_CUTS };
    let mut text = format!(
        "# Translated from a Compose file; see docs/images.md.\nsummary = {}\n{faults}{client}",
        Value::from(name)
    );
    for Role { name, fields, services } in roles {
        let name = format!("{}.{name}", if services[0].is_job { "jobs" } else { "roles" });
        let _ = writeln!(text, "\n[{name}]");
        for (field, value) in FIELDS.iter().filter_map(|field| Some((field, fields.get(*field)?))) {
            let _ = writeln!(text, "{field} = {value}");
        }
        if fields.contains_key("count") {
            text.push_str(
                "# If these nodes elect a leader, add a command that succeeds only there: leads = \
                 [\"{exec}\", …]\n",
            );
        }
        for (table, entries) in
            fields.iter().filter_map(|(field, value)| Some((field, value.as_table()?)))
        {
            render_table(&mut text, &format!("{name}.{table}"), entries);
        }
        if let Some(references) = References::of(services, directory) {
            let mut table = Table::try_from(references).expect("references have no null");
            let services = table.remove("services");
            text.push_str("\n# Each run resolves these settings, as `docker compose config` does.");
            render_table(&mut text, &format!("{name}.compose"), &table);
            for (service, settings) in services.iter().filter_map(Value::as_table).flatten() {
                let name = format!("{name}.compose.services.{}", quoted(service));
                render_table(&mut text, &name, settings.as_table().expect("it is a mapping"));
            }
        }
    }
    text + "\n"
}

fn render_table(text: &mut String, name: &str, entries: &Table) {
    let _ = writeln!(text, "\n[{name}]");
    for (key, value) in entries {
        let _ = writeln!(text, "{} = {value}", quoted(key));
    }
}

/// Returns a key of TOML, with quotes if it needs them.
fn quoted(key: &str) -> String {
    let is_bare =
        !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_bare { key.to_owned() } else { serde_json::Value::from(key).to_string() }
}

impl Role<'_> {
    fn number(&self, field: &str) -> Option<i64> {
        self.fields.get(field).or(self.services[0].resolved.get(field))?.as_integer()
    }

    fn depends_on(&self, other: &Role) -> bool {
        let mut needed = self.services.iter().flat_map(|service| &service.dependencies);
        needed.any(|name| other.services.iter().any(|service| service.name == *name))
    }

    fn summary(&self) -> String {
        let services: Vec<&str> =
            self.services.iter().map(|service| service.name.as_str()).collect();
        if self.services[0].is_job {
            return format!("job {}: runs once", self.name);
        }
        let nodes =
            self.number("count").map_or("1 node".to_owned(), |count| format!("{count} nodes"));
        let clients = match self.number("port") {
            Some(port) if self.fields.contains_key("clients") => {
                format!("; clients connect to port {port}")
            }
            _ => String::new(),
        };
        format!("role {}: {nodes}, from {}{clients}", self.name, services.join(", "))
    }
}
