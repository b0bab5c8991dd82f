//! The options of an attached cluster. Labrys does not start its nodes, so nothing reaches them.

use labrys_catalog::description::{ClientKind, Description, Question};
use labrys_catalog::system::System;
use labrys_config::{ConfigError, TestConfig, TestOptions, invalid, name_of};

/// Returns the description's defaults without those for nodes that Labrys starts. An attached
/// cluster has a fixed size, and gets faults only on request.
pub(super) fn defaults(chosen: &TestOptions, system: &System) -> TestOptions {
    let mut defaults = system.description.defaults.clone();
    if let Some(options) = &mut defaults.option {
        options.retain(|option| is_applied(name_of(option), system));
    }
    TestOptions {
        nodes: chosen.hosts.as_ref().map(|hosts| hosts.machines.len()),
        nemesis: Some(vec!["none".to_owned()]),
        faults: None,
        require_effect: None,
        lasting_faults: None,
        inbound_cut: None,
        ..defaults
    }
}

/// Refuses what a run would claim to test, although it cannot be applied, and clients whose keys
/// cannot be moved.
pub(super) fn check(config: &TestConfig, system: &System) -> Result<(), ConfigError> {
    if let Some(defect) = config.defect.first() {
        let problem = format!(
            "`{defect}` cannot be enabled in a cluster that is already running. Start the nodes \
             with it, and remove the option"
        );
        return Err(invalid("--defect", problem));
    }
    if system.program.is_some() {
        let problem = format!(
            "`{}`: a cluster that is already running keeps its version. Remove `@VERSION`",
            system.name
        );
        return Err(invalid("--system", problem));
    }
    let mut names = config.option.iter().map(|option| name_of(option));
    if let Some(name) = names.find(|name| !is_applied(name, system)) {
        let problem = format!(
            "`{name}` cannot be set in a cluster that is already running. Start the nodes with it, \
             and remove the option. If it changes how long an election takes, set --failover-time"
        );
        return Err(invalid("--option", problem));
    }
    if let ClientKind::Protocol { settings, .. } = &system.description.client
        && !config.hosts.disposable
    {
        let lacks_key =
            |f: &&str| settings.get(f).is_some_and(|it| !it.to_string().contains("{key}"));
        if let Some(f) = ["read", "write", "cas"].into_iter().find(lacks_key) {
            let problem = format!(
                "the request `{f}` of `{}` has no `{{key}}`, so it would reach the cluster's own \
                 data. Add the variable, or `disposable = true` to hosts.toml if that data may be \
                 overwritten",
                system.name
            );
            return Err(invalid("--attach", problem));
        }
    }
    Ok(())
}

/// Returns whether a system option reaches the clients, or what Labrys asks the nodes.
fn is_applied(name: &str, system: &System) -> bool {
    let is_of_protocol =
        system.protocol.as_ref().is_some_and(|protocol| protocol.client_options().contains(&name));
    let members = system.description.members(1);
    let mut roles = members.iter().map(|member| &member.description);
    is_of_protocol
        || roles.any(|role| role.variables_behind(&texts_when_attached(role)).contains(name))
}

/// Returns the parts of a description that an attached run expands.
fn texts_when_attached(role: &Description) -> Vec<String> {
    let mut texts = match &role.client {
        ClientKind::Protocol { settings, .. } => vec![settings.to_string()],
        ClientKind::Program(words) => words.clone(),
        ClientKind::None => Vec::new(),
    };
    texts.extend(role.driver.iter().map(|chosen| chosen.settings.to_string()));
    texts.extend(role.login.texts().cloned());
    for question in role.ready.iter().chain(&role.leads) {
        match question {
            Question::Command(words) => texts.extend_from_slice(words),
            Question::Requests(requests) => {
                texts.extend(requests.iter().flat_map(|it| [it.send.clone(), it.expect.clone()]));
                texts.extend(requests.iter().filter_map(|request| request.get.clone()));
            }
        }
    }
    texts.extend(role.other_client.iter().chain(&role.digest).flatten().cloned());
    texts.extend(role.states.values().filter_map(|state| state.command()).flatten());
    texts.extend_from_slice(&role.logs.files);
    texts
}
