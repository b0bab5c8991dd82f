//! The variables that a description defines: options, the variables of roles, lists and words. Each
//! may use any other, so they get their values in the order of their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use labrys_host::variables_in;
use labrys_sanitize::secrets;

use super::{Description, Member, Variables};

/// The variable for [`Description::join`].
pub(super) const JOIN: &str = "join";

/// The texts from which each variable is made.
pub(super) type Definitions<'a> = BTreeMap<&'a str, Vec<&'a String>>;

/// A depth-first search, which lists each variable after those that it uses.
#[derive(Default)]
pub(super) struct Order<'a> {
    pub names: Vec<&'a str>,
    /// The first chain of variables that leads back to its start.
    pub cycle: Option<Vec<&'a str>>,
    path: Vec<&'a str>,
}

impl<'a> Order<'a> {
    pub fn of(definitions: &Definitions<'a>) -> Order<'a> {
        let mut order = Order::default();
        definitions.keys().for_each(|name| order.visit(name, definitions));
        order
    }

    fn visit(&mut self, name: &'a str, definitions: &Definitions<'a>) {
        let Some(texts) = definitions.get(name) else { return };
        if let Some(start) = self.path.iter().position(|other| *other == name) {
            self.cycle.get_or_insert_with(|| self.path[start..].to_vec());
            return;
        }
        if self.names.contains(&name) {
            return;
        }
        self.path.push(name);
        for used in texts.iter().flat_map(|text| variables_in(text)) {
            // A definition may build on the variable of Labrys that it replaces.
            if used != name || !Variables::is_built_in(name) {
                self.visit(used, definitions);
            }
        }
        self.path.pop();
        self.names.push(name);
    }
}

impl Description {
    /// Returns the definitions of the description and all its roles. Options have their defaults.
    pub(super) fn definitions(&self) -> Definitions<'_> {
        let mut definitions = Definitions::new();
        let roles = self.roles.values().chain(self.jobs.values());
        let of_roles = roles.flat_map(|role| &role.variables);
        for (name, texts) in self.words.iter().chain(&self.member_variables).chain(of_roles) {
            definitions.entry(name).or_default().extend(texts);
        }
        for (name, option) in &self.options {
            definitions.entry(name).or_default().extend(&option.default);
        }
        for (name, list) in &self.lists {
            definitions.entry(name).or_default().push(&list.each);
        }
        for join in self.roles.values().flat_map(|role| &role.join).chain(&self.join) {
            definitions.entry(JOIN).or_default().extend(join);
        }
        definitions
    }

    /// Returns the variables in `texts`, and those from which they are made.
    pub fn variables_behind<'a>(&'a self, texts: &'a [String]) -> BTreeSet<&'a str> {
        let definitions = self.definitions();
        let mut pending: Vec<&String> = texts.iter().collect();
        let mut found = BTreeSet::new();
        while let Some(text) = pending.pop() {
            for name in variables_in(text).filter(|name| found.insert(*name)) {
                pending.extend(definitions.get(name).into_iter().flatten());
            }
        }
        found
    }

    /// Returns `start`, followed by `{join}` unless that has another place.
    pub fn start_line(&self) -> Vec<String> {
        let mut line = self.start.clone();
        let placeholder = format!("{{{JOIN}}}");
        let has_place = self.mentions(&placeholder)
            || self.container.entrypoint.iter().flatten().any(|word| word.contains(&placeholder));
        if self.join.is_some() && !has_place {
            line.push(placeholder);
        }
        line
    }

    /// Adds the defined variables to `all`, which has the built-in ones of each of the `members`.
    /// Those after the first `founders` are spares.
    pub fn define_variables(
        &self,
        members: &[Member],
        founders: usize,
        options: &BTreeMap<String, String>,
        all: &mut [Variables],
    ) {
        let mut definitions = self.definitions();
        for (name, value) in options {
            definitions.entry(name).or_default().push(value);
        }
        for program in members.iter().filter_map(|member| member.description.variable_program()) {
            definitions.entry("program").or_default().push(program);
        }
        for name in Order::of(&definitions).names {
            for (node, variables) in all.iter_mut().enumerate() {
                if let Some(value) = options.get(name) {
                    variables.set(name, option_value(value, variables));
                }
                let member = &members[node];
                let place = members[..node].iter().filter(|it| it.group == member.group).count();
                member.description.define_own(name, place, variables);
            }
            let Some(list) = self.lists.get(name) else { continue };
            let entries: Vec<String> = all.iter().map(|node| node.fill(&list.each)).collect();
            for (node, variables) in all.iter_mut().enumerate() {
                let is_listed = |other: &usize| {
                    // A spare knows of the spares before it, which have probably been added.
                    if *other >= founders && *other > node {
                        return false;
                    }
                    if list.only_others && *other == node {
                        return false;
                    }
                    if list.only_group && members[*other].group != members[node].group {
                        return false;
                    }
                    list.role.as_ref().is_none_or(|role| members[*other].is_in(role))
                };
                let listed = (0..members.len()).filter(is_listed).map(|other| &*entries[other]);
                variables.set(name, listed.collect::<Vec<_>>().join(&list.separator));
            }
        }
    }

    /// Sets the variables of a job anew, in a copy of those of a node.
    pub fn define_job_variables(&self, variables: &mut Variables) {
        for name in Order::of(&self.definitions()).names {
            self.define_own(name, 0, variables);
        }
    }

    /// Sets the variable `name` of the node at `place` in its group, if that needs no other node.
    fn define_own(&self, name: &str, place: usize, variables: &mut Variables) {
        if let Some(value) = self.member_variables.get(name).and_then(|values| values.get(place)) {
            variables.set(name, variables.fill(value));
        }
        if let Some(line) = self.words.get(name) {
            variables.set_line(name, line);
        } else if name == JOIN && self.join.is_some() {
            let line = self.join.as_deref().unwrap_or_default();
            variables.set_line(name, if place == 0 { &[] } else { line });
        }
        if let ("program", Some(program)) = (name, self.variable_program()) {
            let words = variables.fill_line(std::slice::from_ref(program));
            let program = words.into_iter().next().unwrap_or_default();
            if super::is_among_files(&program) {
                variables.set(name, variables.fill("{system}/") + &program);
            } else {
                variables.set(name, program);
            }
        }
    }
}

/// Expands the value of an option. It may be any text, so braces stay unless one of them is a
/// variable. A secret stays too, because what it became would not be concealed.
fn option_value(value: &str, variables: &Variables) -> String {
    let has_variable = variables_in(value).any(|name| variables.get(name).is_some());
    if has_variable && secrets::conceal(value) == value {
        variables.fill(value)
    } else {
        value.to_owned()
    }
}
