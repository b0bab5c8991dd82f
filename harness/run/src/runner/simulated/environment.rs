//! The paths and environment variables that the programs of a simulated run see.
//!
//! A run must replay on another machine. So Labrys, its cache and the current directory appear at
//! fixed paths, and the locale and the time zone are fixed. Search paths cannot be fixed, so a run
//! records them and a replay restores them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use labrys_catalog::system::{System, find_chosen, is_our_own};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, output};
use labrys_sanitize::environment::{self, ACCOUNT, LOCALE, PATHS, Variables};
use labrys_sanitize::secrets;
use labrys_simulator::{Config, places};

use crate::runner::visibility::{self, programs};

/// The locale, unless the description passes on the user's. With that, a seed would give another
/// run on each machine.
const FIXED_LOCALE: [(&str, &str); 2] = [("LANG", "C.UTF-8"), ("TZ", "UTC0")];

/// Turns off the leak check of `-fsanitize=address`, which needs ptrace(2) and would make every
/// program fail at exit.
const NO_LEAK_CHECK: &str = "detect_leaks=0";

/// Returns [`Config::moved`]: Labrys's own programs and its cache.
pub fn moved(system: &System) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let fixed = Path::new(places::MOVED);
    let mut moved = BTreeMap::from([
        (fixed.join("bin/labrys"), std::env::current_exe()?),
        (fixed.join("cache/labrys"), std::env::current_dir()?.join(labrys_catalog::load::cache())),
    ]);
    // `LABRYS_STORE_BINARY` may have another name.
    if let Some(name) = system.description.our_program() {
        moved.extend(find_chosen(system, name).map(|path| (fixed.join("bin").join(name), path)));
    }
    // The others may be named by their paths, or only in `needs`.
    for program in programs(system).into_iter().skip(1) {
        if let Some(name) = program.file_name().and_then(|name| name.to_str())
            && is_our_own(name)
        {
            moved.insert(fixed.join("bin").join(name), program.clone());
        }
    }
    Ok(moved)
}

/// Returns [`Config::caches`]: the user's build caches, without which each seed of `go test` would
/// compile the standard library.
pub fn caches(here: &Path) -> BTreeMap<PathBuf, PathBuf> {
    /// Compiler caches in `XDG_CACHE_HOME`, each with the variable that overrides its location.
    const COMPILER_CACHES: [(&str, &str); 4] = [
        ("go-build", "GOCACHE"),
        ("ccache", "CCACHE_DIR"),
        ("deno", "DENO_DIR"),
        ("uv", "UV_CACHE_DIR"),
    ];
    /// Package caches in the home directory. They are readable anyway, but their tools also take
    /// locks there.
    const PACKAGE_CACHES: [&str; 5] = [".cargo", ".gradle", ".m2", ".npm", "go/pkg/mod"];
    let mut caches = BTreeMap::new();
    for (name, variable) in COMPILER_CACHES {
        let real = std::env::var_os(variable)
            .map_or_else(|| labrys_catalog::load::cache().with_file_name(name), PathBuf::from);
        // A script may name it by its usual path.
        caches.insert(places::inside(&real, here), real.clone());
        caches.insert(Path::new(places::MOVED).join("cache").join(name), real);
    }
    if let Some(home) = std::env::var_os("HOME") {
        caches.extend(
            PACKAGE_CACHES
                .map(|name| Path::new(&home).join(name))
                .map(|real| (places::inside(&real, here), real)),
        );
    }
    caches.retain(|_, real| real.is_absolute() && real.is_dir() && !here.starts_with(real));
    caches
}

/// Returns [`Config::visible`].
pub fn visible(
    supervision: &Config,
    here: &Path,
    config: &TestConfig,
    system: &System,
    variables: &Variables,
) -> Vec<PathBuf> {
    let mut visible = visibility::named(here, config, system);
    visible.extend(directories(variables).map(|directory| supervision.outside(&directory)));
    // A program in `bin` usually has its libraries beside that.
    let libraries = visible
        .iter()
        .filter(|path| path.ends_with("bin"))
        .flat_map(|path| ["lib", "pyvenv.cfg"].map(|name| path.with_file_name(name)));
    visible.extend(libraries.collect::<Vec<_>>());
    let canonical: Vec<_> = visible.iter().filter_map(|path| path.canonicalize().ok()).collect();
    visible.retain(|path| path.is_absolute() && path.iter().all(|name| name != ".."));
    [canonical, visible].concat()
}

