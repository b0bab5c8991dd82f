//! Reads the services of a Compose file, with its `include` and `extends`. Their references stay as
//! they are written.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde_json::{Map, json};

use super::env_file::{self, Format, Values};
use super::interpolate::{Interpolator, Lookup};
use super::yaml::{self, Budget, OVERRIDE, Yaml, items, pairs, text};

/// Maximum length of a chain of `include` or `extends`. It also ends a cycle.
const MAX_DEPTH: usize = 16;

/// Maximum number of times that a file is read for `include` or `extends`.
const MAX_FILES: usize = 1_000;

/// Maximum number of services, which is that of nodes.
const MAX_SERVICES: usize = 1_000;

/// What the paths and the references of a service are resolved against.
pub(super) struct Project<'a> {
    pub directory: PathBuf,
    /// The name, which may have references.
    pub written_name: String,
    /// The files with the values of variables. The first list that has a variable counts, and in
    /// that list the last file.
    pub env_files: Vec<Vec<PathBuf>>,
    pub interpolator: &'a Interpolator,
    environment: Lookup<'a>,
    /// The values in `env_files`, and the project's name.
    defaults: Values,
}

impl<'a> Project<'a> {
    /// Reads the `env_files`. Those that do not exist count as empty.
    pub fn new(
        directory: PathBuf,
        written_name: String,
        env_files: Vec<Vec<PathBuf>>,
        environment: Lookup<'a>,
        interpolator: &'a Interpolator,
    ) -> Result<Project<'a>, String> {
        let defaults = Values::new();
        let mut project =
            Project { directory, written_name, env_files, interpolator, environment, defaults };
        for files in &project.env_files {
            let mut values = Values::new();
            for file in files {
                let in_file = |problem| format!("{}: {problem}", file.display());
                let text = match env_file::read(file) {
                    Ok(text) => text,
                    // Python's virtual environments are often called `.env`.
                    Err(error) if error.kind() == ErrorKind::NotFound || file.is_dir() => continue,
                    Err(error) => return Err(in_file(error.to_string())),
                };
                let lookup = |name: &str| project.value_of(name);
                env_file::parse(&text, Format::DotEnv, &mut values, &lookup, interpolator)
                    .map_err(in_file)?;
            }
            values.append(&mut project.defaults);
            project.defaults = values;
        }
        let name = project.resolve(&project.written_name.as_str().into())?;
        let is_allowed = |c: &char| c.is_ascii_alphanumeric() || "-_".contains(*c);
        let name: String = text(&name).to_lowercase().chars().filter(is_allowed).collect();
        let name = name.trim_start_matches(['-', '_']).to_owned();
        project.defaults.entry("COMPOSE_PROJECT_NAME".to_owned()).or_insert(name);
        Ok(project)
    }

    /// Returns the current value of a variable.
    pub fn value_of(&self, name: &str) -> Option<String> {
        (self.environment)(name).or_else(|| self.defaults.get(name).cloned())
    }

    /// Returns `value` with the current values in place of its references.
    pub fn resolve(&self, value: &Yaml) -> Result<Yaml, String> {
        self.interpolator.all(value, &|name| self.value_of(name))
    }

    /// Returns the absolute form of a path in the project's files.
    pub fn path(&self, written: &str) -> PathBuf {
        match (written.strip_prefix('~'), self.value_of("HOME")) {
            (Some(rest), Some(home)) => Path::new(&home).join(rest.trim_start_matches('/')),
            _ => self.directory.join(written),
        }
    }
}

/// A service as it is written.
pub(super) struct Definition<'a> {
    pub yaml: Yaml,
    pub project: Rc<Project<'a>>,
}

/// The content of a Compose file and those that it includes.
pub(super) struct ComposeFile<'a> {
    pub written_name: String,
    pub services: BTreeMap<String, Definition<'a>>,
    pub networks: usize,
}

