//! `gate.toml`: the campaigns of a gate, and how long they run.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use labrys_harness::config::{ConfigError, TestOptions};
use labrys_seed::Seed;
use labrys_simulator::shrink::Limits;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::findings::{self, Findings};
use crate::commands::test::run_of;

/// How often a new failure is repeated, if the file does not say.
const REPETITIONS: u64 = 3;

/// A gate, ready to run.
pub struct GateFile {
    /// Time for all campaigns.
    pub budget: Duration,
    /// Number of runs of each campaign, in all shards together; `None`: as many as the budget allows.
    pub runs: Option<u64>,
    /// Number of times that a new failure of real nodes is repeated.
    pub repetitions: u64,
    /// Number of simulated runs to make a new failure smaller; 0: it stays as it is.
    pub shrink_runs: u64,
    pub findings: Findings,
    /// The options of the campaigns, by name. Their seeds have no meaning.
    pub campaigns: BTreeMap<String, TestOptions>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Written {
    #[serde(with = "humantime_serde")]
    budget: Duration,
    runs: Option<u64>,
    repetitions: Option<u64>,
    shrink_runs: Option<u64>,
    findings: Option<PathBuf>,
    campaigns: BTreeMap<String, Campaign>,
}

#[derive(Debug)]
enum Campaign {
    /// The path of its own file.
    File(PathBuf),
    Options(Box<TestOptions>),
}

impl GateFile {
    /// Reads a gate with its campaigns and findings. Their paths are relative to its directory.
    pub fn read(path: &Path) -> anyhow::Result<GateFile> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        let written: Written = toml::from_str(&text)
            .map_err(|source| ConfigError::Malformed { path: path.to_owned(), source: Box::new(source) })?;
        GateFile::of(written, path)
    }

    /// A gate of one campaign without a limit of time. `path` is a file with options of `labrys test`.
    pub fn of_campaign(path: &Path, runs: u64) -> anyhow::Result<GateFile> {
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let campaign = Campaign::File(path.file_name().unwrap_or_default().into());
        let written = Written {
            budget: Duration::MAX,
            runs: Some(runs),
            repetitions: None,
            shrink_runs: None,
            findings: None,
            campaigns: BTreeMap::from([(name, campaign)]),
        };
        GateFile::of(written, path)
    }

    fn of(written: Written, path: &Path) -> anyhow::Result<GateFile> {
        let file = path.display();
        ensure!(!written.campaigns.is_empty(), "{file}: no campaign. Add a table [campaigns.NAME]");
        ensure!(written.runs != Some(0), "{file}: runs = 0 leaves nothing to run. Use at least 1");
        let directory = path.parent().unwrap_or(Path::new(""));
        let mut campaigns = BTreeMap::new();
        for (name, campaign) in written.campaigns {
            let options = campaign.options(&name, directory);
            let options = options.with_context(|| format!("{file}: campaign `{name}`"))?;
            campaigns.insert(name, options);
        }
        let findings = written.findings.as_deref().unwrap_or(Path::new("findings.toml"));
        Ok(GateFile {
            budget: written.budget,
            runs: written.runs,
            repetitions: written.repetitions.unwrap_or(REPETITIONS),
            shrink_runs: written.shrink_runs.unwrap_or(Limits::default().runs),
            findings: findings::read(&directory.join(findings), written.findings.is_some())?,
            campaigns,
        })
    }
}

