//! `gate.toml`: the campaigns of a gate and their limits.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use labrys_config::files::{parse_toml, read_input};
use labrys_config::{ConfigError, TestOptions, invalid};
use labrys_run::resolve::chosen;
use labrys_run::runner::configure;
use labrys_seed::Seed;
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::waivers::{self, Waivers};

/// Enough to tell a reliable violation from a rare one. Each repetition costs a run on real nodes.
const DEFAULT_REPETITIONS: u64 = 3;

/// Most runs are simulated, because the simulator finds more violations and can replay them. A few
/// runs on real nodes are enough to reveal what it consistently gets wrong.
const DEFAULT_REAL_EVERY: u64 = 5;

/// A validated gate file.
pub struct GateFile {
    /// Time for all campaigns together.
    pub budget: Option<Duration>,
    /// Number of runs per campaign, over all shards.
    pub test_count: Option<u64>,
    /// How many times to rerun a seed that found a new violation on real nodes, to see whether it
    /// reproduces.
    pub(super) repetitions: u64,
    /// Every `real_every`th run of a simulated campaign uses real nodes; 0 for none.
    pub(super) real_every: u64,
    pub(super) waivers: Waivers,
    /// The campaigns by name. Their seeds are ignored, except in those that record a violation.
    pub(super) campaigns: BTreeMap<String, TestOptions>,
    /// The same without a default for `swarm`: see [`Subject::earlier_campaigns`](crate::Subject).
    pub(super) as_written: BTreeMap<String, TestOptions>,
}

/// A gate file as it is written.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct RawGateFile {
    /// Time for all campaigns together, e.g. `10m`. A gate needs this or `test-count`, here or as a
    /// flag. No new seed starts after the budget, but a run that has begun is finished. A simulated
    /// one can take longer than its `time-limit`.
    #[serde(default, with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    budget: Option<Duration>,
    /// Number of runs of each campaign, over all shards.
    test_count: Option<u64>,
    /// How many times to rerun a seed that found a new violation on real nodes, to see whether it
    /// reproduces. Default: 3.
    repetitions: Option<u64>,
    /// Every Nth run of a simulated campaign is on real nodes, starting with the second; 0 for
    /// none. Default: 5.
    real_every: Option<u64>,
    /// The file of waivers, relative to this one. Default: `waivers.toml`, if it exists.
    waivers: Option<PathBuf>,
    /// The campaigns, by name.
    campaigns: BTreeMap<String, Campaign>,
}

#[derive(Debug, JsonSchema)]
#[schemars(untagged)]
enum Campaign {
    /// The path of a campaign file, relative to this one.
    File(PathBuf),
    /// The options themselves. Unless they name faults, the unset ones are randomized.
    Options(Box<TestOptions>),
}

impl GateFile {
    /// Reads a gate file with its campaigns and waivers, whose paths are relative to its directory.
    ///
    /// A file that has none of the keys `campaigns`, `budget` and `test-count` is read as a single
    /// campaign, named after the file.
    pub fn read(path: &Path) -> anyhow::Result<GateFile> {
        let text = read_input(path)?;
        let table: toml::Table = parse_toml(&text, path)?;
        if ["campaigns", "budget", "test-count"].iter().any(|key| table.contains_key(*key)) {
            return GateFile::validate(parse_toml(&text, path)?, path);
        }
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let campaign = Campaign::File(path.file_name().unwrap_or_default().into());
        let campaigns = BTreeMap::from([(name, campaign)]);
        GateFile::validate(RawGateFile { campaigns, ..RawGateFile::default() }, path)
    }

    fn validate(raw: RawGateFile, path: &Path) -> anyhow::Result<GateFile> {
        let file = path.display();
        ensure!(!raw.campaigns.is_empty(), "{file}: no campaign. Add a table [campaigns.NAME]");
        ensure!(
            raw.test_count != Some(0),
            "{file}: test-count = 0 leaves nothing to run. Use at least 1"
        );
        let directory = path.parent().unwrap_or(Path::new(""));
        let mut campaigns = BTreeMap::new();
        let mut as_written = BTreeMap::new();
        for (name, campaign) in raw.campaigns {
            let options = campaign.options(&name, directory);
            let (options, swarm) = options.with_context(|| format!("{file}: campaign `{name}`"))?;
            as_written.insert(name.clone(), TestOptions { swarm, ..options.clone() });
            campaigns.insert(name, options);
        }
        let waivers = raw.waivers.as_deref().unwrap_or(Path::new("waivers.toml"));
        Ok(GateFile {
            budget: raw.budget,
            test_count: raw.test_count,
            repetitions: raw.repetitions.unwrap_or(DEFAULT_REPETITIONS),
            real_every: raw.real_every.unwrap_or(DEFAULT_REAL_EVERY),
            waivers: waivers::read(&directory.join(waivers), raw.waivers.is_some())?,
            campaigns,
            as_written,
        })
    }
}

