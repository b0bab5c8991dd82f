//! [`Journal`]: the outcomes of the attempts of a search, from which it can be resumed.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use anyhow::{Context, ensure};
use labrys_config::error::usage;
use labrys_stored::{Error, Format};
use serde::{Deserialize, Serialize};

use super::Failed;

/// A line of the journal.
#[derive(Serialize, Deserialize, schemars::JsonSchema)]
pub struct Entry {
    /// The configuration, as TOML.
    pub config: String,
    /// Every way in which the run failed. Empty if it did not.
    pub violations: Vec<Failed>,
    /// The version of this line.
    #[serde(default)]
    schema: u32,
}

impl Entry {
    pub fn new(config: String, violations: Vec<Failed>) -> Entry {
        Entry { config, violations, schema: Format::Attempts.version() }
    }
}

/// Returns the schema of a line of the journal.
pub fn journal_schema() -> schemars::Schema {
    schemars::schema_for!(Entry)
}

pub struct Journal {
    file: File,
    /// The outcomes that have not been replayed yet, by configuration.
    recorded: BTreeMap<String, VecDeque<Vec<Failed>>>,
}

impl Journal {
    /// Opens or creates the journal.
    pub fn open(path: &Path) -> anyhow::Result<Journal> {
        let named = || path.display().to_string();
        ensure!(
            !path.is_symlink(),
            "{} is a symbolic link, which no run creates. Remove it",
            named()
        );
        // A crash may have cut the first line short.
        let is_own = |start: &str| {
            start.starts_with(r#"{"config":"#)
                || r#"{"config":"#.starts_with(start.lines().next().unwrap_or("?"))
        };
        labrys_config::files::check_own_file(path, &is_own)?;
        let file = File::options().create(true).append(true).open(path).with_context(named)?;
        let text = labrys_stored::read(path).with_context(named).map_err(usage)?;
        let mut journal = Journal { file, recorded: BTreeMap::new() };
        for line in text.split(|byte| *byte == b'\n') {
            match Format::Attempts.read(line) {
                Ok(entry) => journal.keep(entry),
                // A crash may have cut it short. Its run is executed again.
                Err(Error::Malformed(_)) => {}
                Err(newer @ Error::Newer { .. }) => {
                    return Err(usage(anyhow::Error::new(newer).context(named())));
                }
            }
        }
        if !text.is_empty() && !text.ends_with(b"\n") {
            writeln!(journal.file).with_context(named)?;
        }
        Ok(journal)
    }

    /// Removes and returns the next outcome of the configuration `config`.
    pub fn replay(&mut self, config: &str) -> Option<Vec<Failed>> {
        self.recorded.get_mut(config)?.pop_front()
    }

    /// Keeps an outcome until it is replayed.
    pub fn keep(&mut self, entry: Entry) {
        self.recorded.entry(entry.config).or_default().push_back(entry.violations);
    }

    /// Writes an outcome to the file.
    pub fn append(&mut self, entry: &Entry) -> io::Result<()> {
        self.file.write_all((serde_json::to_string(entry)? + "\n").as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[labrys_prerequisites::capped(64)]
    #[test]
    fn a_journal_of_attempts_has_a_version_and_a_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = &directory.path().join("trials.jsonl");
        let without_version = r#"{"config":"a","violations":[]}"#;
        std::fs::write(path, format!("{without_version}\n{{\"config\":\"to")).unwrap();
        Journal::open(path).unwrap().append(&Entry::new("b".to_owned(), Vec::new())).unwrap();
        let mut journal = Journal::open(path).unwrap();
        assert_eq!(
            ["a", "b", "a"].map(|config| journal.replay(config).is_some()),
            [true, true, false]
        );

        let error = || format!("{:#}", Journal::open(path).map(drop).unwrap_err());
        journal.append(&Entry { schema: 99, ..Entry::new("c".to_owned(), Vec::new()) }).unwrap();
        assert!(error().contains("has version 99"), "{}", error());
        journal.file.set_len(1 << 30).unwrap();
        assert!(error().contains("limit of 512 MiB"), "{}", error());
    }
}
