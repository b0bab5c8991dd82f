//! The layout of `--help`: command groups and lists.

use std::fmt::Write as _;

use clap::Command;

const COMMAND_GROUPS: &[(&str, &[&str])] = &[
    ("Test a system under faults", &["test", "system", "sim", "shrink", "inspect"]),
    ("Check a recorded history", &["check", "convert"]),
    ("Read results", &["report", "serve"]),
    ("Run in CI", &["gate"]),
    ("Set up and clean up", &["doctor", "heal", "completions", "man"]),
];

/// Lays out the help of all commands.
pub fn apply(command: Command) -> Command {
    #[cfg(target_os = "linux")]
    let command = crate::commands::help::apply(command);
    let mut groups = String::new();
    let header = *command.get_styles().get_header();
    for (title, names) in COMMAND_GROUPS {
        let _ = writeln!(groups, "{header}{title}:{header:#}");
        for listed in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let _ = writeln!(
                groups,
                "  {:<12} {}",
                listed.get_name(),
                listed.get_about().unwrap_or_default()
            );
        }
        groups.push('\n');
    }
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}{{after-help}}",
        groups.trim_end()
    ))
}

/// Formats one entry of a two-column list, with a hanging indent. The description is wrapped here,
/// because clap would continue a long line in the first column.
pub fn list_row(name: &str, name_width: usize, description: &str) -> String {
    const LINE_WIDTH: usize = 100;
    let indent = 2 + name_width;
    let lines = labrys_reports::wrapped(description, LINE_WIDTH - indent, usize::MAX);
    format!("  {name:<name_width$}{}\n", lines.join(&format!("\n{:indent$}", "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_a_group() {
        let command = crate::command();
        let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> =
            COMMAND_GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(names, grouped);
    }
}
