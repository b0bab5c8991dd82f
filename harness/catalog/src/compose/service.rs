//! [`Service`]: one service of a Compose file, as the fields of a role.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde_yaml_ng::Value as Yaml;
use toml::{Table, Value};

use super::PROTOCOL_PORTS;
use super::interpolate::{Lookup, parse_env_file};

/// Fields that are translated, or that make no difference to a test. Any other field is reported as
/// ignored.
const HANDLED: &str = "image build entrypoint command environment env_file user working_dir ports \
    expose volumes depends_on healthcheck deploy scale hostname container_name networks labels \
    logging tty stdin_open init pull_policy restart";

/// The inputs of a translation other than the content of the Compose file.
pub(super) struct Context<'a> {
    /// The directory of the Compose file.
    pub project: &'a Path,
    /// The name of the project.
    pub name: &'a str,
    /// The directory of the description.
    pub description: &'a Path,
    pub lookup: Lookup<'a>,
}

#[derive(Clone, Default)]
pub(super) struct Service {
    pub name: String,
    pub fields: Table,
    pub replicas: usize,
    /// Whether the service publishes a TCP port on the host.
    pub is_published: bool,
    /// The built-in client that one of its ports suggests.
    pub protocol: Option<&'static str>,
    /// Whether it seems to run once and exit: it waits for other services, has no port or health
    /// check, and sets `restart: "no"`.
    pub is_job: bool,
    pub dependencies: Vec<String>,
    /// The dependencies that must exit before this service starts.
    pub awaited_jobs: Vec<String>,
    /// The named volumes and directories that the service writes to, each with its path in the
    /// container.
    pub volume_sources: Vec<(String, String)>,
}

struct Translator<'a> {
    yaml: &'a Yaml,
    context: &'a Context<'a>,
    service: Service,
    notes: &'a mut Vec<String>,
}

impl Service {
    /// Translates a service. Returns `None`, with a note, if `docker compose up` would not start it
    /// or it has no image.
    pub fn new(
        name: &str,
        yaml: &Yaml,
        context: &Context<'_>,
        notes: &mut Vec<String>,
    ) -> Option<Service> {
        let replicas = [&yaml["deploy"]["replicas"], &yaml["scale"]]
            .iter()
            .find_map(|count| text(count).parse::<u16>().ok());
        let service = Service {
            name: name.to_owned(),
            replicas: replicas.map_or(1, usize::from),
            ..Service::default()
        };
        let mut translator = Translator { yaml, context, service, notes };
        if !yaml["profiles"].is_null() || replicas == Some(0) {
            translator.note("left out, because it does not start by default");
            return None;
        }
        translator.image()?;
        translator.process();
        translator.port();
        translator.host_names();
        translator.storage();
        translator.start_order();
        translator.report_the_rest();
        Some(translator.service)
    }

    /// Turns those of its volumes whose source `is_shared` into shared ones.
    pub fn share_volumes(&mut self, is_shared: impl Fn(&str) -> bool) {
        let Some(Value::Table(container)) = self.fields.get_mut("container") else { return };
        let sources = self.volume_sources.iter().filter(|(source, _)| is_shared(source));
        let shared: Table = sources
            .map(|(source, target)| (target.clone(), super::role_name(source).into()))
            .collect();
        if let Some(Value::Array(volumes)) = container.get_mut("volumes")
            && !shared.is_empty()
        {
            volumes
                .retain(|volume| volume.as_str().is_none_or(|volume| !shared.contains_key(volume)));
            container.insert("shared".to_owned(), shared.into());
        }
    }
}

