//! The help of the commands that make runs. It has three sizes: `-h` shows the common options,
//! `--help` gives each option one line, and `labrys help COMMAND` has all details, as do the
//! reference and the manual pages.

use clap::{Arg, Command};
use labrys_config::TestConfig;
use labrys_faults::plan::FaultKind;
use labrys_run::swarm;
use labrys_workloads::WORKLOADS;

use crate::help::list_row;

/// The options of `test`, `sim` and `shrink`, by heading. Each command has a subset.
const HEADINGS: &[(&str, &str)] = &[
    ("Test", "system nodes workload model nemesis time-limit seed option defect bug control swarm"),
    ("Clients", "concurrency rate key-count ops-per-key unique-values operation-timeout"),
    ("Faults", "faults nemesis-interval failover-time require-effect lasting-faults inbound-cut"),
    (
        "Checks",
        "finally fail-fast consistency check-time-limit recovery-timeout max-outage \
         max-outage-percent max-recovery min-success-percent",
    ),
    ("Machines", "testbed hosts attach"),
    ("Many runs", "test-count budget repeat jobs shard keep-going resume"),
    ("Output", "out name secret json junit markdown"),
];

/// Options that do not apply to the simulator.
const REAL_NODES_ONLY: &str = "testbed hosts attach repeat";

/// Lays out the options of `test`, `sim` and `shrink`.
pub fn apply(command: Command) -> Command {
    command
        .mut_subcommand("test", |test| {
            let common =
                "system nodes workload nemesis time-limit seed option test-count keep-going out";
            with_catalog(with_options(test, common, ""))
        })
        .mut_subcommand("sim", |sim| {
            let common = "system nodes workload nemesis time-limit seed option finally test-count \
                keep-going out";
            with_catalog(with_options(sim, common, REAL_NODES_ONLY))
        })
        .mut_subcommand("shrink", |shrink| {
            with_options(
                shrink,
                "property runs budget repeat file nodes seed defect json",
                "system fail-fast out",
            )
        })
}

/// Reduces the long help that [`apply`] has laid out to one line for each option.
pub fn condense(command: Command) -> Command {
    let kinds: Vec<String> = FaultKind::all().map(|kind| kind.name().to_owned()).collect();
    let workloads: Vec<&str> = WORKLOADS.iter().map(|workload| workload.name).collect();
    let names = format!(
        "Fault kinds (docs/faults.md):\n  {}\n\nWorkloads (docs/workloads.md):\n  {}\n\n",
        kinds.join(", "),
        workloads.join(", ")
    );
    command
        .mut_subcommand("test", |test| without_details(test, &names))
        .mut_subcommand("sim", |sim| without_details(sim, &names))
        .mut_subcommand("shrink", |shrink| without_details(shrink, ""))
}

/// Shows the summary of every option, then `names` and the examples. clap uses its compact layout
/// for `--help` only if nothing in the command has a long form, so all of those are removed.
fn without_details(command: Command, names: &str) -> Command {
    let end = command.get_after_long_help().or(command.get_after_help());
    let end = end.expect("the command has examples").to_string();
    let (_, examples) = end.split_once("Examples:").expect("the command has examples");
    let end = format!(
        "{names}Examples:{examples}\n\
         For details and defaults, run `labrys help {}`, or see docs/reference/commands.md.",
        command.get_name()
    );
    command
        .mut_args(|arg| {
            let takes_values = arg.get_action().takes_values();
            arg.long_help(None).hide_short_help(false).hide_possible_values(takes_values)
        })
        .long_about(None)
        .after_long_help(None)
        .after_help(end)
}

/// Sorts the options under [`HEADINGS`] and adds their defaults. `-h` shows only `common`; `hidden`
/// options are never shown.
fn with_options(mut command: Command, common: &str, hidden: &str) -> Command {
    let options = HEADINGS
        .iter()
        .flat_map(|(heading, names)| names.split(' ').map(move |name| (*heading, name)));
    for (order, (heading, name)) in options.enumerate() {
        let id = command
            .get_arguments()
            .find(|arg| arg.get_long() == Some(name))
            .map(|arg| arg.get_id().clone());
        if let Some(id) = id {
            // `mut_arg` moves the option to the end, which also puts the headings in order.
            command = command.mut_arg(id, |arg| arg.help_heading(heading).display_order(order));
        }
    }
    let defaults: toml::Table =
        TestConfig::defaults().to_toml().parse().expect("the defaults are valid TOML");
    command.mut_args(|arg| {
        let Some(name) = arg.get_long().map(str::to_owned) else { return arg };
        let is_in = |names: &str| names.split(' ').any(|listed| listed == name);
        let is_hidden = arg.is_hide_set() || is_in(hidden);
        let default = if name == "seed" || name == "name" { None } else { defaults.get(&name) };
        with_default(arg.hide(is_hidden).hide_short_help(!is_in(common)), &name, default)
    })
}

fn with_default(arg: Arg, name: &str, default: Option<&toml::Value>) -> Arg {
    let Some(default) = default.map(format_value).filter(|default| !default.is_empty()) else {
        return arg;
    };
    let default = if swarm::DRAWN.contains(&name) {
        format!("randomized; {default} with --swarm false")
    } else {
        default
    };
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    arg.long_help(format!("{help} [default: {default}]"))
}

fn format_value(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(elements) if elements.is_empty() => "none".to_owned(),
        toml::Value::Table(fields) if fields.is_empty() => "none".to_owned(),
        toml::Value::Array(elements) => {
            elements.iter().map(format_value).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

/// Appends the lists of fault kinds and workloads to the full help.
fn with_catalog(command: Command) -> Command {
    let row = |name: &str, summary: &str| list_row(name, 28, summary);
    let kinds: String = FaultKind::all().map(|kind| row(kind.name(), kind.summary())).collect();
    let workloads: String =
        WORKLOADS.iter().map(|workload| row(workload.name, workload.summary)).collect();
    let examples = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
    command.after_long_help(format!(
        "Fault kinds (docs/faults.md). Each can have a target, e.g. kill:leader or pause:\"one of \
         followers\":\n\
         {kinds}Prefixes: brief-KIND lasts 20 ms. exposed-KIND hits a minority, which then \
         restarts twice and gets to lead.\n\
         trial-KIND comes alone, is prepared and exposed, and is followed by a recovery and \
         reads.\n\n\
         Workloads (docs/workloads.md):\n{workloads}\n{examples}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_help_fits_on_a_screen_and_every_option_has_a_heading() {
        let mut command = crate::command().term_width(120);
        command.clone().debug_assert();
        for name in ["test", "sim"] {
            let command = command.find_subcommand_mut(name).unwrap();
            let options = command
                .get_arguments()
                .filter(|arg| arg.get_long().is_some() && !arg.is_hide_set());
            let unsorted: Vec<_> =
                options.filter(|arg| arg.get_help_heading().is_none()).map(Arg::get_id).collect();
            assert!(unsorted.is_empty(), "add these to HEADINGS: {unsorted:?}");
            let help = command.render_help().to_string();
            assert!(help.lines().count() <= 36, "{help}");
        }
    }

    #[test]
    fn long_help_is_short_and_has_the_rare_options() {
        for name in ["test", "sim", "shrink"] {
            let command = condense(crate::command()).term_width(100);
            let help =
                command.try_get_matches_from(["labrys", name, "--help"]).unwrap_err().to_string();
            assert!(help.contains("--max-recovery") && help.lines().count() <= 115, "{help}");
        }
    }
}
