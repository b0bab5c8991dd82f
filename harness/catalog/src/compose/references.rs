//! [`References`]: the settings of a service that a description keeps as Compose writes them.
//!
//! Their values may be secret, and differ from machine to machine. So the translation sets them
//! aside, and they are translated each time that the description is loaded.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use labrys_sort::SharedSort as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Map;
use toml::Table;

use super::interpolate::{Interpolator, Lookup, Occasion, has_reference};
use super::paths::{real, relative};
use super::project::Project;
use super::service::{Context, Service, tcp_port};
use super::stand_in::Places;
use super::yaml::{Yaml, items, pairs, text};
use super::{merge, stand_in};
use crate::description::{Description, Role, THIS_MACHINE};

/// The fields that are kept if they have a reference. Those of one list go together.
const KEPT: [&[&str]; 7] = [
    &["image"],
    &["command"],
    &["entrypoint"],
    &["user"],
    &["working_dir"],
    &["healthcheck"],
    &["hostname", "container_name", "networks"],
];

/// The settings of a role that refer to variables or env files, as a Compose file has them. Each
/// run resolves them as `docker compose config` does, and they replace the role's own fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct References {
    /// The directory of the Compose file, relative to the description.
    pub directory: PathBuf,
    /// The name of the Compose project.
    pub name: String,
    /// The files with the variables that are not in the environment, if not `.env` in `directory`.
    /// The first list that has a variable counts, and in that list the last file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env_files: Option<Vec<Vec<PathBuf>>>,
    /// The settings of each service. Several are the members of the role, in numerical order.
    pub services: BTreeMap<String, Map<String, Yaml>>,
    /// The variables that resolving these settings has looked up.
    #[serde(skip)]
    pub variables: LookedUp,
}

/// Variables of a Compose project, each with its value if it is set. The values may be secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LookedUp(pub BTreeMap<String, Option<String>>);

impl std::fmt::Debug for LookedUp {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.0.keys()).finish()
    }
}

/// The fields that the references of each role and job have resolved to.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Resolved(BTreeMap<String, Table>);

impl std::fmt::Debug for Resolved {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.0.keys()).finish()
    }
}

static ADOPTED: OnceLock<Resolved> = OnceLock::new();

impl Resolved {
    /// Makes this process take these values for those of the description that it loads. It is for
    /// a process in the simulator, which sees neither the user's variables nor all of their files.
    pub fn adopt(self) {
        ADOPTED.get_or_init(|| self);
    }
}

/// Removes the settings with references from a service, and returns them.
pub(super) fn take(service: &mut Yaml) -> Map<String, Yaml> {
    let mut kept = Map::new();
    let written = service.clone();
    let Some(fields) = service.as_object_mut() else { return kept };
    let mut names: Vec<&str> = KEPT
        .into_iter()
        .filter(|group| group.iter().any(|field| has_reference(&written[field])))
        .flatten()
        .copied()
        .collect();
    // The machine's side of a port does not matter.
    let mut ports = items(&written["ports"]).chain(items(&written["expose"]));
    if ports.any(|entry| has_reference(entry) && tcp_port(entry).is_none()) {
        names.extend(["ports", "expose"]);
    }
    kept.extend(names.into_iter().filter_map(|name| fields.remove_entry(name)));

    let environment = &written["environment"];
    let is_passed_on = pairs(environment).iter().any(|(_, value)| value.is_none());
    if is_passed_on || has_reference(environment) || items(&written["env_file"]).count() > 0 {
        kept.extend(fields.remove_entry("env_file"));
        fields.remove("environment");
        // As a list, because TOML has no null.
        let entry = |(name, value): (&str, Option<&str>)| {
            value.map_or(name.to_owned(), |value| format!("{name}={value}"))
        };
        kept.insert("environment".to_owned(), pairs(environment).into_iter().map(entry).collect());
    }
    if let Some(Yaml::Array(volumes)) = fields.get_mut("volumes")
        && volumes.iter().any(has_reference)
    {
        let taken = volumes.extract_if(.., |entry| has_reference(entry)).collect();
        kept.insert("volumes".to_owned(), taken);
    }
    kept.retain(|_, value| !value.is_null());
    kept.values_mut().for_each(replace_nulls);
    kept
}

/// Replaces each null, such as that of a network without settings, by an empty mapping.
pub(super) fn replace_nulls(value: &mut Yaml) {
    match value {
        Yaml::Null => *value = Map::new().into(),
        Yaml::Array(items) => items.iter_mut().for_each(replace_nulls),
        Yaml::Object(entries) => entries.values_mut().for_each(replace_nulls),
        _ => {}
    }
}