impl Translator<'_> {
    fn note(&mut self, note: &str) {
        self.notes.push(format!("{}: {note}", self.service.name));
    }

    fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.service.fields.insert(field.to_owned(), value.into());
    }

    fn set_container(&mut self, field: &str, value: impl Into<Value>) {
        if let Value::Table(container) =
            self.service.fields.entry("container").or_insert(Table::new().into())
        {
            container.insert(field.to_owned(), value.into());
        }
    }

    fn image(&mut self) -> Option<()> {
        let is_built = !self.yaml["build"].is_null();
        let built =
            is_built.then(|| format!("{}-{}", self.context.name, self.service.name).to_lowercase());
        let Some(image) = self.yaml["image"].as_str().map(str::to_owned).or(built) else {
            self.note("left out, because it has no `image`");
            return None;
        };
        // Compose resolves an archive's path relative to its own file, but Labrys relative to the
        // description.
        let (format, file) =
            image.split_at(image.find("-archive:").map_or(0, |at| at + "-archive:".len()));
        let path = self.context.project.join(file);
        if Path::new(file).is_relative() && path.is_file() {
            self.set(
                "image",
                format!("{format}{}", relative(&path, self.context.description).display()),
            )
        } else {
            self.set("image", image.as_str())
        }
        if self.service.replicas > 1 {
            self.set("count", self.service.replicas as i64);
        }
        Some(())
    }

    fn process(&mut self) {
        if let Some(command) = self.words("command") {
            self.set("start", command);
        }
        if let Some(entrypoint) = self.words("entrypoint") {
            self.set_container("entrypoint", entrypoint);
        }
        for (from, to) in [("user", "user"), ("working_dir", "working-directory")] {
            if !self.yaml[from].is_null() {
                self.set_container(to, text(&self.yaml[from]));
            }
        }
        let policies = [&self.yaml["restart"], &self.yaml["deploy"]["restart_policy"]["condition"]];
        match policies.into_iter().find_map(Yaml::as_str) {
            None | Some("no" | "none") => {}
            Some(policy) if policy.starts_with("on-failure") => self.set("restart", "on-failure"),
            Some(_) => self.set("restart", "always"),
        }
        let mut environment = BTreeMap::new();
        for entry in items(&self.yaml["env_file"]) {
            let file = text(entry.get("path").unwrap_or(entry));
            match std::fs::read_to_string(self.context.project.join(&file)) {
                Ok(content) => environment.extend(parse_env_file(&content)),
                Err(error) => self.note(&format!("`env_file`: {file}: {error}")),
            }
        }
        let inherit = |(name, value): (String, Option<String>)| {
            Some((name.clone(), value.or_else(|| (self.context.lookup)(&name))?))
        };
        environment.extend(pairs(&self.yaml["environment"]).into_iter().filter_map(inherit));
        if !environment.is_empty() {
            self.set("environment", environment);
        }
    }

    /// Returns the words of the command in `field`. Compose accepts a list of words, or a string
    /// with shell quoting.
    fn words(&mut self, field: &str) -> Option<Vec<String>> {
        match &self.yaml[field] {
            Yaml::Null => None,
            Yaml::Sequence(words) => Some(words.iter().map(text).collect()),
            line => shlex::split(&text(line)).or_else(|| {
                self.note(&format!("`{field}` is left out, because its quotes do not match"));
                None
            }),
        }
    }

    fn port(&mut self) {
        let published: Vec<i64> = items(&self.yaml["ports"]).filter_map(tcp_port).collect();
        self.service.is_published = !published.is_empty();
        let ports = if published.is_empty() {
            items(&self.yaml["expose"]).filter_map(tcp_port).collect()
        } else {
            published
        };
        // A proxy may listen on any port, and publish it under the protocol's usual number.
        let entries = || items(&self.yaml["ports"]).chain(items(&self.yaml["expose"]));
        let known = entries().find_map(|entry| {
            let port = tcp_port(entry).filter(|port| ports.contains(port))?;
            let is_usual = |usual: i64| usual == port || published_port(entry) == Some(usual);
            PROTOCOL_PORTS.iter().find(|(usual, _)| is_usual(*usual)).map(|(_, name)| (port, *name))
        });
        self.service.protocol = known.map(|(_, name)| name);
        let Some(port) = known.as_ref().map(|(port, _)| port).or(ports.first()) else { return };
        self.set("port", *port);
        if known.is_none() && ports.iter().any(|other| other != port) {
            self.note(&format!(
                "`port` is {port}, the first of several. The others stay reachable"
            ));
        }
    }

    fn host_names(&mut self) {
        let name = &self.service.name;
        let mut names = vec![text(&self.yaml["hostname"])];
        if self.service.replicas > 1 {
            names.push(format!("{name}-{{member}}"));
        }
        names.extend([name.clone(), text(&self.yaml["container_name"])]);
        let networks =
            self.yaml["networks"].as_mapping().into_iter().flat_map(|networks| networks.values());
        let mut has_address = false;
        for network in networks {
            names.extend(items(&network["aliases"]).map(text));
            has_address |= !network["ipv4_address"].is_null();
        }
        let mut distinct: Vec<String> = Vec::new();
        for name in names {
            if !name.is_empty() && !distinct.contains(&name) {
                distinct.push(name);
            }
        }
        self.set("host-names", distinct);
        if has_address {
            self.note(
                "`ipv4_address` is ignored. Replace the address by a host name, or by `{address}`",
            );
        }
    }

    fn storage(&mut self) {
        let mut volumes = Vec::new();
        let mut mounts = BTreeMap::new();
        for entry in items(&self.yaml["volumes"]).filter(|entry| entry["type"] != "tmpfs") {
            let (source, target, is_read_only) = volume(entry);
            let home = || {
                Some(Path::new(&(self.context.lookup)("HOME")?).join(source.strip_prefix("~/")?))
            };
            let path = home().unwrap_or_else(|| self.context.project.join(&source));
            let is_bind = source.starts_with(['.', '/', '~']) || entry["type"] == "bind";
            let is_empty =
                !path.exists() || path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
            let is_for_new_data = is_empty && !is_read_only;
            if !is_bind || is_for_new_data {
                volumes.push(target.clone());
                if !source.is_empty() {
                    self.service.volume_sources.push((source, target));
                }
            } else if path.is_dir() || path.is_file() {
                // No note for a service with `build`: the directory probably holds its sources, not
                // data.
                if !is_read_only && path.is_dir() && self.yaml["build"].is_null() {
                    self.note(&format!(
                        "{source} is mounted read-only. If it is for data, move {target} to \
                         `container.volumes`"
                    ));
                }
                let path = if source.starts_with(['/', '~']) {
                    path
                } else {
                    relative(&path, self.context.description)
                };
                mounts.insert(target, path.to_string_lossy().into_owned());
            } else {
                self.note(&format!(
                    "{source} is not mounted, because it is not a file or a directory"
                ));
            }
        }
        if !volumes.is_empty() {
            self.set_container("volumes", volumes);
        }
        if !mounts.is_empty() {
            self.set_container("mounts", mounts);
        }
    }

    fn start_order(&mut self) {
        let depends_on = &self.yaml["depends_on"];
        self.service.dependencies = pairs(depends_on).into_iter().map(|(name, _)| name).collect();
        let is_job = |name: &&String| {
            depends_on[name.as_str()]["condition"] == "service_completed_successfully"
        };
        self.service.awaited_jobs =
            self.service.dependencies.iter().filter(is_job).cloned().collect();
        let check = &self.yaml["healthcheck"];
        let is_server = self.service.fields.contains_key("port") || !check.is_null();
        self.service.is_job = !is_server && !depends_on.is_null() && self.yaml["restart"] == "no";
        let test: Vec<String> = items(&check["test"]).map(text).collect();
        let command = match &test.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            _ if check["disable"] == true => return,
            [] | ["NONE", ..] => return,
            ["CMD", command @ ..] => command.to_vec(),
            ["CMD-SHELL", script, ..] | [script, ..] => vec!["/bin/sh", "-c", script],
        };
        self.set("ready", [vec!["{exec}"], command].concat());
    }

    fn report_the_rest(&mut self) {
        let fields = |yaml| {
            pairs(yaml).into_iter().map(|(field, _)| field).filter(|field| !field.starts_with("x-"))
        };
        let own = fields(self.yaml)
            .filter(|field| HANDLED.split_whitespace().all(|known| known != field));
        let of_deploy = fields(&self.yaml["deploy"])
            .filter(|field| field != "replicas" && field != "restart_policy")
            .map(|field| format!("deploy.{field}"));
        let ignored: Vec<String> = own.chain(of_deploy).map(|field| format!("`{field}`")).collect();
        if !ignored.is_empty() {
            self.note(&format!("ignored: {}", ignored.join(", ")));
        }
    }
}

