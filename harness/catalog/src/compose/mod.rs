//! Translates a [Compose file](https://compose-spec.io) into a system description, for
//! `labrys system new --from`.
//!
//! Each service becomes a role (module `service`). Numbered services, such as `db1` and `db2`,
//! become the members of one role (module `merge`), so that faults treat them as a replication
//! group. Compose settings that a description cannot express are reported in notes.

mod dockerfile;
mod installed;
mod interpolate;
mod merge;
mod service;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use labrys_faults::types::is_reserved;
use labrys_sort::SharedSort as _;
use serde_yaml_ng::Value as Yaml;
use toml::{Table, Value};

use crate::description::Description;
use interpolate::{Lookup, interpolate_all, parse_env_file};
use service::{Context, Service};

/// Ports that identify a protocol with a built-in client.
const PROTOCOL_PORTS: [(i64, &str); 2] = [(6379, "redis"), (2379, "etcd")];

/// The order of a role's fields in the description. Tables follow them.
const FIELDS: [&str; 10] = [
    "system",
    "image",
    "count",
    "order",
    "restart",
    "clients",
    "port",
    "host-names",
    "start",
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
struct Role {
    name: String,
    services: Vec<Service>,
    fields: Table,
}

/// Translates `file` into a description that the caller will save in `directory`. Variables such as
/// `${NAME}` are looked up in `environment` first, and then in the `.env` file beside `file`.
///
/// # Errors
/// The file cannot be read, is not YAML, or has no service that can run as a node.
pub fn translate(
    file: &Path,
    directory: &Path,
    environment: Lookup<'_>,
) -> Result<Translation, String> {
    let absolute = |path: &Path| std::path::absolute(path).map_err(|error| error.to_string());
    let file = absolute(file)?;
    let directory = absolute(directory)?;
    let project = file.parent().unwrap_or(&file);
    let defaults =
        parse_env_file(&std::fs::read_to_string(project.join(".env")).unwrap_or_default());
    let lookup = |name: &str| environment(name).or_else(|| defaults.get(name).cloned());
    let mut notes = Vec::new();
    let compose = read(&file, &lookup, &mut notes)?;
    let name = compose["name"]
        .as_str()
        .or(project.file_name().and_then(|name| name.to_str()))
        .unwrap_or("system");
    let context = Context { project, name, description: &directory, lookup: &lookup };
    let mut services = services_of(&compose, &context, &mut notes)?;
    let is_service =
        installed::replace_images(&mut services, &compose["services"], &context, &mut notes);
    let mut roles = roles_of(services, &mut notes);
    set_order(&mut roles);
    let protocol = choose_clients(&mut roles, &mut notes);
    let mut description = render(name, &client_of(protocol, &roles, is_service), &roles);
    if let Err(error) = Description::parse(&description, Path::new(crate::embedded::DESCRIPTION)) {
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

fn read(file: &Path, lookup: Lookup<'_>, notes: &mut Vec<String>) -> Result<Yaml, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    let mut compose: Yaml = serde_yaml_ng::from_str(&text).map_err(|error| error.to_string())?;
    // A YAML merge key (`<<`) can refer to a mapping that has a merge key itself. `apply_merge`
    // resolves one level per call, so repeat it.
    loop {
        let before = compose.clone();
        compose.apply_merge().map_err(|error| error.to_string())?;
        if compose == before {
            break;
        }
    }
    let mut unset = BTreeSet::new();
    interpolate_all(&mut compose, lookup, &mut unset);
    notes.extend(
        unset.iter().map(|name| format!("the variable `{name}` is not set, and became empty")),
    );
    if !compose["include"].is_null() {
        notes.push(
            "`include` is ignored. Translate the output of `docker compose config` instead"
                .to_owned(),
        );
    }
    if compose["networks"].as_mapping().is_some_and(|networks| networks.len() > 1) {
        notes.push("`networks`: all nodes share one network".to_owned());
    }
    Ok(compose)
}

/// Translates the services. One whose exit another service waits for is a job.
fn services_of(
    compose: &Yaml,
    context: &Context<'_>,
    notes: &mut Vec<String>,
) -> Result<Vec<Service>, String> {
    let entries = compose["services"].as_mapping().ok_or("it has no `services`")?;
    let mut services = Vec::new();
    for (name, definition) in entries {
        services.extend(Service::new(&service::text(name), definition, context, notes));
    }
    let awaited: BTreeSet<String> =
        services.iter().flat_map(|service| service.awaited_jobs.clone()).collect();
    let mut users: BTreeMap<String, usize> = BTreeMap::new();
    for service in &services {
        for (source, _) in &service.volume_sources {
            *users.entry(source.clone()).or_default() += service.replicas;
        }
    }
    for service in &mut services {
        service.is_job |= awaited.contains(&service.name);
        service.share_volumes(|source| users[source] > 1);
    }
    let shared = users.iter().filter(|(_, count)| **count > 1);
    notes.extend(shared.map(|(source, _)| {
        format!("the volume `{source}` is shared, so disk faults and power cuts do not reach it")
    }));
    if services.iter().all(|service| service.is_job) {
        return Err(format!("none of its services can run as a node. {}", notes.join("; ")));
    }
    Ok(services)
}

fn roles_of(services: Vec<Service>, notes: &mut Vec<String>) -> Vec<Role> {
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
    let address = front.and_then(|role| Some((&role.name, role.number("port")?)));
    match (protocol, address) {
        (_, Some((host, port))) if is_service => {
            format!("{TESTS_TEMPLATE}# API_URL = \"http://{host}:{port}\"\n")
        }
        _ if is_service => TESTS_TEMPLATE.to_owned(),
        (Some(name), _) => format!("client = \"{name}\"\n"),
        (None, Some(_)) => format!("\n{CLIENT_TEMPLATE}"),
        (None, None) => "# A `client` needs a role with a `port`. Without one, give a command as \
                         the workload (docs/services.md).\n"
            .to_owned(),
    }
}

fn render(name: &str, client: &str, roles: &[Role]) -> String {
    let mut text = format!(
        "# Translated from a Compose file; see docs/images.md.\nsummary = {}\n\
         # Acknowledged writes must survive a power cut. Remove this line if your system does not \
         promise that.\n\
         faults = [\"power-cut\"]\n{client}",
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
            let _ = writeln!(text, "\n[{name}.{table}]");
            for (key, value) in entries {
                let is_bare = !key.is_empty()
                    && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
                let key = if is_bare {
                    key.clone()
                } else {
                    serde_json::Value::from(key.as_str()).to_string()
                };
                let _ = writeln!(text, "{key} = {value}");
            }
        }
    }
    text + "\n"
}

impl Role {
    fn number(&self, field: &str) -> Option<i64> {
        self.fields.get(field)?.as_integer()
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
