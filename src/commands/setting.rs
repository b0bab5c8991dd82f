//! The *setting* of a simulated run: the paths and the environment that its programs see.
//!
//! A run must be the same for a colleague. So Labrys, its cache and the current directory appear at fixed paths, and the locale and the time
//! zone are fixed. The search paths cannot be, so a run records them, and a replay restores them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::Result;
use labrys_campaign::REPLAYED_VARIABLE;
use labrys_campaign::problems::SEEN_VARIABLE;
use labrys_harness::config::{ConfigError, TestConfig, TestOptions};
use labrys_harness::system::{System, find_programs, is_our_own};
use labrys_sanitize::secrets;
use labrys_seed::Seed;
use labrys_simulator::{Config, Stall, Summary, places};
use serde::{Deserialize, Serialize};

/// The file of a run directory that has its [`Setting`].
const FILE: &str = "setting.json";

/// The variables that hold paths. Programs get these and the [`SWITCHES`]. Others, such as `OLDPWD`, would make a run depend on the shell.
const PATHS: [&str; 9] = [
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

/// The starts of the names of the variables that a user may set for a replay, e.g. for more logging.
const SWITCHES: [&str; 2] = ["RUST_LOG", "LABRYS_"];

const FIXED: [(&str, &str); 2] = [("LANG", "C.UTF-8"), ("TZ", "UTC0")];

/// What a replay restores.
#[derive(Serialize, Deserialize)]
struct Setting {
    /// Where relative paths started.
    directory: PathBuf,
    /// The [`PATHS`] and `RUST_LOG`, as programs saw them. Other variables might be secrets.
    environment: BTreeMap<String, String>,
    /// The checksums of the files that were found through those paths.
    found_crc32c: BTreeMap<PathBuf, u32>,
    /// The supervisor's seed.
    seed: Seed,
    options_crc32c: u32,
    stalls: BTreeMap<u64, Stall>,
}

/// The file of options that this command replays.
static REPLAYED: OnceLock<PathBuf> = OnceLock::new();

/// Returns the file of options that this command replays, or that the command which has started it does.
pub fn replayed() -> Option<PathBuf> {
    REPLAYED.get().cloned().or_else(|| std::env::var_os(REPLAYED_VARIABLE).map(PathBuf::from))
}

/// Reads a file of options. If it belongs to a simulated run, the simulated runs of this command get that run's setting, and files that
/// are not here are looked for where that run was made.
pub fn adopt(file: &Path) -> Result<TestOptions, ConfigError> {
    let mut options = TestOptions::read(file)?;
    // `file` may be below `latest`, which is about to move.
    if let Some((setting, file)) = Setting::beside(file).zip(file.canonicalize().ok()) {
        let is_first = REPLAYED.set(file).is_ok();
        // The output directory of a gate in CI is not the colleague's.
        if std::env::current_dir().is_ok_and(|here| here != setting.directory) {
            options.out.take_if(|out| out.is_absolute());
        }
        for name in options.file_names() {
            let there = setting.directory.join(&name);
            let is_usable = |path: &Path| path.is_file() || path.join(labrys_systems::DESCRIPTION).is_file();
            if !is_usable(Path::new(name))
                && is_usable(&there)
                && !name.is_empty()
                && !labrys_systems::is_built_in(name)
            {
                if is_first {
                    warning!(
                        "{name} is not here, so it is taken from {}, where the run was made",
                        setting.directory.display()
                    );
                }
                *name = there.to_string_lossy().into_owned();
            }
        }
    }
    Ok(options)
}

/// Fills in the program, the environment and the files of `supervision`.
pub fn arrange(supervision: &mut Config, config: &TestConfig, system: &System) -> Result<()> {
    let recorded = replayed().and_then(|file| Setting::beside(&file));
    let current = std::env::current_dir()?;
    let here = match &recorded {
        Some(Setting { directory, .. }) if Path::new(&config.system).starts_with(directory) => {
            directory.clone()
        }
        Some(_) | None => current.clone(),
    };
    supervision.here = Some(here.clone());

    // A built-in system's own programs exist only once the run has unpacked them. The run reports any other that is missing.
    let programs = find_programs(system).unwrap_or_default();
    let fixed = Path::new(places::MOVED);
    supervision.program = fixed.join("bin/labrys");
    supervision.moved.insert(supervision.program.clone(), std::env::current_exe()?);
    supervision.moved.insert(fixed.join("cache/labrys"), current.join(labrys_systems::cache()));
    for (position, program) in programs.iter().enumerate() {
        // `LABRYS_STORE_BINARY` may have another name.
        let name = if position == 0 {
            Some(system.description.program())
        } else {
            program.file_name().and_then(|it| it.to_str())
        };
        supervision.moved.extend(
            name.filter(|name| is_our_own(name)).map(|name| (fixed.join("bin").join(name), program.clone())),
        );
    }

    let mut environment = inherited(&here);
    if let Some(recorded) = recorded {
        recorded.restore(config, &mut environment, supervision);
    }
    let files = programs.into_iter().chain([&config.workload, &config.model].map(|file| here.join(file)));
    let mut visible = Vec::from_iter(files.filter_map(|file| Some(file.parent()?.to_owned())));
    let named = config.command.iter().map(|word| here.join(word)).filter(|path| path.exists());
    visible.extend(named.map(|path| if path.is_dir() { path } else { path.with_file_name("") }));
    visible.extend([here.join(&system.directory), here, labrys_systems::cache()]);
    visible.extend(directories(&environment).map(|directory| supervision.outside(&directory)));
    // A program in `bin` usually has its libraries beside that.
    let libraries = visible
        .iter()
        .filter(|path| path.ends_with("bin"))
        .flat_map(|path| ["lib", "pyvenv.cfg"].map(|name| path.with_file_name(name)));
    visible.extend(Vec::from_iter(libraries));
    supervision.visible = visible.iter().filter_map(|path| path.canonicalize().ok()).collect();
    supervision.visible.extend(
        visible.into_iter().filter(|path| path.is_absolute() && path.iter().all(|name| name != "..")),
    );

    environment.extend(FIXED.map(|(name, value)| (name.to_owned(), value.to_owned())));
    environment.insert("XDG_CACHE_HOME".to_owned(), format!("{}/cache", places::MOVED));
    environment.extend(secrets::environment());
    supervision.environment = environment.into_iter().collect();
    Ok(())
}

/// Returns the variables that programs get from the user, with the paths that they have inside.
fn inherited(here: &Path) -> BTreeMap<String, String> {
    let mut environment = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) else { continue };
        if PATHS.contains(&name.as_str()) {
            let paths = value
                .split(':')
                .map(|path| places::inside(Path::new(path), here).to_string_lossy().into_owned());
            environment.insert(name, Vec::from_iter(paths).join(":"));
        } else if SWITCHES.iter().any(|start| name.starts_with(start))
            && ![REPLAYED_VARIABLE, SEEN_VARIABLE].contains(&name.as_str())
            && !name.ends_with("_BINARY")
        {
            environment.insert(name, value);
        }
    }
    environment
}