impl References {
    /// Returns the references of a role's services, if they have any.
    pub(super) fn of(services: &[Service<'_>], description: &Path) -> Option<References> {
        if services.iter().all(|service| service.references.is_empty()) {
            return None;
        }
        let project = &services[0].project;
        let is_usual = project.env_files == [[project.directory.join(".env")]];
        // The file itself may be a link, whose target differs from machine to machine.
        let moved = |file: &PathBuf| {
            let directory = relative(&file.with_file_name(""), description);
            directory.join(file.file_name().unwrap_or_default())
        };
        let env_files = project.env_files.iter().map(|files| files.iter().map(moved).collect());
        let settings = |service: &Service<'_>| (service.name.clone(), service.references.clone());
        Some(References {
            directory: relative(&project.directory, description),
            name: project.written_name.clone(),
            env_files: (!is_usual).then(|| env_files.collect()),
            services: services.iter().map(settings).collect(),
            variables: LookedUp::default(),
        })
    }

    /// Returns the fields of `role` that these references stand for now, and the variables
    /// behind them.
    fn resolve(
        &self,
        role: &Role,
        description: &Path,
        environment: Lookup<'_>,
        interpolator: &Interpolator,
    ) -> Result<(Table, LookedUp), String> {
        // Each lookup asks the environment first.
        let names = RefCell::new(BTreeSet::new());
        let environment = &|name: &str| {
            names.borrow_mut().insert(name.to_owned());
            environment(name)
        };
        let absolute = |path: &PathBuf| real(&description.join(path));
        let directory = absolute(&self.directory);
        let env_files = match &self.env_files {
            Some(lists) => lists.iter().map(|files| files.iter().map(absolute).collect()).collect(),
            None => vec![vec![directory.join(".env")]],
        };
        let project =
            Project::new(directory, self.name.clone(), env_files, environment, interpolator)?;
        let context = Context {
            project: &project,
            description,
            replicas: if self.services.len() == 1 { role.count } else { 1 },
            is_from_source: role.image.as_deref() == Some(THIS_MACHINE),
        };
        let mut services: Vec<_> = self.services.iter().collect();
        services.shared_sort_by_key(|(name, _)| (name.len(), *name));
        let mut members = Vec::new();
        for (name, settings) in services {
            let mut fields = context.resolve(name, settings)?.fields;
            if let Some(system) = &role.system {
                stand_in::adapt(&mut fields, system, description, &mut Places::default())
                    .map_err(|setting| format!("the installed {system} cannot apply {setting}"))?;
            }
            members.push(fields);
        }
        let fields = merge::merge_members(&members, role.variables.len()).map_err(|field| {
            format!("`{field}` differs too much among its services. Translate the file again")
        })?;
        let with_value = |name: String| (name.clone(), project.value_of(&name));
        Ok((fields, LookedUp(names.take().into_iter().map(with_value).collect())))
    }
}

/// Resolves the references of a description in `directory`, and fills in their fields.
pub(crate) fn resolve(description: &mut Description, directory: &Path) -> Result<(), String> {
    let environment = |name: &str| std::env::var(name).ok();
    resolve_with(description, directory, &environment, &Interpolator::new(Occasion::Run))
}

pub(super) fn resolve_with(
    description: &mut Description,
    directory: &Path,
    environment: Lookup<'_>,
    interpolator: &Interpolator,
) -> Result<(), String> {
    for (table, roles) in [("roles", &mut description.roles), ("jobs", &mut description.jobs)] {
        for (name, role) in roles {
            let Some(references) = &role.compose else { continue };
            let key = format!("{table}.{name}.compose");
            let in_role = |problem| format!("`{key}`: {problem}");
            let (fields, variables) = match ADOPTED.get().and_then(|adopted| adopted.0.get(&key)) {
                // The secrets among the variables have come with the environment.
                Some(fields) => (fields.clone(), LookedUp::default()),
                None => references
                    .resolve(role, directory, environment, interpolator)
                    .map_err(in_role)?,
            };
            role.compose = Some(References { variables, ..references.clone() });
            fill_in(role, fields.clone().try_into().expect("a translation has a role's fields"));
            description.resolved.0.insert(key, fields);
        }
    }
    Ok(())
}

/// Gives `role` the fields that `resolved` has.
fn fill_in(role: &mut Role, resolved: Role) {
    role.image = resolved.image.or(role.image.take());
    role.port = resolved.port.or(role.port);
    role.ready = resolved.ready.or(role.ready.take());
    role.host_names = resolved.host_names.or(role.host_names.take());
    role.arguments.extend(resolved.arguments);
    role.environment.extend(resolved.environment);
    role.variables.extend(resolved.variables);
    if let Some(command) = resolved.start {
        role.start = Some(Vec::new());
        role.container.get_or_insert_default().command = Some(command);
    }
    if let Some(resolved) = resolved.container {
        let own = role.container.get_or_insert_default();
        own.entrypoint = resolved.entrypoint.or(own.entrypoint.take());
        own.user = resolved.user.or(own.user.take());
        own.working_directory = resolved.working_directory.or(own.working_directory.take());
        own.volumes.extend(resolved.volumes);
        own.mounts.extend(resolved.mounts);
        own.copies.extend(resolved.copies);
    }
}

/// Returns the settings of a service whose references only the import resolves, because they
/// decide which roles there are.
pub(super) fn fixed_at_import(service: &Yaml) -> Vec<String> {
    let deploy = &service["deploy"];
    let settings = ["build", "depends_on", "restart", "scale"].map(|name| (name, &service[name]));
    let of_deploy = ["replicas", "restart_policy"].map(|name| (name, &deploy[name]));
    let is_fixed = |name: &str, value: &Yaml| match name {
        // Its `args` are of no use without a build.
        "build" if text(value).is_empty() => {
            ["context", "dockerfile", "target"].iter().any(|key| has_reference(&value[key]))
        }
        _ => has_reference(value),
    };
    let fixed = settings.into_iter().chain(of_deploy).filter(|(name, value)| is_fixed(name, value));
    fixed.map(|(name, _)| format!("`{name}`")).collect()
}