/// Reads `file`, whose path is absolute.
pub(super) fn read<'a>(
    file: &Path,
    environment: Lookup<'a>,
    interpolator: &'a Interpolator,
) -> Result<ComposeFile<'a>, String> {
    let mut reader = Reader::default();
    let content = env_file::read_stream(file).map_err(|error| error.to_string())?;
    let mut model = Yaml::Null;
    reader.add(&mut model, &content)?;
    let directory = file.parent().unwrap_or(file);
    let of_directory = directory.file_name().unwrap_or("system".as_ref()).to_string_lossy();
    let name = model["name"].as_str().map_or(of_directory.replace('$', ""), str::to_owned);
    let env_files = vec![vec![directory.join(".env")]];
    let project =
        Project::new(directory.into(), name.clone(), env_files, environment, interpolator);
    let networks = pairs(&model["networks"]).len();
    let mut compose = ComposeFile { written_name: name, services: BTreeMap::new(), networks };
    reader.collect(&model, &Rc::new(project?), &mut compose, 0)?;
    Ok(compose)
}

#[derive(Default)]
struct Reader {
    budget: Budget,
    files: usize,
}

impl Reader {
    /// Merges the documents in `content` into `model`.
    fn add(&mut self, model: &mut Yaml, content: &str) -> Result<(), String> {
        for document in yaml::parse(content, &mut self.budget)? {
            merge("", model, document);
        }
        Ok(())
    }

    fn add_file(&mut self, model: &mut Yaml, file: &Path) -> Result<(), String> {
        self.files += 1;
        if self.files > MAX_FILES {
            return Err(format!("`include` and `extends` exceed the limit of {MAX_FILES} files"));
        }
        let content = env_file::read(file).map_err(|error| error.to_string());
        let added = content.and_then(|content| self.add(model, &content));
        added.map_err(|problem| format!("{}: {problem}", file.display()))
    }

    /// Adds the services of `model`, and of the files that it includes, to `compose`.
    fn collect<'a>(
        &mut self,
        model: &Yaml,
        project: &Rc<Project<'a>>,
        compose: &mut ComposeFile<'a>,
        depth: usize,
    ) -> Result<(), String> {
        check_depth("include", depth)?;
        for entry in items(&project.resolve(&model["include"])?) {
            let paths = |list| items(list).map(|path| project.path(text(path))).collect();
            let files: Vec<PathBuf> = paths(entry.get("path").unwrap_or(entry));
            let mut included = Yaml::Null;
            for file in &files {
                self.add_file(&mut included, file)?;
            }
            let directory = match entry["project_directory"].as_str() {
                Some(directory) => project.path(directory),
                None => files.first().ok_or("`include` needs a `path`")?.with_file_name(""),
            };
            let mut env_files = project.env_files.clone();
            env_files.push(entry.get("env_file").map_or(vec![directory.join(".env")], paths));
            let name = project.written_name.clone();
            let inner = Project::new(
                directory,
                name,
                env_files,
                project.environment,
                project.interpolator,
            )?;
            self.collect(&included, &Rc::new(inner), compose, depth + 1)?;
        }
        for name in model["services"].as_object().into_iter().flat_map(Map::keys) {
            let own = self
                .extended(name, model, &project.directory, project, 0)
                .map_err(|problem| format!("`services.{name}`: {problem}"))?;
            let mut yaml = compose.services.remove(name).map_or(Yaml::Null, |other| other.yaml);
            merge("", &mut yaml, own);
            apply_tags(&mut yaml);
            compose.services.insert(name.clone(), Definition { yaml, project: Rc::clone(project) });
            if compose.services.len() > MAX_SERVICES {
                return Err(format!("it has more than the limit of {MAX_SERVICES} services"));
            }
        }
        Ok(())
    }

    /// Returns the service `name` of `model`, merged over what it extends. Its paths are relative
    /// to `directory`.
    fn extended(
        &mut self,
        name: &str,
        model: &Yaml,
        directory: &Path,
        project: &Project<'_>,
        depth: usize,
    ) -> Result<Yaml, String> {
        check_depth("extends", depth)?;
        let service = model["services"].get(name).ok_or(format!("there is no service `{name}`"))?;
        let mut service = self.budget.copy(service)?;
        let Some(extends) = service.as_object_mut().and_then(|fields| fields.remove("extends"))
        else {
            return Ok(service);
        };
        let extends = project.resolve(&extends)?;
        let other = text(extends.get("service").unwrap_or(&extends));
        let mut base = match extends["file"].as_str() {
            None => self.extended(other, model, directory, project, depth + 1)?,
            Some(file) => {
                let mut model = Yaml::Null;
                self.add_file(&mut model, &directory.join(file))?;
                let between = Path::new(file).with_file_name("");
                let directory = directory.join(&between);
                let mut base = self.extended(other, &model, &directory, project, depth + 1)?;
                apply_tags(&mut base);
                move_paths(&mut base, &between, project)?;
                base
            }
        };
        merge("", &mut base, service);
        Ok(base)
    }
}

