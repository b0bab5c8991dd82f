//! [`Format`]: the formats of history files, one module each. `docs/formats.md` has examples, and
//! CONTRIBUTING.md explains how to add one.

pub(crate) mod csv;
mod edn;
mod jepsen_log;
mod json;
mod json_lines;
pub(crate) mod porcupine;
mod sessions;
pub(crate) mod table;

use std::fmt;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::reader::Reader;

/// The formats of history files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    /// Labrys's JSON Lines.
    #[serde(rename = "jsonl")]
    JsonLines,
    /// Jepsen's operation maps in EDN, or Porcupine's key-value logs in the same notation.
    Edn,
    /// JSON records from any program, including Jepsen's operations as elle-cli reads them.
    Json,
    /// A table of such records with a header row.
    Csv,
    /// Jepsen's plain logs: `history.txt`, `jepsen.log`.
    JepsenLog,
    /// Porcupine's operations as JSON.
    Porcupine,
    /// Transactions on registers, one line per micro-operation.
    Awdit,
    /// Transactions on registers, in the text format of Plume and PolySI.
    Plume,
}

impl Format {
    /// All readable formats.
    pub const ALL: &'static [Format] = &[
        Format::JsonLines,
        Format::Edn,
        Format::Json,
        Format::Porcupine,
        Format::Awdit,
        Format::Plume,
        Format::JepsenLog,
        Format::Csv,
    ];

    /// The formats that can be written.
    pub const WRITABLE: &'static [Format] = &[Format::JsonLines, Format::Edn];

    /// Returns the name on the command line and in messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Format::JsonLines => "jsonl",
            Format::Edn => "edn",
            Format::Json => "json",
            Format::Csv => "csv",
            Format::JepsenLog => "jepsen-log",
            Format::Porcupine => "porcupine",
            Format::Awdit => "awdit",
            Format::Plume => "plume",
        }
    }

    /// Returns one line for `--help`.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Format::JsonLines => "Labrys's own: one event per line",
            Format::Edn => {
                "operation maps of Jepsen, Knossos, Elle and elle-cli; Porcupine's logs of a \
                 key-value store"
            }
            Format::Json => "JSON objects written by any program, including elle-cli's input",
            Format::Csv => "a table with a header row, written by any program",
            Format::JepsenLog => "Jepsen's `history.txt` and `jepsen.log`",
            Format::Porcupine => {
                "`[]porcupine.Operation` or `[]porcupine.Event` as JSON; etcd's `operations.json`"
            }
            Format::Awdit => {
                "transactions on registers, as in AWDIT's tests: lines such as `w 0 1`"
            }
            Format::Plume => {
                "transactions on registers, for Plume and PolySI: lines such as `w(0,1,0,0)`"
            }
        }
    }

    /// Returns whether this is one of Jepsen's own formats, in which extra fields are metadata.
    #[must_use]
    pub fn is_jepsen(self) -> bool {
        matches!(self, Format::Edn | Format::JepsenLog)
    }

    /// Returns whether the reader of this format interprets each [record](crate::record) itself.
    /// The others yield events, whose names and details are interpreted afterwards.
    pub(crate) fn has_records(self) -> bool {
        matches!(self, Format::Json | Format::Csv | Format::Porcupine)
    }

    /// Detects the format of a text that is neither JSON nor EDN.
    pub(crate) fn of_other_text(text: &[u8]) -> Option<Format> {
        if sessions::is_awdit(text) {
            Some(Format::Awdit)
        } else if sessions::is_plume(text) {
            Some(Format::Plume)
        } else if jepsen_log::is_log(text) {
            Some(Format::JepsenLog)
        } else {
            table::Table::of(text).has_standard_header.then_some(Format::Csv)
        }
    }

    /// Parses the reader's text into events.
    pub(crate) fn read(self, reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
        match self {
            Format::JsonLines => json_lines::read(reader),
            Format::Edn => edn::read(reader),
            Format::Json => json::read(reader),
            Format::Csv => csv::read(reader),
            Format::JepsenLog => jepsen_log::read(reader),
            Format::Porcupine => porcupine::read(reader),
            Format::Awdit => sessions::read_awdit(reader),
            Format::Plume => sessions::read_plume(reader),
        }
    }

    /// Returns the output format that a file's extension implies.
    #[must_use]
    pub fn written_by_extension(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "jsonl" | "ndjson" => Some(Format::JsonLines),
            "edn" => Some(Format::Edn),
            _ => None,
        }
    }

    /// Returns the names of `formats` as a list for messages.
    #[must_use]
    pub fn names(formats: &[Format]) -> String {
        formats.iter().map(|format| format.name()).collect::<Vec<_>>().join(", ")
    }

    /// Returns the format with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Format> {
        Format::ALL.iter().copied().find(|format| format.name() == name)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
