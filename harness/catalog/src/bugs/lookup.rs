//! Looks up the known bugs of a system that is to be run.

use labrys_config::{ConfigError, invalid};

use super::Bug;

/// The built-in system whose bugs are the scenarios of `docs/textbook.md`.
pub const TEXTBOOK: &str = "textbook";

/// Returns those of a system's [known](load) bugs that have a test.
pub fn of(system: &str) -> Result<Vec<Bug>, ConfigError> {
    Ok(load(system)?.into_iter().filter(|bug| bug.test.is_some()).collect())
}

/// Like [`super::known`], but fails if a system that is not built in cannot be
/// loaded.
pub fn load(system: &str) -> Result<Vec<Bug>, ConfigError> {
    if !crate::embedded::names().contains(&system.split('@').next().unwrap_or_default()) {
        crate::load::find(system)?;
    }
    super::known(system)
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
    use super::*;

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
