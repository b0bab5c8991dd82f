//! Lets a built-in system stand in for a well-known image.
//!
//! A stand-in has the settings of the Compose file, and otherwise the defaults of the image. If it
//! cannot have one of them, there is no stand-in: a test of a database that is more durable than
//! the real one would pass, and prove nothing. A stand-in is not in a container, so it gets no
//! setting that could make it write to the user's files.

mod images;
mod places;
mod settings;

use std::path::Path;

use toml::{Table, Value};

use self::images::{ETCD, Image, RABBITMQ, REDIS};
pub(super) use self::places::Places;
use self::settings::{Setting, is_option};
use super::env_file;
use super::service::Service;
use super::yaml::text;
use crate::description::{Role, Variables};

/// The server of the image `redis`, which has no configuration file: it takes snapshots now and
/// then, and has no log. The built-in role would sync each write.
const REDIS_START: [&str; 9] = [
    "redis-server",
    "--bind",
    "{address}",
    "--port",
    "{port}",
    "--protected-mode",
    "no",
    "--dir",
    "{data}",
];

/// Returns the built-in system that can stand in for the image of a service.
pub(super) fn system_for(service: &Service<'_>) -> Option<&'static str> {
    let image = Image::named(service.field("image")?.as_str()?)?;
    (service.replicas == 1 && !service.is_job && !service.is_built).then_some(image.system)
}

/// Returns `service` with the built-in `system` in place of its image, and a note that says so.
/// `directory` is that of the description.
///
/// # Errors
/// Names a setting that the system cannot apply. No message has a value, which may be secret.
pub(super) fn replace<'a>(
    service: &Service<'a>,
    system: &str,
    directory: &Path,
) -> Result<(Service<'a>, String), String> {
    let image = Image::of_system(system).expect("`system_for` has returned it");
    if service.has_configs {
        return Err("its `configs`".to_owned());
    }
    let mut service = service.clone();
    // Its command may name a mounted `redis.conf`, whose passwords must not be copied.
    let halves = [&service.fields, &service.resolved];
    if system == REDIS && halves.into_iter().any(has_command) && halves.into_iter().any(has_mounts)
    {
        service.defer_command_and_volumes(directory)?;
    }
    if has_command(&service.fields) && has_command(&service.resolved) {
        return Err("its `entrypoint`".to_owned());
    }
    let written = match service.references.get("image") {
        Some(written) => Value::from(text(written)),
        None => service.fields["image"].clone(),
    };
    let mut note = format!("{}: the installed {system} stands for {written}", service.name);
    // A run adapts the references alone, so they must not rely on the places of the other fields.
    let mut places = Places::default();
    let unused_references = adapt(&mut service.resolved, system, directory, &mut places)?;
    let mut unused = adapt(&mut service.fields, system, directory, &mut places)?;
    unused.extend(unused_references);
    if let Some(path) = service.tmpfs.iter().find(|path| places.overlaps_data(image, path)) {
        return Err(format!("the tmpfs at {path}, which loses its data"));
    }
    if !unused.is_empty() {
        note += &format!(". It has no use for {}", unused.join(", "));
    }
    if system == REDIS {
        service.fields.insert("start".to_owned(), REDIS_START.to_vec().into());
    }
    let unneeded = ["image", "user", "working_dir", "healthcheck", "ports", "expose"];
    service.references.retain(|field, _| !unneeded.contains(&field.as_str()));
    service.fields.insert("system".to_owned(), system.into());
    Ok((service, note))
}

/// Returns whether a service is a stand-in for Redis that does not log its writes. It takes a
/// snapshot after a minute at the earliest, so it promises nothing about a power cut.
pub(super) fn is_cache(service: &Service<'_>) -> bool {
    if service.fields.get("system").and_then(Value::as_str) != Some(REDIS) {
        return false;
    }
    let settings = redis_settings(&strings(service.field("arguments")));
    let log = settings.iter().rfind(|setting| setting.name == "appendonly");
    !log.is_some_and(|setting| setting.value.eq_ignore_ascii_case("yes"))
}

