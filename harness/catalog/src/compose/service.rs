//! [`Service`]: one service of a Compose file, as the fields of a role.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use labrys_host::escape;
use serde_json::Map;
use toml::{Table, Value};

use super::env_file::{self, Format, Values};
use super::installed::Sources;
use super::paths::relative;
use super::project::{Definition, Project};
use super::yaml::{Yaml, is_true, items, pairs, text};
use super::{PROTOCOL_PORTS, references, words};

/// Fields that are translated, or that make no difference to a test. Any other field is reported as
/// ignored.
const HANDLED: &str = "image build entrypoint command environment env_file user working_dir ports \
    expose volumes depends_on healthcheck deploy scale hostname container_name networks labels \
    logging tty stdin_open init pull_policy restart profiles";

/// The inputs of a translation other than the settings of the service.
pub(super) struct Context<'a> {
    pub project: &'a Project<'a>,
    /// The directory of the description.
    pub description: &'a Path,
    pub replicas: usize,
    /// Whether the service runs the programs of this machine.
    pub is_from_source: bool,
}

#[derive(Clone)]
pub(super) struct Service<'a> {
    pub name: String,
    pub project: Rc<Project<'a>>,
    /// All of its settings, as they are written.
    written: Yaml,
    /// The fields that the description gets.
    pub fields: Table,
    /// The settings that it keeps as they are written.
    pub references: Map<String, Yaml>,
    /// The fields that those stand for now. They guide the translation, and are not written.
    pub resolved: Table,
    pub replicas: usize,
    /// Whether it runs the programs of this machine.
    pub is_from_source: bool,
    /// Whether Compose builds its image, whatever that is called.
    pub is_built: bool,
    /// Whether it gets files through `configs`, which are not translated.
    pub has_configs: bool,
    /// The paths at which it has a file system in memory. They are not translated either.
    pub tmpfs: Vec<String>,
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
    /// The named volumes and directories that the service writes to.
    pub volumes: Vec<Volume>,
}

#[derive(Clone)]
pub(super) struct Volume {
    /// A name, or a path on this machine.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// What the description calls it: its `source`, unless that is the value of a reference.
    pub label: String,
}

/// What some of a service's settings translate to. See [`Service`] for the fields.
#[derive(Default)]
pub(super) struct Translated {
    pub fields: Table,
    is_published: bool,
    protocol: Option<&'static str>,
    volumes: Vec<Volume>,
    notes: Vec<String>,
}

struct Translator<'a> {
    name: &'a str,
    /// The settings, without references.
    yaml: &'a Yaml,
    context: &'a Context<'a>,
    result: Translated,
}

impl Context<'_> {
    /// Translates settings that have been kept as references, with their current values.
    pub fn resolve(&self, name: &str, kept: &Map<String, Yaml>) -> Result<Translated, String> {
        self.translate(name, &self.project.resolve(&kept.clone().into())?, has_host_names(kept))
    }

    fn translate(&self, name: &str, yaml: &Yaml, with_names: bool) -> Result<Translated, String> {
        let mut translator =
            Translator { name, yaml, context: self, result: Translated::default() };
        translator.image();
        translator.process()?;
        translator.environment()?;
        translator.port();
        if with_names {
            translator.host_names();
        }
        translator.storage();
        translator.health_check();
        Ok(translator.result)
    }
}

fn has_host_names(settings: &Map<String, Yaml>) -> bool {
    ["hostname", "container_name", "networks"].iter().any(|field| settings.contains_key(*field))
}

