//! Looks up the known bugs of a system that is to be run.

use labrys_harness::config::{ConfigError, invalid};
pub use labrys_systems::bugs::Bug;

/// The built-in system whose bugs are the scenarios of `docs/textbook.md`.
pub const TEXTBOOK: &str = "textbook";

/// Returns those of a system's [`known`] bugs that have a test.
pub fn of(system: &str) -> Result<Vec<Bug>, ConfigError> {
    Ok(known(system)?.into_iter().filter(|bug| bug.test.is_some()).collect())
}

/// Like [`labrys_systems::bugs::known`], but fails if a system that is not built in cannot be
/// loaded.
pub fn known(system: &str) -> Result<Vec<Bug>, ConfigError> {
    if !super::names().contains(&system.split('@').next().unwrap_or_default()) {
        super::find(system)?;
    }
    labrys_systems::bugs::known(system)
}

/// Looks up a system's published bug by name.
pub fn find(system: &str, name: &str) -> Result<Bug, ConfigError> {
    let bugs = of(system)?;
    let known: Vec<String> = bugs.iter().map(|bug| bug.name.clone()).collect();
    bugs.into_iter().find(|bug| bug.name == name).ok_or_else(|| {
        let problem = if known.is_empty() {
            format!(
                "`{system}` has no published bugs here. `labrys system bugs --list` shows those \
                 of other systems"
            )
        } else {
            format!("`{system}` has no bug `{name}`. Use {}", known.join(", "))
        };
        invalid("--bug", problem)
    })
}

#[cfg(test)]
mod tests {
    use labrys_harness::config::TestOptions;
    use labrys_seed::Seed;

    use super::*;

    #[test]
    fn every_bug_and_its_control_resolve() {
        let mut count = 0;
        for system in crate::names() {
            for bug in of(system).unwrap_or_else(|error| panic!("{error}")) {
                count += 1;
                assert!(bug.signature.is_some() || system == TEXTBOOK, "{}", bug.name);
                let repository = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
                assert!(
                    bug.report.starts_with("https://") || repository.join(&bug.report).is_file(),
                    "{}",
                    bug.name
                );
                assert_ne!(
                    bug.options(true),
                    bug.options(false),
                    "{}: the control is the same test",
                    bug.name
                );
                for options in [bug.options(false), bug.options(true)] {
                    // The version need not be installed here.
                    let options = TestOptions { system: Some(system.to_owned()), ..options };
                    crate::resolve(options, Seed(1))
                        .unwrap_or_else(|error| panic!("{}: {error}", bug.name));
                }
            }
        }
        assert!(count >= 6, "{count}");
        assert!(find("etcd", "none").unwrap_err().to_string().contains("lost-after-power-cut"));
    }

    #[test]
    fn a_bug_selects_the_version_unless_the_user_does() {
        let system = |name: &str, is_control| {
            find(name, "lost-after-power-cut").unwrap().options(is_control).system.unwrap()
        };
        for name in ["etcd", concat!(env!("CARGO_MANIFEST_DIR"), "/../../systems/etcd")] {
            assert_eq!(system(name, false), format!("{name}@3.5.1"));
            assert_eq!(system(name, true), name);
        }
        assert_eq!(system("etcd@3.6", false), "etcd@3.6");
    }

    #[test]
    fn a_system_at_a_path_has_the_bugs_in_its_directory() {
        let path = format!("{}/../../systems/{TEXTBOOK}", env!("CARGO_MANIFEST_DIR"));
        let names =
            |system: &str| of(system).unwrap().into_iter().map(|bug| bug.name).collect::<Vec<_>>();
        assert_eq!(names(&path), names(TEXTBOOK));
        assert_eq!(find(&path, "outbox").unwrap().options(true).system, Some(path));
    }
}
