//! [`Role`]: a kind of node in a system whose nodes differ, such as gateways, shards and a
//! coordinator.
//!
//! A role has `groups` groups of `count` nodes each. A group is the unit of replication: it has its
//! own leader and its own majority. Nodes are numbered in the order in which they start: by the
//! role's `order`, then by its name. They are named after their group: `db` if it has one node, and
//! otherwise `db-1`, `db-2` and so on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use labrys_faults::types::{Group, is_reserved};
use labrys_sort::{InsertAll as _, SharedSort as _};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{ContainerOptions, Description, List, Question, RestartPolicy, Variables, comma};
use crate::compose::References;
use crate::embedded::{DIRECTORIES, ROLE};

/// A kind of node. A missing field inherits its value from the top level of the description.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Role {
    /// A shipped system, of which the role is one node: `postgresql`, `mariadb`, `redis`,
    /// `rabbitmq`, `etcd`, `s3`, or `labrys-store`, which can have more. It starts before the other
    /// roles.
    pub system: Option<String>,
    /// Further arguments for the server of its `system`.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// The number of nodes in each group.
    #[serde(default = "one")]
    pub count: usize,
    /// The number of groups. If there are several, they are named `ROLE-1`, `ROLE-2` and so on.
    #[serde(default = "one")]
    pub groups: usize,
    /// Roles start in ascending order, each once the nodes of all earlier ones are up.
    #[serde(default)]
    pub order: i64,
    /// Whether clients connect to these nodes. If no role sets this, clients connect to all nodes.
    #[serde(default)]
    pub clients: bool,
    /// Replaces [`Description::start`] for this role.
    pub start: Option<Vec<String>>,
    /// Replaces [`Description::join`] for this role.
    pub join: Option<Vec<String>>,
    /// Replaces [`Description::user`] for this role.
    pub user: Option<String>,
    /// Replaces [`Description::install`] for this role.
    pub install: Option<String>,
    /// The further programs of its `system`.
    #[serde(skip)]
    pub needs: Vec<String>,
    /// Replaces [`Description::restart`] for this role.
    pub restart: Option<RestartPolicy>,
    /// Replaces [`Description::image`] for this role.
    pub image: Option<String>,
    /// Replaces [`Description::container`] for this role.
    pub container: Option<ContainerOptions>,
    /// Replaces [`Description::host_names`] for this role.
    pub host_names: Option<Vec<String>>,
    /// Variables that have one value for each member of a group.
    #[serde(default)]
    pub variables: BTreeMap<String, Vec<String>>,
    /// Replaces [`Description::port`] for this role. A role without clients needs none.
    pub port: Option<u16>,
    /// Replaces [`Description::ready`] for this role.
    pub ready: Option<Question>,
    /// Replaces [`Description::leads`] for this role.
    pub leads: Option<Question>,
    /// Replaces [`Description::digest`] for this role.
    pub digest: Option<Vec<String>>,
    /// Replaces [`Description::prepare`] for this role.
    pub prepare: Option<Vec<Vec<String>>>,
    /// Further files; see [`Description::files`].
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Further variables; see [`Description::environment`].
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// Settings from a Compose file that refer to variables or env files.
    pub compose: Option<References>,
}

fn one() -> usize {
    1
}

/// Returns the descriptions of the built-in systems that can be a role of another system, by name.
fn shipped_roles() -> BTreeMap<&'static str, &'static str> {
    let role = |directory: &include_dir::Dir<'static>| {
        let file = DIRECTORIES.get_file(directory.path().join(ROLE))?;
        Some((directory.path().to_str()?, file.contents_utf8()?))
    };
    DIRECTORIES.dirs().filter_map(role).collect()
}

/// Maximum number of nodes in all roles together; the limit of `--nodes` applies too.
const MAX_NODES: usize = 1_000;

/// A node's role and group in the cluster.
#[derive(Clone, Debug)]
pub struct Member {
    /// The name of its role; empty in a system without roles.
    pub role: String,
    /// The name of its group, which is that of its role if there is only one group.
    pub group: String,
    /// The number of its group within the role, from 1.
    pub group_number: usize,
    /// Its place in the order in which the roles start.
    pub order: i64,
    /// Whether clients connect to it.
    pub serves_clients: bool,
    /// The description with the role's fields in place of the common ones.
    pub description: Description,
}