impl Campaign {
    /// Its options, which make sense.
    fn options(self, name: &str, directory: &Path) -> Result<TestOptions, ConfigError> {
        let options = match self {
            Campaign::File(file) => TestOptions::read(&directory.join(file))?,
            // As `labrys test` without options.
            Campaign::Options(options) if *options == TestOptions::default() => {
                TestOptions { swarm: Some(true), ..TestOptions::default() }
            }
            Campaign::Options(options) => *options,
        };
        // The signatures of its failures have its name, too.
        let own = TestOptions { name: Some(name.to_owned()), ..TestOptions::default() };
        let options = own.or(options);
        run_of(&options, Seed(0)).map(|_| options)
    }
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
        crate::exit::in_words(&error)
    }

    #[test]
    fn a_campaign_is_a_file_or_options_and_its_name_is_that_of_its_runs() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).expect(name);
        write("small.toml", "name = 'other'\nnodes = 3\ntestbed = 'sim'");
        write(
            "gate.toml",
            "budget = '10m'\n[campaigns]\nsmall = 'small.toml'\n[campaigns.large]\nnodes = 7\ntestbed = 'sim'",
        );
        let gate = GateFile::read(&directory.path().join("gate.toml")).expect("a gate");
        let campaigns = gate.campaigns.iter().map(|(name, options)| {
            assert_eq!(options.name.as_ref(), Some(name));
            (name.as_str(), options.nodes)
        });
        assert_eq!(campaigns.collect::<Vec<_>>(), [("large", Some(7)), ("small", Some(3))]);
        assert_eq!((gate.budget, gate.repetitions), (Duration::from_secs(600), 3));
        assert!(gate.findings.is_empty() && gate.runs.is_none());
    }

    #[test]
    fn a_file_with_options_alone_is_a_gate_with_one_campaign() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("small.toml");
        std::fs::write(&file, "nodes = 3\ntestbed = 'sim'").expect("written");
        let gate = GateFile::of_campaign(&file, 1000).expect("a gate");
        assert_eq!((gate.runs, gate.campaigns["small"].nodes), (Some(1000), Some(3)));
    }

    #[test]
    fn runs_draw_their_options_if_the_campaign_says_so_or_has_none() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("gate.toml");
        let text = "budget = '1m'\n[campaigns.none]\n[campaigns.some]\nnodes = 3\n[campaigns.drawn]\nnodes = 3\nswarm = true";
        std::fs::write(&file, text).expect("written");
        let campaigns = GateFile::read(&file).expect("a gate").campaigns;
        let are_drawn = ["none", "some", "drawn"].map(|name| campaigns[name].swarm == Some(true));
        assert_eq!(are_drawn, [true, false, true]);
    }

    #[test]
    fn a_mistake_is_named_with_its_place() {
        for (text, words) in [
            ("budget = '1m'\n[campaigns]", "gate.toml: no campaign"),
            ("budget = '1m'\nruns = 0\n[campaigns.a]", "gate.toml: runs = 0"),
            ("budget = 'long'\n[campaigns.a]", "line 1"),
            ("budget = '1m'\n[campaigns.a]\nnodez = 3", "line 3"),
            ("budget = '1m'\n[campaigns]\na = 7", "options of `labrys test`, or the path of a file"),
            ("budget = '1m'\n[campaigns.a]\nnodes = 0", "campaign `a`: --nodes: 0 is not between"),
            ("budget = '1m'\n[campaigns]\na = 'absent.toml'", "absent.toml"),
            ("budget = '1m'\nfindings = 'absent.toml'\n[campaigns.a]", "absent.toml"),
        ] {
            let problem = problem(text);
            assert!(problem.contains(words), "{text}: {problem}");
        }
    }

    #[test]
    fn the_examples_of_the_documentation_are_read() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/gate.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let examples: Vec<&str> = page
            .split("```toml\n")
            .skip(1)
            .map(|rest| rest.split("```").next().unwrap_or_default())
            .collect();
        let [gate, findings] = examples[..] else { panic!("{} examples", examples.len()) };
        let gate: Written = toml::from_str(gate).unwrap_or_else(|error| panic!("{error}"));
        assert!(gate.campaigns.len() > 1);
        let findings: Findings = toml::from_str(findings).unwrap_or_else(|error| panic!("{error}"));
        let is_of_gate = |signature: &String| {
            signature.split_once('/').is_some_and(|(campaign, _)| gate.campaigns.contains_key(campaign))
        };
        assert!(!findings.is_empty() && findings.keys().all(is_of_gate), "{:?}", findings.keys());
    }
}
