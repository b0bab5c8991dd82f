//! [`Format`]: the formats of history files, one module each. `docs/formats.md` has examples, and
//! CONTRIBUTING.md explains how to add one.

pub(crate) mod csv;
mod edn;
mod jepsen_log;
mod json;
mod json_lines;
pub(crate) mod porcupine;
mod sessions;

use std::fmt;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::read::Reader;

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

/// The definition of a format.
pub(crate) struct FormatSpec {
    /// The name on the command line and in messages.
    name: &'static str,
    /// One line for `--help`.
    description: &'static str,
    /// A sample first line, for messages.
    example: &'static str,
    /// Tests whether a text is in this format. `None` for EDN and the JSON-based formats, which
    /// [`crate::detect`] tells apart.
    detect: Option<fn(&[u8]) -> bool>,
    /// Parses the reader's text into events.
    read: fn(&mut Reader<'_>) -> Result<(), Diagnostic>,
}

impl Format {
    /// All readable formats, in the order of detection.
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

    fn spec(self) -> &'static FormatSpec {
        match self {
            Format::JsonLines => &json_lines::SPEC,
            Format::Edn => &edn::SPEC,
            Format::Json => &json::SPEC,
            Format::Csv => &csv::SPEC,
            Format::JepsenLog => &jepsen_log::SPEC,
            Format::Porcupine => &porcupine::SPEC,
            Format::Awdit => &sessions::AWDIT,
            Format::Plume => &sessions::PLUME,
        }
    }

    /// Returns the name on the command line and in messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// Returns one line for `--help`.
    #[must_use]
    pub fn description(self) -> &'static str {
        self.spec().description
    }

    /// Returns a sample first line.
    #[must_use]
    pub fn example(self) -> &'static str {
        self.spec().example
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
        let detect = |format: &Format| format.spec().detect.is_some_and(|detect| detect(text));
        Format::ALL.iter().copied().find(detect)
    }

    /// Parses the reader's text into events.
    pub(crate) fn read(self, reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
        (self.spec().read)(reader)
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