impl Description {
    /// Fills in the roles that are shipped systems, and adds the variables with each role's
    /// address.
    pub(super) fn complete_roles(&mut self) -> Result<(), String> {
        let taken = Variables::names_of(self);
        for (name, role) in &mut self.roles {
            for (variable, each) in
                [(name.clone(), "{address}:{port}"), (format!("{name}-address"), "{address}")]
            {
                if !taken.contains(&variable) && !role.variables.contains_key(&variable) {
                    self.lists.insert(
                        variable,
                        List {
                            each: each.to_owned(),
                            role: Some(name.clone()),
                            separator: comma(),
                            only_others: false,
                            only_group: false,
                        },
                    );
                }
            }
            let Some(system) = &role.system else { continue };
            let shipped = shipped_roles();
            let known: Vec<_> = shipped.keys().copied().collect();
            let text = shipped.get(system.as_str()).ok_or_else(|| {
                format!("`roles.{name}`: {}", labrys_config::unknown_name("system", system, &known))
            })?;
            let own: Description = toml::from_str(text).map_err(|error| error.to_string())?;
            // Only a system that lists its peers can form a cluster.
            if role.count > 1 && own.lists.is_empty() || role.image.is_some() {
                return Err(format!(
                    "`roles.{name}`: a `system` is one installed node. For a cluster or an image, \
                     describe the role yourself"
                ));
            }
            role.start.get_or_insert(own.start).extend(role.arguments.iter().cloned());
            role.port.get_or_insert(own.port);
            role.user = role.user.take().or(own.user);
            role.prepare.get_or_insert(own.prepare);
            role.ready = role.ready.take().or(own.ready);
            role.leads = role.leads.take().or(own.leads);
            self.lists.extend(own.lists);
            role.files = own.files.into_iter().chain(role.files.clone()).collect();
            role.environment =
                own.environment.into_iter().chain(role.environment.clone()).collect();
            role.order -= i64::from(role.order == 0);
            self.needs.extend(own.needs.clone());
            role.needs = own.needs;
            // The server may be one that `labrys system install` provides.
            let in_cache = |place: PathBuf| crate::load::cache().join(place);
            self.program_directories.extend(own.program_directories.into_iter().map(in_cache));
            role.install = role.install.take().or(own.install);
        }
        Ok(())
    }

    /// Returns whether the system is a service rather than a replicated store: it has several
    /// roles, and each has fewer than three nodes per group or has a restart policy.
    pub fn is_service(&self) -> bool {
        self.roles.len() > 1
            && self.roles.values().all(|role| role.count < 3 || role.restart.is_some())
    }

    /// Returns the names of the nodes on this machine. `nodes` is the size of a cluster without
    /// roles.
    pub fn node_names(&self, nodes: usize) -> Vec<String> {
        if self.roles.is_empty() {
            return labrys_config::inventory::numbered_names(nodes);
        }
        let names = |members: &[Member]| match members {
            [only] => vec![only.group.clone()],
            _ => (1..)
                .zip(members)
                .map(|(number, member)| format!("{}-{number}", member.group))
                .collect(),
        };
        self.members(0).chunk_by(|a, b| a.group == b.group).flat_map(names).collect()
    }

    /// Returns the number of nodes that the roles have together; `None` without roles.
    pub fn node_count(&self) -> Option<usize> {
        let counts = self.roles.values().map(|role| role.count.saturating_mul(role.groups));
        counts.reduce(usize::saturating_add)
    }

    /// Returns how many nodes of a cluster of this size serve clients.
    pub fn client_node_count(&self, nodes: usize) -> usize {
        let serving = self.roles.values().filter(|role| role.clients);
        serving.map(|role| role.count * role.groups).reduce(usize::saturating_add).unwrap_or(nodes)
    }

    /// Returns the role and group of each node. `nodes` is the size of a cluster without roles.
    pub fn members(&self, nodes: usize) -> Vec<Member> {
        let has_frontend = self.roles.values().any(|role| role.clients);
        let mut members = Vec::new();
        for (name, role) in &self.roles {
            for group_number in 1..=role.groups {
                let group =
                    if role.groups == 1 { name.clone() } else { format!("{name}-{group_number}") };
                let member = Member {
                    role: name.clone(),
                    group,
                    group_number,
                    order: role.order,
                    serves_clients: role.clients || !has_frontend,
                    description: self.of_role(role),
                };
                members.extend(std::iter::repeat_n(member, role.count));
            }
        }
        members.shared_sort_by_key(|member| member.order);
        let plain = Member {
            role: String::new(),
            group: String::new(),
            group_number: 1,
            order: 0,
            serves_clients: true,
            description: self.clone(),
        };
        if members.is_empty() { vec![plain; nodes] } else { members }
    }