impl<'a> Service<'a> {
    /// Translates a service. Returns `None`, with a note, if `docker compose up` would not start it
    /// or it has no image.
    pub fn new(
        name: &str,
        definition: &Definition<'a>,
        description: &Path,
        notes: &mut Vec<String>,
    ) -> Result<Option<Service<'a>>, String> {
        let Definition { yaml: written, project } = definition;
        let mut note = |note: &str| notes.push(format!("{name}: {note}"));
        if written["image"].is_null() && written["build"].is_null() {
            note("left out, because it has no `image`");
            return Ok(None);
        }
        let sources = Sources::of(written, project)?;
        let mut yaml = written.clone();
        if let Some(fields) = yaml.as_object_mut().filter(|_| sources.is_some()) {
            // These need the accounts and the tools of the image.
            fields.remove("user");
            fields.remove("healthcheck");
        }
        let references = references::take(&mut yaml);
        let yaml = project.resolve(&yaml)?;
        let counts = [&yaml["deploy"]["replicas"], &yaml["scale"]];
        let replicas = counts.iter().find_map(|count| text(count).parse::<u16>().ok()).unwrap_or(1);
        if items(&yaml["profiles"]).count() > 0 || replicas == 0 {
            note("left out, because it does not start by default");
            return Ok(None);
        }
        let is_from_source = sources.is_some();
        let context = Context { project, description, replicas: replicas.into(), is_from_source };
        let own = context.translate(name, &yaml, !has_host_names(&references))?;
        // The notes on these could quote a value.
        let mut resolved = context.resolve(name, &references)?;
        resolved.volumes.iter_mut().for_each(|volume| volume.label.clone_from(&volume.target));
        own.notes.iter().for_each(|text| note(text));
        let mut service = Service {
            name: name.to_owned(),
            project: Rc::clone(project),
            written: written.clone(),
            fields: own.fields,
            references,
            resolved: resolved.fields,
            replicas: replicas.into(),
            is_from_source,
            is_built: !written["build"].is_null(),
            has_configs: items(&written["configs"]).count() > 0,
            tmpfs: tmpfs_paths(&yaml),
            is_published: own.is_published || resolved.is_published,
            protocol: own.protocol.or(resolved.protocol),
            is_job: false,
            dependencies: Vec::new(),
            awaited_jobs: Vec::new(),
            volumes: [own.volumes, resolved.volumes].concat(),
        };
        service.set_life_cycle(&yaml, written);
        if let Some(sources) = sources {
            sources.apply(&mut service, written, description);
            note(
                "runs with the programs of this machine, so install what it needs. For its image, \
                 give the service an `image`",
            );
        } else if !yaml["build"].is_null() {
            note(&service.name_built_image(written));
        }
        report_the_rest(written).iter().for_each(|text| note(text));
        Ok(Some(service))
    }

    /// Keeps the command and the volumes as they are written, so that each run translates them.
    /// `description` is the directory of the description.
    pub fn defer_command_and_volumes(&mut self, description: &Path) -> Result<(), String> {
        for name in ["entrypoint", "command", "volumes"] {
            if !self.written[name].is_null() {
                let mut setting = self.written[name].clone();
                references::replace_nulls(&mut setting);
                self.references.insert(name.to_owned(), setting);
            }
        }
        self.fields.remove("start");
        self.table("container").retain(|field, _| !["entrypoint", "mounts"].contains(&field));
        let context = Context {
            project: &self.project,
            description,
            replicas: self.replicas,
            is_from_source: self.is_from_source,
        };
        self.resolved = context.resolve(&self.name, &self.references)?.fields;
        Ok(())
    }

    /// Returns the current value of a field.
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.resolved.get(name).or(self.fields.get(name))
    }

    /// Returns a field that is a table, which it adds if necessary.
    pub fn table(&mut self, name: &str) -> &mut Table {
        table_in(&mut self.fields, name)
    }

    /// Sets how many nodes there are, and when they start.
    fn set_life_cycle(&mut self, yaml: &Yaml, written: &Yaml) {
        if self.replicas > 1 {
            self.fields.insert("count".to_owned(), (self.replicas as i64).into());
        }
        let policies = [&yaml["restart"], &yaml["deploy"]["restart_policy"]["condition"]];
        let restart = match policies.into_iter().find_map(Yaml::as_str) {
            None | Some("no" | "none" | "false" | "") => None,
            Some(policy) if policy.starts_with("on-failure") => Some("on-failure"),
            Some(_) => Some("always"),
        };
        self.fields.extend(restart.map(|policy| ("restart".to_owned(), policy.into())));
        let depends_on = &yaml["depends_on"];
        self.dependencies = pairs(depends_on).iter().map(|(name, _)| (*name).to_owned()).collect();
        let is_job = |name: &&String| {
            depends_on[name.as_str()]["condition"] == "service_completed_successfully"
        };
        self.awaited_jobs = self.dependencies.iter().filter(is_job).cloned().collect();
        let is_server = self.field("port").is_some() || !written["healthcheck"].is_null();
        self.is_job = !is_server && !depends_on.is_null() && yaml["restart"] == "no";
    }

    /// Gives a service the image that Compose builds for it, and returns a note that says so.
    fn name_built_image(&mut self, written: &Yaml) -> String {
        let project = self.project.value_of("COMPOSE_PROJECT_NAME").unwrap_or_default();
        let usual = format!("{project}-{}", self.name).to_lowercase();
        let image = written["image"].as_str().unwrap_or(&usual);
        if self.field("image").is_none() {
            self.fields.insert("image".to_owned(), image.into());
        }
        format!("Labrys does not build images. Run `docker compose build`, which creates `{image}`")
    }

    /// Turns some of its volumes into shared ones. `labels` has the label of each shared source.
    pub fn share_volumes(&mut self, labels: &BTreeMap<String, String>) {
        let entry = |volume: &Volume| {
            Some((volume.target.clone(), super::role_name(labels.get(&volume.source)?).into()))
        };
        let shared: Table = self.volumes.iter().filter_map(entry).collect();
        if shared.is_empty() {
            return;
        }
        let container = self.table("container");
        if let Some(Value::Array(volumes)) = container.get_mut("volumes") {
            volumes
                .retain(|volume| volume.as_str().is_none_or(|volume| !shared.contains_key(volume)));
        }
        container.insert("shared".to_owned(), shared.into());
    }
}

