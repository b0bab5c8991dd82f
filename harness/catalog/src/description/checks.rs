//! Validates a description. A mistake is reported at the key that has it: the top level is checked
//! first, so whatever is then wrong with a role is the role's own.
//!
//! What only some uses need, such as `start`, is left to [`Description::check_use`].

use std::collections::BTreeSet;

use labrys_checker::is_path;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::Guarantee;

use super::definitions::{JOIN, Order};
use super::variables::{variables_in_pattern, with_any_values};
use super::{ClientKind, ContainerOptions, Description, OPERATION_VARIABLES, Question, Variables};

type Known = BTreeSet<String>;

impl Description {
    pub(super) fn check(&self) -> Result<(), String> {
        let mut known = Variables::names_of(self);
        known.extend(self.definitions().into_keys().map(str::to_owned));
        self.check_settings()?;
        self.check_availability()?;
        self.check_definitions(&known)?;
        self.check_node(&known)?;
        self.check_client(&known)?;
        self.check_form_cluster(&known)?;
        self.check_roles()
    }

    /// Checks that the description has what a run needs. `ports` are those of the nodes of a
    /// cluster that is already running, and `None` if Labrys starts the nodes.
    pub fn check_use(
        &self,
        ports: Option<&[Option<u16>]>,
        has_workload: bool,
    ) -> Result<(), String> {
        let needs_port = match self.client {
            ClientKind::Protocol { .. } => true,
            ClientKind::Program(_) => has_workload,
            ClientKind::None => false,
        };
        for (node, member) in self.members(ports.map_or(1, <[_]>::len)).iter().enumerate() {
            let role = &member.description;
            let has_port =
                role.port != 0 || ports.is_some_and(|all| matches!(all.get(node), Some(Some(_))));
            let problem = if ports.is_none() && !role.has_command() {
                "`start` has no program. Add it or an `image`, or use --attach for a cluster that \
                 is already running"
            } else if needs_port && member.serves_clients && !has_port {
                "`port` is missing: the port on which a node accepts connections"
            } else {
                continue;
            };
            if member.role.is_empty() {
                return Err(problem.to_owned());
            }
            return Err(format!("`roles.{}`: {problem}", member.role));
        }
        Ok(())
    }

    /// Returns whether a role or a job has something to run.
    pub(super) fn has_command(&self) -> bool {
        self.image.is_some() || self.start.first().is_some_and(|program| !program.is_empty())
    }

    /// Checks the keys that no role can replace.
    fn check_settings(&self) -> Result<(), String> {
        let is_unsupported =
            |name: &&String| is_path(name) || !self.supported_workloads().contains(&name.as_str());
        if let Some(name) = self.models.keys().find(is_unsupported) {
            return Err(format!(
                "`models`: `{name}` is not a built-in workload that is listed in `workloads`"
            ));
        }
        let has_versions = self.upgrade_to.is_some() || self.versions.is_some();
        let varies = self.of_each_role().iter().any(|role| role.variable_program().is_some());
        if has_versions && varies && self.program().is_empty() {
            return Err("`start`: with `versions` or `upgrade-to`, the program cannot be a \
                        variable. Write its name"
                .to_owned());
        }
        let has_only_images = self.program().is_empty() && !self.images().is_empty();
        if self.upgrade_to.is_some() && self.image.is_none() && has_only_images {
            return Err("`upgrade-to` replaces the `image` at the top of the description, and \
                        there is none. Move the image of the roles to upgrade there"
                .to_owned());
        }
        if self.versions.as_ref().is_some_and(|versions| versions.install.is_empty()) {
            return Err("`versions`: `install` has no program".to_owned());
        }
        if self.exits.removed.as_ref().is_some_and(|text| text.trim().is_empty()) {
            return Err("`exits.removed` is empty, so every exit with code 0 would count as \
                        expected. Give the text that a removed node logs"
                .to_owned());
        }
        if let Some(time) = self.failover_time.as_ref()
            && self.failover(&[]).is_none()
        {
            return Err(format!(
                "`failover-time`: `{time}` is not a duration. Use e.g. `2s`, or the name of an \
                 option with a default, as in `{{timeout}}ms`"
            ));
        }
        let is_unknown =
            |level: &&String| Level::named(level).is_none() && Guarantee::named(level).is_none();
        if let Some(level) = self.consistency.iter().find(is_unknown) {
            return Err(format!(
                "`consistency`: unknown isolation level `{level}`. See docs/transactions.md"
            ));
        }
        self.commands(&Variables::default())
            .map_err(|error| format!("`commands`: {}", error.message()))?;
        // These are needed before there are nodes.
        let own = Known::from(["system".to_owned()]);
        check_variables("python-packages", &self.python_packages, &own)?;
        check_variables("needs", &self.needs, &own)?;
        let directories = self.program_directories.iter().map(|it| it.display().to_string());
        check_variables("program-directories", &directories.collect::<Vec<_>>(), &own)?;
        check_variables("upgrade-to", &self.upgrade_to, &self.variables_of_images())?;
        let of_version = Known::from(["system", "program"].map(str::to_owned));
        check_spelling("version", self.version.iter().flatten(), &of_version)
    }