    /// Returns the groups, given the names of all nodes; nothing without roles.
    pub fn groups(&self, nodes: &[String]) -> Vec<Group> {
        let members = self.members(0);
        let named: Vec<(&Member, &String)> = members.iter().zip(nodes).collect();
        let group = |members: &[(&Member, &String)]| Group {
            name: members[0].0.group.clone(),
            role: members[0].0.role.clone(),
            nodes: members.iter().map(|(_, node)| (*node).clone()).collect(),
            has_known_leader: members[0].0.description.leads.is_some(),
        };
        named.chunk_by(|a, b| a.0.group == b.0.group && a.0.role == b.0.role).map(group).collect()
    }

    /// Returns one description for each role, or this one if there are no roles.
    pub(crate) fn of_each_role(&self) -> Vec<Description> {
        if self.roles.is_empty() {
            vec![self.clone()]
        } else {
            self.roles.values().map(|role| self.of_role(role)).collect()
        }
    }

    /// Returns this description with the fields of `role` in place of the common ones.
    pub fn of_role(&self, role: &Role) -> Description {
        let role = role.clone();
        let mut description = Description { roles: BTreeMap::new(), ..self.clone() };
        if role.system.is_some() {
            // The top-level fields describe the user's own programs, so a built-in system does not
            // inherit them.
            (description.image, description.leads, description.digest, description.other_options) =
                (None, None, None, None);
            (description.container, description.restart, description.join) = Default::default();
            (description.user, description.login) = Default::default();
            description.options.values_mut().for_each(|option| option.arguments.clear());
        }
        description.restart = role.restart.unwrap_or(description.restart);
        description.start = role.start.unwrap_or(description.start);
        description.image = role.image.or(description.image);
        if description.image.is_none() {
            // The top-level settings are for the roles that have images.
            description.container = ContainerOptions::default();
        } else {
            description.user = None;
        }
        description.user = role.user.or(description.user);
        description.container = role.container.unwrap_or(description.container);
        // A text that the roles share may have `{join}`, although only some have arguments for it.
        let has_join = self.join.is_some() || self.roles.values().any(|role| role.join.is_some());
        description.join = role.join.or(description.join).or(has_join.then(Vec::new));
        description.install = role.install.or(description.install);
        description.host_names = role.host_names.unwrap_or(description.host_names);
        description.member_variables = role.variables;
        description.port = role.port.unwrap_or(description.port);
        description.ready = role.ready.or(description.ready);
        description.leads = role.leads.or(description.leads);
        description.digest = role.digest.or(description.digest);
        description.prepare = role.prepare.unwrap_or(description.prepare);
        description.files.extend(role.files);
        description.environment.extend(role.environment);
        description
    }