/// Returns the passwords among the arguments of a stand-in, each with the name of its setting.
pub(crate) fn passwords_of(role: &Role) -> Vec<(String, String)> {
    let mut passwords = Vec::new();
    if role.system.as_deref() == Some(REDIS) {
        for setting in redis_settings(&Variables::default().fill_line(&role.arguments)) {
            let named = |password: &str| (setting.name.clone(), password.to_owned());
            passwords.extend(setting.redis_passwords().into_iter().map(named));
        }
    }
    passwords
}

fn redis_settings(arguments: &[String]) -> Vec<Setting> {
    // The user may have edited the description, and put something else first.
    let first = arguments.iter().position(|word| is_option(word)).unwrap_or(arguments.len());
    Setting::of_arguments(&arguments[first..], Image::of_system(REDIS).expect("it is listed"))
}

fn has_mounts(fields: &Table) -> bool {
    fields.get("container").is_some_and(|container| container.get("mounts").is_some())
}

fn has_command(fields: &Table) -> bool {
    fields.contains_key("start")
        || fields.get("container").is_some_and(|container| container.get("entrypoint").is_some())
}

/// Turns the `fields` of a container into those of a role that is the built-in `system`. Returns
/// the names of the variables and settings that make no difference to it. Adds to `places` those
/// that the fields name.
///
/// # Errors
/// As for [`replace`].
pub(super) fn adapt(
    fields: &mut Table,
    system: &str,
    directory: &Path,
    places: &mut Places,
) -> Result<Vec<String>, String> {
    let image = Image::of_system(system).ok_or("the settings of a Compose file")?;
    let container = take_table(fields, "container");
    let mut command = strings(container.get("entrypoint"));
    command.extend(strings(fields.remove("start").as_ref()));
    let mounts = container.get("mounts").and_then(Value::as_table).cloned().unwrap_or_default();
    fields.retain(|field, _| !["image", "ready", "port"].contains(&field));

    let mut stand_in = StandIn { image, fields, mounts, places, unused: Vec::new() };
    let mut arguments = Vec::new();
    for setting in stand_in.settings_in(&command, directory)? {
        if stand_in.is_passed_on(&setting)? {
            arguments.extend(setting.words);
        }
    }
    if !arguments.is_empty() {
        stand_in.fields.insert("arguments".to_owned(), arguments.into());
    }
    stand_in.take_variables()?;
    let is_setting = |path: &&String| !stand_in.places.explains_mount(image, path);
    match stand_in.mounts.keys().find(is_setting) {
        Some(path) if path.starts_with("/docker-entrypoint-initdb.d") => {
            Err(format!("the scripts in {path}, which a job can run instead"))
        }
        Some(path) => Err(format!("what is mounted at {path}")),
        None => Ok(stand_in.unused),
    }
}

/// The fields of a role, while it is being adapted.
struct StandIn<'a> {
    image: &'static Image,
    fields: &'a mut Table,
    /// The mounted files that have not been applied, by their paths in the container.
    mounts: Table,
    places: &'a mut Places,
    unused: Vec<String>,
}