impl Campaign {
    /// Returns the validated options, and `swarm` as the file has it.
    fn options(
        self,
        name: &str,
        directory: &Path,
    ) -> Result<(TestOptions, Option<bool>), ConfigError> {
        let options = match self {
            Campaign::File(file) => TestOptions::read(&directory.join(file))?,
            // An empty table stands for `swarm = true`.
            Campaign::Options(options) if *options == TestOptions::default() => {
                TestOptions { swarm: Some(true), ..TestOptions::default() }
            }
            Campaign::Options(options) => {
                refuse_keys_of_gate(&options)?;
                options.with_hosts_read(directory)?
            }
        };
        // The campaign's name overrides any name in its options, so that run directories and
        // signatures use the same name.
        let own = TestOptions { name: Some(name.to_owned()), ..TestOptions::default() };
        let swarm = options.swarm;
        let options = chosen(own, Some(options))?;
        configure(&options, Seed(0))?;
        Ok((options, swarm))
    }
}

/// Refuses the options that a gate sets itself. A campaign file may have them for other commands.
fn refuse_keys_of_gate(options: &TestOptions) -> Result<(), ConfigError> {
    if options.seed.is_some() && options.violation.is_none() {
        return Err(invalid("seed", "a gate chooses the seeds. Remove it, and use --seed"));
    }
    if options.out.is_some() {
        return Err(invalid("out", "a gate has one directory. Remove it, and use --out"));
    }
    if options.name.is_some() {
        return Err(invalid("name", "the table's name is the campaign's. Remove it"));
    }
    Ok(())
}

impl<'de> Deserialize<'de> for Campaign {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Campaign, D::Error> {
        struct FileOrOptions;

        impl<'de> Visitor<'de> for FileOrOptions {
            type Value = Campaign;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("options of `labrys test`, or the path of a file with them")
            }

            fn visit_str<E: Error>(self, path: &str) -> Result<Campaign, E> {
                Ok(Campaign::File(path.into()))
            }