    /// Checks that no name of a node, group, role or job is ambiguous.
    fn check_names(&self) -> Result<(), String> {
        let mut roles: BTreeMap<_, _> =
            self.jobs.keys().map(|job| (job.clone(), format!("jobs.{job}"))).insert_all();
        for Group { name, role, nodes, .. } in self.groups(&self.node_names(0)) {
            let own = format!("roles.{role}");
            for name in nodes.into_iter().chain([name, role]).collect::<BTreeSet<_>>() {
                if let Some(other) =
                    roles.insert(name.clone(), own.clone()).filter(|other| *other != own)
                {
                    return Err(format!(
                        "`{own}`: a fault could not tell its `{name}` from that of `{other}`. Use \
                         another name"
                    ));
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_roles(&self) -> Result<(), String> {
        for (name, role) in self.roles.iter().chain(&self.jobs) {
            if role.system.is_none() && !role.arguments.is_empty() {
                return Err(format!(
                    "`{name}`: `arguments` are for a role with a `system`. Add them to `start`"
                ));
            }
        }
        for (name, job) in &self.jobs {
            let job = self.of_role(job);
            if !job.has_command() {
                return Err(format!("`jobs.{name}`: `start` has no program"));
            }
            let checked = labrys_sanitize::fs::check_name(name)
                .and_then(|()| job.check_command(&Variables::names_of(&job)));
            checked.map_err(|problem| format!("`jobs.{name}`: {problem}"))?;
        }
        for (name, role) in &self.roles {
            let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
            if !is_word || is_reserved(name) || name == "results" {
                return Err(format!(
                    "`roles.{name}`: use letters, digits and `-`. Start with a letter, and avoid \
                     `results` and targets of faults such as `leader`"
                ));
            }
            if role.count == 0 || role.groups == 0 || self.node_count() > Some(MAX_NODES) {
                return Err(format!(
                    "`roles.{name}`: `count` and `groups` must be at least 1, and all roles \
                     together at most {MAX_NODES} nodes"
                ));
            }
            if let Some((variable, _)) =
                role.variables.iter().find(|(_, values)| values.len() != role.count)
            {
                return Err(format!(
                    "`roles.{name}.variables.{variable}` needs {} values, one for each member",
                    role.count
                ));
            }
        }
        let members = self.members(0);
        for (position, of_role) in members.chunk_by(|a, b| a.role == b.role).enumerate() {
            let member = &of_role[0];
            member
                .check(position == 0)
                .map_err(|problem| format!("`roles.{}`: {problem}", member.role))?;
        }
        self.check_names()?;
        for (name, wanted) in
            self.lists.iter().filter_map(|(name, list)| Some((name, list.role.as_ref()?)))
        {
            if !members.iter().any(|member| member.is_in(wanted)) {
                let known: Vec<&str> = self.roles.keys().map(String::as_str).collect();
                return Err(format!(
                    "`lists.{name}`: unknown role `{wanted}`. The roles are: {}",
                    known.join(", ")
                ));
            }
        }
        match (self.defaults.nodes, self.node_count()) {
            (Some(nodes), Some(count)) if nodes != count => Err(format!(
                "`defaults.nodes` is {nodes}, but the roles have {count} nodes. Remove it"
            )),
            _ => Ok(()),
        }
    }
}

impl Member {
    /// Checks the keys that get the variables of this node.
    fn check(&self, is_first: bool) -> Result<(), String> {
        let known = Variables::names_of(&self.description);
        self.description.check_node(&known)?;
        if is_first {
            self.description.check_form_cluster(&known)?;
        }
        if self.serves_clients { self.description.check_client(&known) } else { Ok(()) }
    }

    /// Returns whether `name` is its role or its group.
    pub fn is_in(&self, name: &str) -> bool {
        self.role == name || self.group == name
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const ROLES: &str = "summary = 'a'\nclient = 'x'\nport = 1\n\
        [roles.gateway]\nstart = ['gateway']\nport = 2\norder = 1\nclients = true\n\
        [roles.shard]\nstart = ['shard']\ncount = 2\ngroups = 2\n";

    fn parse(text: &str) -> Result<Description, String> {
        Description::parse(text, Path::new("s.toml")).map_err(|error| error.to_string())
    }

    #[test]
    fn nodes_are_numbered_in_order_of_start_and_inherit_missing_fields() {
        let description = parse(ROLES).expect("valid");
        let members = description.members(0);
        let place = |member: &Member| {
            format!("{} {} {}", member.group, member.description.port, member.serves_clients)
        };
        let expected = [
            "shard-1 1 false",
            "shard-1 1 false",
            "shard-2 1 false",
            "shard-2 1 false",
            "gateway 2 true",
        ];
        assert_eq!(members.iter().map(place).collect::<Vec<_>>(), expected);
        assert_eq!(description.defaults.nodes, Some(5));
    }

    #[test]
    fn a_role_may_end_in_a_digit() {
        let members = parse(&ROLES.replace("roles.shard", "roles.s3")).expect("valid").members(0);
        assert!(members[0].is_in("s3") && members[0].is_in("s3-1"));
    }

    #[test]
    fn mistakes_in_roles_are_named() {
        for (old, new, expected) in [
            ("start = ['shard']", "", "`roles.shard`: `start` has no program"),
            ("port = ", "# ", "`roles.gateway`: `port` is missing"),
            (
                "['shard']",
                "['shard', '{grup}']",
                "`roles.shard`: `start`: unknown variable `{grup}`",
            ),
            ("roles.shard", "roles.leader", "`roles.leader`: use letters"),
            ("roles.gateway", "roles.shard-2", "could not tell its `shard-2` from that of"),
            ("count = 2", "count = 0", "at least 1"),
            ("groups = 2", "[lists.all]\neach = 'x'\nrole = 'shards'", "unknown role `shards`"),
            ("groups = 2", "[defaults]\nnodes = 7", "the roles have 3 nodes"),
        ] {
            let checked = parse(&ROLES.replace(old, new)).and_then(|it| it.check_use(None, true));
            let problem = checked.expect_err(expected);
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
