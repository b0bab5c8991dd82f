//! Turns the request of a library into the options of a run.

use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use labrys_config::{TestOptions, TestbedKind};
use labrys_run::resolve::{chosen, for_real_nodes};
use labrys_seed::Seed;
use serde_json::Value;

use super::TestRequest;

/// The time limit of a test under a debugger.
const DEBUGGING_TIME: Duration = Duration::from_secs(4 * 3_600);

/// The longest name of the directory of a test's runs.
const MAX_NAME_CHARS: usize = 100;

/// How the user wants all tests to be run.
#[derive(Clone, Debug)]
pub struct Switches {
    /// `LABRYS_SIM`: whether in the simulator.
    pub is_simulated: bool,
    /// `LABRYS_SEEDS`: with how many seeds.
    pub seeds: u64,
    /// `LABRYS_SEED`: the first seed.
    pub seed: Option<u64>,
    /// `LABRYS_DATE`: the simulated date. Many servers seed their random numbers with the time.
    pub date: Option<String>,
}

impl Switches {
    /// Reads them from the environment.
    pub fn from_environment() -> Result<Switches> {
        let number = |name: &str| {
            let text = std::env::var(name).ok().filter(|text| !text.is_empty());
            let malformed = |text: &str| anyhow!("{name} is `{text}`. Use a whole number");
            text.map(|text| text.parse::<u64>().map_err(|_| malformed(&text))).transpose()
        };
        let seeds = number("LABRYS_SEEDS")?.unwrap_or(1);
        if seeds == 0 {
            bail!("LABRYS_SEEDS is 0, which would test nothing. Use at least 1");
        }
        let is_simulated = match std::env::var("LABRYS_SIM").unwrap_or_default().as_str() {
            "" | "0" => false,
            "1" => true,
            other => bail!("LABRYS_SIM is `{other}`. Use 1 or 0"),
        };
        let date = std::env::var("LABRYS_DATE").ok().filter(|text| !text.is_empty());
        Ok(Switches { is_simulated, seeds, seed: number("LABRYS_SEED")?, date })
    }
}

pub(super) fn of(request: &TestRequest, switches: &Switches) -> Result<TestOptions> {
    let mut given = parse(&request.options)?;
    if given.system.is_none() {
        bail!(
            "the test names no system. Give it the directory of a system.toml, or a built-in name"
        );
    }
    if request.is_debugged {
        if switches.is_simulated {
            bail!("the simulator has no debugger. Debug on real nodes, or use `labrys inspect`");
        }
        given.time_limit = Some(DEBUGGING_TIME);
    }
    if switches.is_simulated {
        given.date = switches.date.clone().or(given.date);
    } else {
        given = for_real_nodes(given);
    }
    given.name.get_or_insert_with(|| directory_name(&request.name));
    let mut command = request.command.clone();
    if let (Some(program), true) = (command.first_mut(), request.is_temporary) {
        *program = keep(Path::new(program))?.to_string_lossy().into_owned();
    }
    let ours = TestOptions {
        own_test: Some(request.name.clone()),
        command: Some(command.iter().map(|word| labrys_host::escape(word)).collect()),
        testbed: switches.is_simulated.then_some(TestbedKind::Sim),
        ..TestOptions::default()
    };
    Ok(chosen(ours, Some(given))?)
}

/// Reads the options as a campaign, so that a mistake gets the same message.
fn parse(options: &serde_json::Map<String, Value>) -> Result<TestOptions> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut keys = serde_json::Map::new();
    for (key, value) in options.iter().filter(|(_, value)| !value.is_null()) {
        let key = if key == "options" { "option".to_owned() } else { key.replace('_', "-") };
        let value = match (&*key, value) {
            ("option", Value::Object(table)) => {
                table.iter().map(|(name, value)| format!("{name}={}", text(value))).collect()
            }
            ("nemesis" | "needs" | "defect" | "require-effect", Value::String(list)) => {
                list.split(',').collect()
            }
            _ => value.clone(),
        };
        keys.insert(key, value);
    }
    let campaign = toml::to_string(&keys).context("the options of the test")?;
    Ok(TestOptions::parse(&campaign, Path::new("the options of the test"))?)
}

/// Returns the end of a test's name, with only the characters that any file system and shell take.
fn directory_name(test: &str) -> String {
    let words = test.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let name = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    let name = name[name.len().saturating_sub(MAX_NAME_CHARS)..].trim_start_matches('-');
    if name.is_empty() || name == "latest" { "test".to_owned() } else { name.to_owned() }
}

/// Copies a program into the cache, and returns its path there. That is the same for each build in
/// the current directory, so the cache does not grow, and a seed runs the same command each time.
fn keep(program: &Path) -> Result<PathBuf> {
    let here = std::env::current_dir()?;
    let place = Seed(0).fork(&String::from_utf8_lossy(here.as_os_str().as_bytes()));
    let directory = labrys_catalog::load::cache().join("tests").join(format!("{:x}", place.0));
    let kept = std::path::absolute(directory.join(program.file_name().unwrap_or_default()))?;
    let copy = || {
        let content = std::fs::read(program)?;
        // Other tests of this build may be running it.
        if std::fs::read(&kept).is_ok_and(|old| old == content) {
            return Ok(());
        }
        std::fs::create_dir_all(&directory)?;
        let draft = tempfile::NamedTempFile::new_in(&directory)?.into_temp_path();
        std::fs::copy(program, &draft)?;
        draft.persist(&kept).map_err(std::io::Error::from)
    };
    copy().with_context(|| format!("copying {} to {}", program.display(), kept.display()))?;
    Ok(kept)
}