/// Returns a scalar as text, and anything else as an empty string.
pub(super) fn text(value: &Yaml) -> String {
    match value {
        Yaml::String(text) => text.clone(),
        Yaml::Number(number) => number.to_string(),
        Yaml::Bool(truth) => truth.to_string(),
        _ => String::new(),
    }
}

/// Returns the items of a list. Null counts as an empty list, and any other value as a list of one
/// item.
fn items(value: &Yaml) -> impl Iterator<Item = &Yaml> {
    let single = if value.is_null() { &[] } else { std::slice::from_ref(value) };
    value.as_sequence().map_or(single, Vec::as_slice).iter()
}

/// Returns the entries of a mapping, or of a list of `NAME` and `NAME=VALUE`.
fn pairs(value: &Yaml) -> Vec<(String, Option<String>)> {
    let split = |entry: String| match entry.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (entry, None),
    };
    match value.as_mapping() {
        Some(entries) => entries
            .iter()
            .map(|(name, value)| (text(name), (!value.is_null()).then(|| text(value))))
            .collect(),
        None => items(value).map(text).map(split).collect(),
    }
}

/// Returns the container port of an entry, or `None` for a UDP port. The entry is
/// `[[ADDRESS:]PUBLISHED:]PORT[-LAST][/PROTOCOL]`, or a mapping in Compose's long syntax.
fn tcp_port(entry: &Yaml) -> Option<i64> {
    let written = text(entry.get("target").unwrap_or(entry));
    let port = written.rsplit(':').next()?.split(['-', '/']).next()?.parse::<u16>().ok()?;
    (!written.ends_with("/udp") && entry["protocol"] != "udp").then_some(port.into())
}