fn check_depth(field: &str, depth: usize) -> Result<(), String> {
    if depth > MAX_DEPTH {
        return Err(format!("`{field}` has a cycle, or more than the limit of {MAX_DEPTH} levels"));
    }
    Ok(())
}

/// Puts `directory` before the relative paths of a service.
fn move_paths(service: &mut Yaml, directory: &Path, project: &Project<'_>) -> Result<(), String> {
    let prefix = Path::new(".").join(directory).join("").to_string_lossy().replace('$', "$$");
    let Some(fields) = service.as_object_mut() else { return Ok(()) };
    if let Some(Yaml::Object(build)) = fields.get_mut("build") {
        build.entry("context").or_insert(".".into());
    }
    for (field, key) in [("build", "context"), ("env_file", "path"), ("volumes", "source")] {
        let entries = match fields.get_mut(field) {
            Some(Yaml::Array(entries)) => &mut entries[..],
            Some(entry) => std::slice::from_mut(entry),
            None => continue,
        };
        for entry in entries {
            // Other sources are the names of volumes.
            let needs_dot = field == "volumes" && entry["type"] != "bind";
            let Some(path) = (if entry.is_string() { Some(entry) } else { entry.get_mut(key) })
            else {
                continue;
            };
            let current = project.resolve(path)?;
            let current = text(&current);
            if current.starts_with('.') || !needs_dot && !current.starts_with(['/', '~']) {
                *path = format!("{prefix}{}", text(path)).into();
            }
        }
    }
    Ok(())
}

/// Merges `over` into `base`, which are the values of `field`, by the rules of Compose.
fn merge(field: &str, base: &mut Yaml, over: Yaml) {
    let is_replaced = ["command", "entrypoint", "test"].contains(&field) && !over.is_object();
    if base.is_null() || is_replaced || over.get(OVERRIDE).is_some() {
        *base = over;
        return;
    }
    if over.is_null() {
        return;
    }
    apply_tags(base);
    *base = match (long_form(field, base.take()), long_form(field, over)) {
        (Yaml::Object(mut entries), Yaml::Object(others)) => {
            for (key, value) in others {
                if field == "environment" {
                    entries.insert(key, value);
                } else {
                    merge(&key, entries.entry(&key).or_insert(Yaml::Null), value);
                }
            }
            Yaml::Object(entries)
        }
        (Yaml::Array(first), Yaml::Array(second)) => Yaml::Array([first, second].concat()),
        (_, over) => over,
    };
}

/// Returns the form in which a field that has several can be merged.
fn long_form(field: &str, value: Yaml) -> Yaml {
    match (field, &value) {
        ("environment" | "depends_on" | "networks", Yaml::Array(_)) => {
            pairs(&value).into_iter().collect()
        }
        ("env_file", Yaml::String(_)) => json!([value]),
        ("build", Yaml::String(_)) => json!({ "context": value }),
        _ => value,
    }
}

/// Replaces each value that has the tag `!override` by itself, and removes those with `!reset`.
fn apply_tags(value: &mut Yaml) {
    if let Some(inner) = value.get_mut(OVERRIDE) {
        *value = inner.take();
    }
    let is_kept = |inner: &mut Yaml| {
        let is_reset = inner.get(OVERRIDE).is_some_and(Yaml::is_null);
        apply_tags(inner);
        !is_reset
    };
    match value {
        Yaml::Array(items) => items.retain_mut(is_kept),
        Yaml::Object(entries) => entries.retain(|_, inner| is_kept(inner)),
        _ => {}
    }
}