impl StandIn<'_> {
    /// Returns the settings that the entrypoint and the command of a container give to its server.
    fn settings_in(
        &mut self,
        command: &[String],
        directory: &Path,
    ) -> Result<Vec<Setting>, String> {
        let mut arguments = command;
        for programs in [&["docker-entrypoint.sh"], self.image.servers] {
            if let Some((first, rest)) = arguments.split_first()
                && programs.iter().any(|program| Path::new(first).ends_with(program))
            {
                arguments = rest;
            }
        }
        let mut settings = Vec::new();
        if self.image.system == REDIS
            && let Some((path, rest)) = arguments.split_first()
            && let Some(text) = self.take_mounted_file(path, directory)?
        {
            settings = Setting::of_redis_file(&text)
                .map_err(|line| format!("the quotes in line {line} of {path}"))?;
            arguments = rest;
        }
        // A shell may do anything before it starts the server, and RabbitMQ has no options.
        if arguments.first().is_some_and(|first| !is_option(first) || self.image.system == RABBITMQ)
        {
            return Err("its `command`, which is not the server with options".to_owned());
        }
        settings.extend(Setting::of_arguments(arguments, self.image));
        Ok(settings)
    }

    /// Returns the content of the file at `path` in the container, if it is mounted.
    fn take_mounted_file(
        &mut self,
        path: &str,
        directory: &Path,
    ) -> Result<Option<String>, String> {
        let within = |(target, source): (&String, &Value)| {
            let below = Path::new(path).strip_prefix(target).ok()?;
            let source = directory.join(Variables::default().fill(source.as_str()?));
            Some((target.clone(), super::paths::real(&source.join(below))))
        };
        // Of two mounts that hold the path, the inner one counts, and it sorts later.
        let Some((target, file)) = self.mounts.iter().filter_map(within).max() else {
            return Ok(None);
        };
        self.mounts.remove(&target);
        env_file::read(&file).map(Some).map_err(|error| format!("{path} ({error})"))
    }

    /// Returns whether the server gets a setting as it is. Labrys applies the others itself.
    fn is_passed_on(&mut self, setting: &Setting) -> Result<bool, String> {
        let name = setting.name.as_str();
        if name == "initial-cluster" && setting.value.contains(',') {
            return Err("`initial-cluster`, because it is one node".to_owned());
        }
        if self.image.of_port.contains(&name) {
            self.set_port(name, &setting.value)?;
            return Ok(false);
        }
        self.places.note(self.image, name, &setting.value);
        if self.image.of_place.contains(&name) {
            self.unused.push(format!("`{name}`"));
            return Ok(false);
        }
        if setting.names_outer_file() {
            return Err(format!("`{name}`, which names a file of the container"));
        }
        if self.image.system == REDIS && ["requirepass", "user"].contains(&name) {
            let ready = "ready = [{ send = \"PING\\r\\n\", expect = '^(\\+PONG|-NOAUTH)' }]";
            self.fields.extend(ready.parse::<Table>().expect("it is TOML"));
        }
        Ok(true)
    }

    /// Sets the port of the role, given a number or a list of URLs.
    fn set_port(&mut self, name: &str, value: &str) -> Result<(), String> {
        let first = value.split(',').next().unwrap_or(value);
        let number = first.rsplit(':').next().and_then(|number| number.parse::<u16>().ok());
        match number {
            Some(port @ 1..) if !first.starts_with("https:") => {
                self.fields.insert("port".to_owned(), i64::from(port).into());
                Ok(())
            }
            Some(_) | None => Err(format!("`{name}`, which gives no port without TLS")),
        }
    }

    /// Keeps the variables that the server reads.
    fn take_variables(&mut self) -> Result<(), String> {
        let mut kept = Table::new();
        for (name, value) in take_table(self.fields, "environment") {
            let text = value.as_str().expect("a translation has only strings here");
            self.places.note(self.image, &name, text);
            if self.image.system == ETCD
                && let Some(setting) = Setting::of_etcd_variable(&name, text)
            {
                if self.is_passed_on(&setting)? {
                    kept.insert(name, value);
                }
            } else if name == "TZ" || self.image.kept_variables.contains(&name.as_str()) {
                kept.insert(name, value);
            } else if text.is_empty() {
                // For the images, an empty variable is not set.
            } else if self.image.refused_variables.contains(&name.as_str()) {
                return Err(format!("the variable {name}"));
            } else if self.image.of_port.contains(&name.as_str()) {
                // An argument takes precedence.
                if !self.fields.contains_key("port") {
                    self.set_port(&name, text)?;
                }
            } else {
                self.unused.push(name);
            }
        }
        if !kept.is_empty() {
            self.fields.insert("environment".to_owned(), kept.into());
        }
        Ok(())
    }
}

fn take_table(fields: &mut Table, name: &str) -> Table {
    if let Some(Value::Table(table)) = fields.remove(name) { table } else { Table::new() }
}

fn strings(list: Option<&Value>) -> Vec<String> {
    let items = list.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).map(str::to_owned).collect()
}