    /// Checks the tables that define variables, and other top-level keys that use them.
    fn check_definitions(&self, known: &Known) -> Result<(), String> {
        if let Some(cycle) = Order::of(&self.definitions()).cycle {
            let chain = cycle.join("}` uses `{");
            return Err(format!("`{{{chain}}}` uses `{{{}}}`, so it has no value", cycle[0]));
        }
        let has_join = self.join.is_some() || self.roles.values().any(|role| role.join.is_some());
        let is_defined = self.words.contains_key(JOIN)
            || self.lists.contains_key(JOIN)
            || self.options.contains_key(JOIN);
        if has_join && is_defined {
            return Err("`join`: another variable has the name `{join}`. Rename that".to_owned());
        }
        for (name, list) in &self.lists {
            check_spelling(&format!("lists.{name}"), [&list.each], known)?;
        }
        for (name, line) in &self.words {
            check_spelling(&format!("words.{name}"), line, known)?;
        }
        let mut of_options = known.clone();
        of_options.extend(["name", "value"].map(str::to_owned));
        for (name, option) in &self.options {
            let texts = option.arguments.iter().chain(&option.default);
            check_spelling(&format!("options.{name}"), texts, &of_options)?;
        }
        check_spelling("other-options", &self.other_options, &of_options)?;
        check_spelling("clock-arguments", self.clock_arguments.iter().flatten(), known)?;
        for (name, state) in &self.states {
            state.check(name)?;
            let key = format!("states.{name}");
            check_spelling(&key, state.command.iter().flatten().chain(&state.file), known)?;
            state.log.iter().try_for_each(|pattern| check_pattern(&key, pattern, known))?;
        }
        self.logs.written().try_for_each(|(key, pattern)| check_pattern(key, pattern, known))
    }

    /// Checks the keys that say what a node or a job runs.
    pub(super) fn check_command(&self, known: &Known) -> Result<(), String> {
        if self.images().is_empty() && self.container != ContainerOptions::default() {
            return Err("`container` needs an `image`".to_owned());
        }
        check_variables("image", &self.image, &self.variables_of_images())?;
        let ContainerOptions { entrypoint, volumes, mounts, copies, shared, .. } = &self.container;
        for name in shared.values() {
            labrys_sanitize::fs::check_name(&Variables::samples(known).fill(name))
                .map_err(|problem| format!("`container.shared`: {problem}"))?;
        }
        let sources = mounts.values().chain(copies.values());
        let of_container = entrypoint.iter().flatten().chain(volumes).chain(sources);
        check_variables("container", of_container, known)?;
        check_variables("start", &self.start, known)?;
        for (name, value) in &self.environment {
            check_spelling(&format!("environment.{name}"), [value], known)?;
        }
        for (name, text) in &self.files {
            check_spelling(&format!("files.{name}"), [name, text], known)?;
        }
        for (name, values) in &self.member_variables {
            check_spelling(&format!("variables.{name}"), values, known)?;
        }
        Ok(())
    }