/// Returns [`Config::hidden`]: Labrys's output, which differs from run to run and would break
/// replay. Paths that the user names stay `visible`.
pub fn hidden(
    run: &RunDirectory,
    results: BTreeSet<PathBuf>,
    here: &Path,
    system: &System,
    visible: &[PathBuf],
) -> Vec<PathBuf> {
    let mut hidden = visibility::output(run, here, system);
    if let Ok(out) = run.out() {
        hidden.extend(output::changing_files(out));
        hidden.extend(labrys_recorded::runs::index_file(out));
    }
    hidden.extend(
        results
            .iter()
            .map(|file| here.join(file))
            .filter(|file| file.iter().all(|name| name != "..")),
    );
    hidden.retain(|output| !visible.iter().any(|path| path.starts_with(output)));
    hidden.sort();
    hidden.dedup_by(|inner, outer| inner.starts_with(outer));
    hidden
}

/// Returns [`Config::environment`]: `variables`, the fixed ones, the passed ones and the secrets.
pub fn completed(mut variables: Variables, system: &System) -> Vec<(String, String)> {
    variables.extend(FIXED_LOCALE.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut passed = environment::passed(&system.description.pass_environment);
    // These have been translated to the paths of the sandbox.
    passed.retain(|name, _| !PATHS.contains(&name.as_str()));
    variables.extend(passed);
    let leaks = variables.entry("LSAN_OPTIONS".to_owned()).or_default();
    if leaks.is_empty() {
        leaks.push_str(NO_LEAK_CHECK);
    } else if !leaks.ends_with(NO_LEAK_CHECK) {
        *leaks = format!("{leaks}:{NO_LEAK_CHECK}");
    }
    variables.insert("XDG_CACHE_HOME".to_owned(), format!("{}/cache", places::MOVED));
    variables.extend(secrets::environment());
    variables.into_iter().collect()
}

/// Adds to the [`completed`] variables the rest of the user's, which `labrys test` passes on to
/// clients and commands.
pub fn with_those_of_user(completed: Vec<(String, String)>) -> Vec<(String, String)> {
    let mut variables: Variables = completed.into_iter().collect();
    variables.retain(|name, _| !LOCALE.contains(&name.as_str()));
    for (name, value) in std::env::vars_os() {
        let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) else { continue };
        // Ours name files that the sandbox has moved.
        if name.starts_with(environment::OWN_PREFIX) {
            continue;
        }
        variables.entry(name).or_insert(value);
    }
    variables.into_iter().collect()
}

/// These choose the runs of a user's test, or name its runner. A run must be the same however it
/// was chosen.
const SWITCHES: [&str; 5] =
    ["LABRYS_SIM", "LABRYS_SEED", "LABRYS_SEEDS", "LABRYS_DATE", "LABRYS_TEST_RUN"];

/// Returns the variables that every node gets from the user, with the paths that they have inside.
/// The sandbox has its own account and locale.
pub fn inherited(here: &Path) -> Variables {
    let mut variables = environment::of_local_node(&[]);
    variables.retain(|name, _| {
        let name = name.as_str();
        let is_replaced = ACCOUNT.contains(&name) || LOCALE.contains(&name);
        !is_replaced && !SWITCHES.contains(&name) && !name.ends_with("_BINARY")
    });
    for (_, value) in variables.iter_mut().filter(|(name, _)| PATHS.contains(&name.as_str())) {
        let paths = value
            .split(':')
            .map(|path| places::inside(Path::new(path), here).to_string_lossy().into_owned());
        *value = paths.collect::<Vec<_>>().join(":");
    }
    variables
}

fn directories(environment: &Variables) -> impl Iterator<Item = PathBuf> {
    PATHS
        .iter()
        .filter_map(|name| environment.get(*name))
        .flat_map(std::env::split_paths)
        .filter(|path| path.is_absolute())
}