fn directories(environment: &BTreeMap<String, String>) -> impl Iterator<Item = PathBuf> {
    PATHS
        .iter()
        .filter_map(|name| environment.get(*name))
        .flat_map(std::env::split_paths)
        .filter(|path| path.is_absolute())
}

/// Returns the checksum of the file that programs see at `path`.
pub fn checksum(supervision: &Config, path: &Path) -> Option<u32> {
    // A run's files are untrusted, and could name a device or a pipe.
    let file = Some(supervision.outside(path)).filter(|file| file.is_file())?;
    let mut reader = crc32c::Crc32cReader::new(std::fs::File::open(file).ok()?);
    std::io::copy(&mut std::io::BufReader::with_capacity(1 << 18, &mut reader), &mut std::io::sink()).ok()?;
    Some(reader.crc32c())
}

/// Returns a checksum of the options, without those that say where files are.
pub fn options_crc32c(config: &TestConfig) -> u32 {
    let mut options = TestConfig { out: PathBuf::new(), ..config.clone() };
    let names = [&mut options.system, &mut options.workload, &mut options.model];
    names
        .into_iter()
        .filter(|name| !labrys_systems::is_built_in(name) && Path::new(name).exists())
        .for_each(String::clear);
    crc32c::crc32c(options.to_toml().as_bytes())
}

/// Writes the setting of a run into its directory. `inputs_crc32c` has the checksums of its programs.
pub fn record(
    config: &TestConfig,
    supervision: &Config,
    summary: &Summary,
    inputs_crc32c: &BTreeMap<String, u32>,
) -> Result<()> {
    let mut environment = BTreeMap::from_iter(supervision.environment.iter().cloned());
    environment.retain(|name, value| {
        (PATHS.contains(&name.as_str()) || name == "RUST_LOG") && secrets::mask(value) == *value
    });
    let files = inputs_crc32c.iter().map(|(name, checksum)| (PathBuf::from(name), *checksum));
    let is_found = |file: &Path| {
        file.extension() != Some("pyc".as_ref()) && directories(&environment).any(|it| file.starts_with(it))
    };
    let setting = Setting {
        directory: supervision.here.clone().unwrap_or_default(),
        found_crc32c: files.filter(|(file, _)| is_found(file)).collect(),
        environment,
        seed: supervision.seed,
        options_crc32c: options_crc32c(config),
        stalls: summary.stalls.clone(),
    };
    Ok(std::fs::write(supervision.directory.join(FILE), serde_json::to_string(&setting)?)?)
}

impl Setting {
    fn beside(file: &Path) -> Option<Setting> {
        super::read_json(&file.with_file_name(FILE))
    }

    fn restore(
        self,
        config: &TestConfig,
        environment: &mut BTreeMap<String, String>,
        supervision: &mut Config,
    ) {
        for name in PATHS {
            if self.can_restore(name, environment.get(name).map_or("", String::as_str), supervision) {
                environment.remove(name);
            }
        }
        for (name, value) in self.environment {
            environment.entry(name).or_insert(value);
        }
        // The user may change an option of the system, e.g. for more logging. A run that `shrink` has made up must not depend on this one.
        let is_named = REPLAYED.get().is_some_and(|file| file.ends_with("test.toml"));
        if self.seed == supervision.seed && (is_named || self.options_crc32c == options_crc32c(config)) {
            supervision.stalls = Some(self.stalls);
        }
    }

    /// Returns whether the recorded value of a variable still leads to the run's files. If its `present` value has a new directory with
    /// another version of one, the user means to try that.
    fn can_restore(&self, name: &str, present: &str, supervision: &Config) -> bool {
        let old = Vec::from_iter(self.environment.get(name).into_iter().flat_map(std::env::split_paths));
        let new = Vec::from_iter(
            std::env::split_paths(present)
                .filter(|directory| directory.is_absolute() && !old.contains(directory)),
        );
        self.found_crc32c.iter().all(|(file, recorded)| {
            let mut names = old.iter().filter_map(|directory| file.strip_prefix(directory).ok());
            names.all(|name| {
                let mut versions =
                    new.iter().filter_map(|directory| checksum(supervision, &directory.join(name)));
                supervision.outside(file).is_file() && versions.all(|version| version == *recorded)
            })
        })
    }
}