impl Translator<'_> {
    fn note(&mut self, note: &str) {
        self.result.notes.push(note.to_owned());
    }

    fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.result.fields.insert(field.to_owned(), value.into());
    }

    fn set_container(&mut self, field: &str, value: impl Into<Value>) {
        table_in(&mut self.result.fields, "container").insert(field.to_owned(), value.into());
    }

    fn image(&mut self) {
        let Some(image) = self.yaml["image"].as_str() else { return };
        // Compose resolves an archive's path relative to its own file, but Labrys relative to the
        // description.
        let (format, file) =
            image.split_at(image.find("-archive:").map_or(0, |at| at + "-archive:".len()));
        let path = self.context.project.directory.join(file);
        if Path::new(file).is_relative() && path.is_file() {
            self.set(
                "image",
                format!("{format}{}", relative(&path, self.context.description).display()),
            )
        } else {
            self.set("image", image)
        }
    }

    fn process(&mut self) -> Result<(), String> {
        if let Some(command) = self.words("command")? {
            self.set("start", command);
        }
        if let Some(entrypoint) = self.words("entrypoint")? {
            self.set_container("entrypoint", entrypoint);
        }
        for (from, to) in [("user", "user"), ("working_dir", "working-directory")] {
            if !text(&self.yaml[from]).is_empty() {
                self.set_container(to, escape(text(&self.yaml[from])));
            }
        }
        Ok(())
    }

    /// Returns the words of the command in `field`. Compose accepts a list of words, or a string
    /// with quotes.
    fn words(&self, field: &str) -> Result<Option<Vec<String>>, String> {
        let words = match &self.yaml[field] {
            Yaml::Null => return Ok(None),
            Yaml::Array(words) => words.iter().map(|word| text(word).to_owned()).collect(),
            line => words::split(text(line))
                .ok_or(format!("`{field}`: its quotes or parentheses do not match"))?,
        };
        Ok(Some(escape_all(&words)))
    }

    fn environment(&mut self) -> Result<(), String> {
        let project = self.context.project;
        // A name without a value gets that of the project, if there is one.
        let own: BTreeMap<&str, Option<String>> = pairs(&self.yaml["environment"])
            .into_iter()
            .map(|(name, value)| {
                (name, value.map(str::to_owned).or_else(|| project.value_of(name)))
            })
            .collect();
        let lookup = |name: &str| project.value_of(name).or_else(|| own.get(name)?.clone());
        let mut values = Values::new();
        for entry in items(&self.yaml["env_file"]) {
            let file = text(entry.get("path").unwrap_or(entry));
            let in_file = |problem| format!("`env_file`: {file}: {problem}");
            let format = if entry["format"] == "raw" { Format::Raw } else { Format::DotEnv };
            match env_file::read(&project.path(file)) {
                Ok(content) => {
                    env_file::parse(&content, format, &mut values, &lookup, project.interpolator)
                        .map_err(in_file)?;
                }
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(in_file(error.to_string()));
                }
                Err(_) if entry.get("required").is_none_or(is_true) => {
                    project.interpolator.require(in_file("it is missing".to_owned()))?;
                }
                Err(_) => {}
            }
        }
        for (name, value) in own {
            match value {
                Some(value) => values.insert(name.to_owned(), value),
                None => values.remove(name),
            };
        }
        for (name, value) in values {
            table_in(&mut self.result.fields, "environment").insert(name, escape(&value).into());
        }
        Ok(())
    }

    fn port(&mut self) {
        let published: Vec<i64> = items(&self.yaml["ports"]).filter_map(tcp_port).collect();
        self.result.is_published = !published.is_empty();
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
        self.result.protocol = known.map(|(_, name)| name);
        let Some(port) = known.as_ref().map(|(port, _)| port).or(ports.first()) else { return };
        self.set("port", *port);
        if known.is_none() && ports.iter().any(|other| other != port) {
            self.note(&format!(
                "`port` is {port}, the first of several. The others stay reachable"
            ));
        }
    }

    fn host_names(&mut self) {
        let name = self.name;
        let mut names = vec![escape(text(&self.yaml["hostname"]))];
        if self.context.replicas > 1 {
            names.push(format!("{name}-{{member}}"));
        }
        names.extend([name, text(&self.yaml["container_name"])].map(escape));
        let networks = self.yaml["networks"].as_object().into_iter().flat_map(Map::values);
        let mut has_address = false;
        for network in networks {
            names.extend(items(&network["aliases"]).map(text).map(escape));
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
        let mut copies = BTreeMap::new();
        // Of two entries for one path, the later counts.
        let entries = items(&self.yaml["volumes"]).filter(|entry| entry["type"] != "tmpfs");
        let by_target: BTreeMap<&str, &Yaml> =
            entries.map(|entry| (volume(entry).1, entry)).collect();
        for entry in by_target.into_values() {
            let (source, target, is_read_only) = volume(entry);
            let path = self.context.project.path(source);
            let is_bind = source.starts_with(['.', '/', '~']) || entry["type"] == "bind";
            let is_empty =
                !path.exists() || path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
            let is_for_new_data = is_empty && !is_read_only;
            if !is_bind || is_for_new_data {
                volumes.push(escape(target));
                if !source.is_empty() {
                    let [source, target, label] = [source, target, source].map(str::to_owned);
                    self.result.volumes.push(Volume { source, target, label });
                }
            } else if path.is_dir() || path.is_file() {
                let is_written_to = !is_read_only && path.is_dir();
                // No note for a service with `build`: the directory probably holds its sources, not
                // data.
                if is_written_to && self.yaml["build"].is_null() {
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
                let is_copied = is_written_to && self.context.is_from_source;
                let table = if is_copied { &mut copies } else { &mut mounts };
                table.insert(escape(target), escape(&path.to_string_lossy()));
            } else {
                self.note(&format!(
                    "{source} is not mounted, because it is not a file or a directory"
                ));
            }
        }
        if !volumes.is_empty() {
            self.set_container("volumes", volumes);
        }
        for (field, table) in [("mounts", mounts), ("copies", copies)] {
            if !table.is_empty() {
                self.set_container(field, table);
            }
        }
    }

    fn health_check(&mut self) {
        let check = &self.yaml["healthcheck"];
        let test: Vec<&str> = items(&check["test"]).map(text).collect();
        let command = match &test[..] {
            _ if is_true(&check["disable"]) => return,
            [] | ["NONE", ..] => return,
            ["CMD", command @ ..] => command.to_vec(),
            ["CMD-SHELL", script, ..] | [script, ..] => vec!["/bin/sh", "-c", script],
        };
        self.set("ready", [vec!["{exec}".to_owned()], escape_all(&command)].concat());
    }
}

/// Returns notes on the settings that are ignored, and on references that are not kept.
fn report_the_rest(written: &Yaml) -> Vec<String> {
    let fields = |yaml| {
        pairs(yaml).into_iter().map(|(field, _)| field).filter(|field| !field.starts_with("x-"))
    };
    let own = fields(written)
        .filter(|field| HANDLED.split_whitespace().all(|known| known != *field))
        .map(|field| format!("`{field}`"));
    let of_deploy = fields(&written["deploy"])
        .filter(|field| !["replicas", "restart_policy"].contains(field))
        .map(|field| format!("`deploy.{field}`"));
    let lists = [
        ("ignored", own.chain(of_deploy).collect()),
        ("translated with the values of now", references::fixed_at_import(written)),
    ];
    let lists = lists.into_iter().filter(|(_, fields): &(_, Vec<String>)| !fields.is_empty());
    lists.map(|(what, fields)| format!("{what}: {}", fields.join(", "))).collect()
}

/// Returns the paths of a service's `tmpfs`, and of its volumes of that type.
fn tmpfs_paths(service: &Yaml) -> Vec<String> {
    let listed = items(&service["tmpfs"]).filter_map(|entry| text(entry).split(':').next());
    let volumes = items(&service["volumes"]).filter(|entry| entry["type"] == "tmpfs");
    listed.chain(volumes.map(|entry| volume(entry).1)).map(str::to_owned).collect()
}

fn table_in<'t>(fields: &'t mut Table, name: &str) -> &'t mut Table {
    let field = fields.entry(name).or_insert(Table::new().into());
    field.as_table_mut().expect("the translation has made it a table")
}

/// Returns the user's words in a form in which Labrys finds none of its variables.
pub(super) fn escape_all(words: &[impl AsRef<str>]) -> Vec<String> {
    words.iter().map(|word| escape(word.as_ref())).collect()
}

/// Returns the container port of an entry, or `None` for a UDP port. The entry is
/// `[[ADDRESS:]PUBLISHED:]PORT[-LAST][/PROTOCOL]`, or a mapping in Compose's long syntax.
pub(super) fn tcp_port(entry: &Yaml) -> Option<i64> {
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
fn volume(entry: &Yaml) -> (&str, &str, bool) {
    match entry.as_str().map(|short| short.split(':').collect::<Vec<_>>()).as_deref() {
        Some([target]) => ("", target, false),
        Some([source, target, flags @ ..]) => {
            let is_read_only =
                flags.iter().flat_map(|flags| flags.split(',')).any(|flag| flag == "ro");
            (source, target, is_read_only)
        }
        _ => (text(&entry["source"]), text(&entry["target"]), is_true(&entry["read_only"])),
    }
}