            fn visit_map<A: MapAccess<'de>>(self, options: A) -> Result<Campaign, A::Error> {
                let options = TestOptions::deserialize(MapAccessDeserializer::new(options))?;
                Ok(Campaign::Options(Box::new(options)))
            }
        }

        deserializer.deserialize_any(FileOrOptions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> String {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("gate.toml");
        std::fs::write(&file, text).expect("written");
        let error = GateFile::read(&file).err().unwrap_or_else(|| panic!("no error: {text}"));
        format!("{error:#}")
    }

    #[test]
    fn campaigns_are_files_or_inline_tables() {
        let directory = tempfile::tempdir().expect("a directory");
        let write =
            |name: &str, text: &str| std::fs::write(directory.path().join(name), text).expect(name);
        write("small.toml", "name = 'other'\nnodes = 3\ntestbed = 'sim'");
        write(
            "gate.toml",
            "budget = '10m'\n[campaigns]\nsmall = 'small.toml'\n[campaigns.large]\nnodes = 7\n\
             testbed = 'sim'",
        );
        let gate = GateFile::read(&directory.path().join("gate.toml")).expect("a gate");
        let campaigns = gate.campaigns.iter().map(|(name, options)| {
            assert_eq!(options.name.as_ref(), Some(name));
            (name.as_str(), options.nodes)
        });
        assert_eq!(campaigns.collect::<Vec<_>>(), [("large", Some(7)), ("small", Some(3))]);
        assert_eq!((gate.budget, gate.repetitions), (Some(Duration::from_secs(600)), 3));
        assert!(gate.waivers.is_empty() && gate.test_count.is_none());
    }

    #[test]
    fn a_campaign_file_is_a_gate_with_one_campaign() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("small.toml");
        std::fs::write(&file, "nodes = 3\ntestbed = 'sim'").expect("written");
        let gate = GateFile::read(&file).expect("a gate");
        assert_eq!((gate.test_count, gate.campaigns["small"].nodes), (None, Some(3)));
    }

    #[test]
    fn options_are_randomized_unless_a_campaign_describes_one_test() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("gate.toml");
        let service = directory.path().join("system.toml");
        let role = "{ port = 80, start = ['true'] }";
        std::fs::write(&service, format!("roles.app = {role}\nroles.db = {role}")).unwrap();
        let driven = format!("testbed = 'sim'\ncommand = ['true']\nsystem = {service:?}");
        for (campaign, is_randomized) in [
            ("", true),
            ("nodes = 3", true),
            ("swarm = false", false),
            ("nemesis = ['kill']", false),
            ("nemesis = ['kill']\nswarm = true", true),
            ("faults = [{ at-ms = 1, duration-ms = 1, kind = 'kill', target = 'n1' }]", false),
            ("own-test = 'a'\ncommand = ['true']\nsystem = 'labrys-store'", false),
            (&driven, false),
            (&format!("{driven}\nsweep = false"), true),
        ] {
            std::fs::write(&file, format!("budget = '1m'\n[campaigns.a]\n{campaign}")).unwrap();
            let campaigns = GateFile::read(&file).expect(campaign).campaigns;
            assert_eq!(campaigns["a"].swarm, Some(is_randomized), "{campaign}");
        }
    }

    #[test]
    fn a_campaign_gets_the_failover_time_of_its_description() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("gate.toml");
        let text = "budget = '1m'\n[campaigns.a]\noption = ['election-timeout-ms=700']";
        std::fs::write(&file, text).expect("written");
        let campaigns = GateFile::read(&file).expect("a gate").campaigns;
        let (config, _) = configure(&campaigns["a"], Seed(1)).expect("a configuration");
        assert_eq!(config.failover_time, Duration::from_millis(700));
    }

    #[test]
    fn errors_name_their_location() {
        for (text, expected) in [
            ("budget = '1m'\n[campaigns]", "gate.toml: no campaign"),
            ("budget = '1m'\ntest-count = 0\n[campaigns.a]", "gate.toml: test-count = 0"),
            ("budget = 'long'\n[campaigns.a]", "line 1"),
            ("budget = '1m'\n[campaigns.a]\nnodez = 3", "line 3"),
            (
                "budget = '1m'\n[campaigns]\na = 7",
                "options of `labrys test`, or the path of a file",
            ),
            ("budget = '1m'\n[campaigns.a]\nnodes = 0", "campaign `a`: --nodes: 0 is not between"),
            ("budget = '1m'\n[campaigns.a]\nseed = 1", "campaign `a`: seed: a gate chooses"),
            ("budget = '1m'\n[campaigns.a]\nsync-latency = '1ms'", "only the simulator can"),
            ("budget = '1m'\n[campaigns]\na = 'absent.toml'", "absent.toml"),
            ("budget = '1m'\nwaivers = 'absent.toml'\n[campaigns.a]", "absent.toml"),
        ] {
            let problem = problem(text);
            assert!(problem.contains(expected), "{text}: {problem}");
        }
    }

    #[test]
    fn the_documented_defaults_are_those_of_the_program() {
        let schema = schemars::schema_for!(RawGateFile).to_value();
        for (key, default) in
            [("repetitions", DEFAULT_REPETITIONS), ("real-every", DEFAULT_REAL_EVERY)]
        {
            let description = schema["properties"][key]["description"].as_str().unwrap();
            assert!(description.ends_with(&format!("Default: {default}.")), "{description}");
        }
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/gate.md");
        let page = std::fs::read_to_string(page).expect("the page");
        assert!(page.contains(&format!("and then one in {DEFAULT_REAL_EVERY}.")));
    }

    #[test]
    fn the_documented_examples_parse() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/gate.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let examples: Vec<&str> = page
            .split("```toml\n")
            .skip(1)
            .map(|rest| rest.split("```").next().unwrap_or_default())
            .collect();
        let [gate, waivers] = examples[..] else { panic!("{} examples", examples.len()) };
        let gate: RawGateFile = toml::from_str(gate).unwrap_or_else(|error| panic!("{error}"));
        assert!(gate.campaigns.len() > 1);
        let waivers: Waivers = toml::from_str(waivers).unwrap_or_else(|error| panic!("{error}"));
        let names_campaign = |signature: &String| {
            signature
                .split_once('/')
                .is_some_and(|(campaign, _)| gate.campaigns.contains_key(campaign))
        };
        assert!(!waivers.is_empty() && waivers.keys().all(names_campaign), "{:?}", waivers.keys());
    }
}