/// Returns the machine's side of an entry of `ports`.
fn published_port(entry: &Yaml) -> Option<i64> {
    match entry.get("published") {
        Some(port) => text(port).parse().ok(),
        None => text(entry).rsplit(':').nth(1)?.parse().ok(),
    }
}

/// Returns the source, the target and the read-only flag of `[SOURCE:]TARGET[:FLAGS]`, or of a
/// mapping in Compose's long syntax.
fn volume(entry: &Yaml) -> (String, String, bool) {
    match entry.as_str().map(|short| short.split(':').collect::<Vec<_>>()).as_deref() {
        Some([target]) => (String::new(), (*target).to_owned(), false),
        Some([source, target, flags @ ..]) => {
            let is_read_only =
                flags.iter().flat_map(|flags| flags.split(',')).any(|flag| flag == "ro");
            ((*source).to_owned(), (*target).to_owned(), is_read_only)
        }
        _ => (text(&entry["source"]), text(&entry["target"]), entry["read_only"] == true),
    }
}

/// Returns `path` relative to `directory`. Both are absolute, and `directory` need not exist yet.
pub(super) fn relative(path: &Path, directory: &Path) -> PathBuf {
    let real = |path: &Path| {
        let resolved = path.ancestors().find_map(|existing| {
            Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?))
        });
        resolved.unwrap_or_else(|| path.to_owned())
    };
    let path = real(path);
    let directory = real(directory);
    let common = path.components().zip(directory.components()).take_while(|(a, b)| a == b).count();
    directory
        .components()
        .skip(common)
        .map(|_| Component::ParentDir)
        .chain(path.components().skip(common))
        .collect()
}
