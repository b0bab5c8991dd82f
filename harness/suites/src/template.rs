//! Test templates: directories of commands whose names say when they run. The convention is that of
//! Antithesis.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use labrys_config::{ConfigError, invalid};
use labrys_run::under_test::CommandDirectory;

/// When a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One of these runs before all others, without faults.
    First,
    /// Repeatedly, concurrently with others of its kind.
    Parallel,
    /// Repeatedly, while no other driver runs.
    Serial,
    /// Once, as the only driver of its run.
    Singleton,
    /// Repeatedly, concurrently with any driver.
    Anytime,
    /// After the recovery.
    Eventually,
    /// After the recovery, if no other command timed out.
    Finally,
    /// A command that is not part of a template: twice without faults, then like `Serial`, and
    /// after the recovery.
    Plain,
    /// The command of `--finally`. Like `Finally`, but it must show that it has examined something.
    Check,
}

const PREFIXES: [(&str, Kind); 7] = [
    ("first_", Kind::First),
    ("parallel_driver_", Kind::Parallel),
    ("serial_driver_", Kind::Serial),
    ("singleton_driver_", Kind::Singleton),
    ("anytime_", Kind::Anytime),
    ("eventually_", Kind::Eventually),
    ("finally_", Kind::Finally),
];

#[derive(Clone, Debug)]
pub(super) struct Command {
    pub name: String,
    pub kind: Kind,
    pub words: Vec<String>,
    /// The node on which it runs; `None` for the clients' machine.
    pub node: Option<usize>,
}

/// Returns the templates in `places` and their immediate subdirectories. Refuses one without a
/// command that runs during the faults.
pub(super) fn templates(places: &[CommandDirectory]) -> anyhow::Result<Vec<Vec<Command>>> {
    let mut templates: BTreeMap<PathBuf, Vec<Command>> = BTreeMap::new();
    for CommandDirectory { node, path, content: place } in places {
        let directories = names_in(place)?.into_iter().filter(|name| {
            place.join(name).is_dir()
                && !name.starts_with("helper_")
                && !name.starts_with(['_', '.'])
        });
        for directory in [String::new()].into_iter().chain(directories) {
            for name in names_in(&place.join(&directory))? {
                let Some(kind) = kind_of(&name, &place.join(&directory).join(&name))? else {
                    continue;
                };
                let words = vec![path.join(&directory).join(&name).to_string_lossy().into_owned()];
                templates.entry(path.join(&directory)).or_default().push(Command {
                    name,
                    kind,
                    words,
                    node: *node,
                });
            }
        }
    }
    let is_main =
        |command: &Command| ![Kind::First, Kind::Eventually, Kind::Finally].contains(&command.kind);
    if let Some(idle) = templates.values().find(|commands| !commands.iter().any(is_main)) {
        let problem = format!(
            "`{}` would never run, because its directory has no driver. Put it beside a command \
             such as `parallel_driver_NAME`",
            idle[0].name
        );
        return Err(invalid("command", problem).into());
    }
    Ok(templates.into_values().collect())
}

/// Returns the kind of a command, or `None` for another file. Refuses what was probably meant to be
/// a command, but would not run.
fn kind_of(name: &str, file: &Path) -> Result<Option<Kind>, ConfigError> {
    // In an image, a link may lead to a file that cannot be seen from here.
    let is_executable = !file
        .metadata()
        .is_ok_and(|metadata| metadata.is_dir() || metadata.permissions().mode() & 0o111 == 0);
    if let Some(&(_, kind)) = PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix)) {
        if !is_executable {
            let problem = format!("cannot run `{name}`: it is not executable. Use chmod +x");
            return Err(invalid("command", problem));
        }
        return Ok(Some(kind));
    }
    let starts = || name.match_indices(['_', '-', '.']).map(|(end, _)| &name[..=end]);
    let is_close = |prefix: &&str| {
        starts().any(|start| {
            prefix.starts_with(start) || strsim::osa_distance(start, prefix) <= prefix.len() / 4
        })
    };
    match PREFIXES.iter().map(|(prefix, _)| *prefix).find(is_close) {
        Some(prefix) if is_executable => Err(invalid(
            "command",
            format!("`{name}` would never run. Begin its name with `{prefix}`, or with `helper_`"),
        )),
        _ => Ok(None),
    }
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let names =
        directory.read_dir()?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_in_a_directory_without_a_driver_is_refused() {
        for (check, count) in
            [("main/finally_a", Some(1)), ("finally_a", None), ("checks/eventually_a", None)]
        {
            let root = tempfile::tempdir().unwrap();
            for file in ["main/parallel_driver_a", check].map(|name| root.path().join(name)) {
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::os::unix::fs::symlink("/bin/sh", file).unwrap();
            }
            let place = CommandDirectory {
                node: None,
                path: root.path().into(),
                content: root.path().into(),
            };
            assert_eq!(templates(&[place]).ok().map(|found| found.len()), count, "{check}");
        }
    }

    #[test]
    fn a_misspelt_prefix_is_refused_and_other_programs_are_ignored() {
        let kind = |name| kind_of(name, Path::new("/bin/sh")).ok();
        assert_eq!(kind("finally_check.sh"), Some(Some(Kind::Finally)));
        assert_eq!(
            ["finaly_check.sh", "parallel_put", "eventually-all", "frist_x"].map(kind),
            [None; 4]
        );
        assert_eq!(["helper_db.py", "list_all", "utils.py"].map(kind), [Some(None); 3]);
        assert!(kind_of("finally_check.sh", Path::new("/etc/passwd")).is_err());
    }
}