    /// Checks the keys of a node.
    pub(super) fn check_node(&self, known: &Known) -> Result<(), String> {
        self.check_command(known)?;
        check_variables("join", self.join.iter().flatten(), known)?;
        check_variables("host-names", &self.host_names, known)?;
        check_variables("logs.files", &self.logs.files, known)?;
        for (key, question) in [("ready", &self.ready), ("leads", &self.leads)] {
            check_lines(key, question.as_ref().and_then(Question::command), known)?;
            let Some(Question::Requests(requests)) = question else { continue };
            for request in requests {
                check_variables(key, request.get.iter().chain([&request.send]), known)?;
                request.check().map_err(|problem| format!("`{key}`: {problem}"))?;
                check_pattern_variables(key, &request.expect, known)?;
                regex::bytes::Regex::new(&with_any_values(&request.expect))
                    .map_err(|error| format!("`{key}`: {error}"))?;
            }
        }
        check_variables("login", self.login.texts(), known)?;
        self.login.check()?;
        if self.user.as_ref().is_some_and(|user| ["", "0", "root"].contains(&&**user)) {
            return Err("`user` must not be root, which nodes are without it. Use `nobody`".into());
        }
        if self.user.is_some() && self.image.is_some() {
            return Err(
                "`user` is for installed programs. For an image, set `container.user`".into()
            );
        }
        check_lines("digest", &self.digest, known)?;
        check_lines("prepare", &self.prepare, known)
    }

    pub(super) fn check_form_cluster(&self, known: &Known) -> Result<(), String> {
        check_lines("form-cluster", &self.form_cluster, known)
    }

    pub(super) fn check_client(&self, known: &Known) -> Result<(), String> {
        check_lines("other-client", &self.other_client, known)?;
        match &self.client {
            ClientKind::Program(line) => check_lines("client", [line], known),
            ClientKind::Protocol { settings, .. } => {
                let mut known = known.clone();
                known.extend(OPERATION_VARIABLES.map(str::to_owned));
                check_variables("client", strings_in(settings), &known)
            }
            ClientKind::None => Ok(()),
        }
    }

    /// Images are fetched before there are nodes.
    fn variables_of_images(&self) -> Known {
        let with_default = self.options.iter().filter(|(_, option)| option.default.is_some());
        with_default.map(|(name, _)| name.clone()).chain(["system".to_owned()]).collect()
    }
}

fn check_lines<'a>(
    key: &str,
    lines: impl IntoIterator<Item = &'a Vec<String>>,
    known: &Known,
) -> Result<(), String> {
    for line in lines {
        if line.is_empty() {
            return Err(format!("`{key}`: a command has no program"));
        }
        check_variables(key, line, known)?;
    }
    Ok(())
}

/// Refuses an unknown variable in the `texts` of a key.
fn check_variables<'a>(
    key: &str,
    texts: impl IntoIterator<Item = &'a String>,
    known: &Known,
) -> Result<(), String> {
    for text in texts {
        if let Some(unknown) = Variables::unknown_in(text, known) {
            let problem = unknown_variable(key, &unknown, text, known);
            return Err(format!("{problem}. To keep the braces, double them"));
        }
    }
    Ok(())
}

/// Refuses a misspelt variable in `texts`, in which braces may also mean something else.
fn check_spelling<'a>(
    key: &str,
    texts: impl IntoIterator<Item = &'a String>,
    known: &Known,
) -> Result<(), String> {
    let checked = texts.into_iter().try_for_each(|text| Variables::check_spelling(text, known));
    checked.map_err(|problem| format!("`{key}`: {problem}"))
}

fn check_pattern(key: &str, pattern: &str, known: &Known) -> Result<(), String> {
    check_pattern_variables(key, pattern, known)?;
    let compiled = regex::Regex::new(&with_any_values(pattern));
    compiled.map(drop).map_err(|error| format!("`{key}`: {error}"))
}

fn check_pattern_variables(key: &str, pattern: &str, known: &Known) -> Result<(), String> {
    let Some(unknown) = variables_in_pattern(pattern).find(|name| !known.contains(*name)) else {
        return Ok(());
    };
    let problem = unknown_variable(key, unknown, pattern, known);
    Err(format!("{problem}. To match a brace, write `\\{{`"))
}

fn unknown_variable(key: &str, name: &str, text: &str, known: &Known) -> String {
    let known = known.iter().cloned().collect::<Vec<_>>().join(", ");
    format!("`{key}`: unknown variable `{{{name}}}` in `{text}`. Known: {known}")
}

fn strings_in(value: &toml::Value) -> Vec<&String> {
    match value {
        toml::Value::String(text) => vec![text],
        toml::Value::Array(items) => items.iter().flat_map(strings_in).collect(),
        toml::Value::Table(fields) => fields.values().flat_map(strings_in).collect(),
        _ => Vec::new(),
    }
}
