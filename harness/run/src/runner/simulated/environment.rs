//! The paths and environment variables that the programs of a simulated run see.
//!
//! A run must replay on another machine. So Labrys, its cache and the current directory appear at
//! fixed paths, and the locale and the time zone are fixed. Search paths cannot be fixed, so a run
//! records them and a replay restores them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use labrys_catalog::system::{System, is_our_own};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, output};
use labrys_sanitize::secrets;
use labrys_simulator::{Config, places};

use crate::runner::visibility::{self, programs};

/// Environment variables, by name.
pub type Variables = BTreeMap<String, String>;

/// The variables that hold paths. Programs get these and the [`INHERITED_PREFIXES`]. Others, such
/// as `OLDPWD`, would make a run depend on the shell.
pub const PATHS: [&str; 9] = [
    "PATH",
    "HOME",
    "PYTHONPATH",
    "PYTHONHOME",
    "VIRTUAL_ENV",
    "JAVA_HOME",
    "CLASSPATH",
    "NODE_PATH",
    "LD_LIBRARY_PATH",
];

/// Name prefixes of the variables that a user may set for a replay, e.g. for more logging.
const INHERITED_PREFIXES: [&str; 2] = ["RUST_LOG", "LABRYS_"];

/// Variables with fixed values. The leak check of `-fsanitize=address` is off, because it needs
/// ptrace(2) and would make every program fail at exit.
const FIXED: [(&str, &str); 3] =
    [("LANG", "C.UTF-8"), ("LSAN_OPTIONS", "detect_leaks=0"), ("TZ", "UTC0")];

/// Returns [`Config::moved`]: Labrys's own programs and its cache.
pub fn moved(system: &System) -> Result<BTreeMap<PathBuf, PathBuf>> {
    let fixed = Path::new(places::MOVED);
    let mut moved = BTreeMap::from([
        (fixed.join("bin/labrys"), std::env::current_exe()?),
        (fixed.join("cache/labrys"), std::env::current_dir()?.join(labrys_catalog::load::cache())),
    ]);
    for (position, program) in programs(system).iter().enumerate() {
        // `LABRYS_STORE_BINARY` may have another name.
        let name = if position == 0 {
            Some(system.description.program())
        } else {
            program.file_name().and_then(|name| name.to_str())
        };
        moved.extend(
            name.filter(|name| is_our_own(name))
                .map(|name| (fixed.join("bin").join(name), program.clone())),
        );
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
        hidden.extend(crate::recorded::runs::index_file(out));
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

/// Returns [`Config::environment`]: `variables`, the fixed ones and the secrets.
pub fn completed(mut variables: Variables) -> Vec<(String, String)> {
    variables.extend(FIXED.map(|(name, value)| (name.to_owned(), value.to_owned())));
    variables.insert("XDG_CACHE_HOME".to_owned(), format!("{}/cache", places::MOVED));
    variables.extend(secrets::environment());
    variables.into_iter().collect()
}

/// Returns the variables that programs get from the user, with the paths that they have inside.
pub fn inherited(here: &Path) -> Variables {
    let mut environment = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) else { continue };
        if PATHS.contains(&name.as_str()) {
            let paths = value
                .split(':')
                .map(|path| places::inside(Path::new(path), here).to_string_lossy().into_owned());
            environment.insert(name, paths.collect::<Vec<_>>().join(":"));
        } else if INHERITED_PREFIXES.iter().any(|start| name.starts_with(start))
            && !name.ends_with("_BINARY")
        {
            environment.insert(name, value);
        }
    }
    environment
}

fn directories(environment: &Variables) -> impl Iterator<Item = PathBuf> {
    PATHS
        .iter()
        .filter_map(|name| environment.get(*name))
        .flat_map(std::env::split_paths)
        .filter(|path| path.is_absolute())
}
