//! [`Format`]: the formats of history files, a file each. `docs/formats.md` has examples.
//!
//! A new format is a file with its [`Row`], which has its reader, and here its module, its variant and the place of both.

mod csv;
mod edn;
mod jepsen_log;
mod json;
mod json_lines;
pub(crate) mod porcupine;
mod sessions;

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::diagnostic::Diagnostic;
use crate::read::Reader;

/// The formats of history files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    /// Labrys's JSON Lines.
    #[serde(rename = "jsonl")]
    JsonLines,
    /// Jepsen's operation maps in EDN; Porcupine's logs of a key-value store are in it too.
    Edn,
    /// JSON records of any program: Jepsen's operations, as elle-cli reads them, and others.
    Json,
    /// A table with a header, whose rows are such records.
    Csv,
    /// Jepsen's plain logs: `history.txt`, `jepsen.log`.
    JepsenLog,
    /// Porcupine's operations as JSON.
    Porcupine,
    /// Transactions on registers, a line for each step.
    Awdit,
    /// Transactions on registers, in the text format of Plume and PolySI.
    Plume,
}

/// What a format's file says of it.
pub(crate) struct Row {
    /// The name on the command line and in messages.
    name: &'static str,
    /// One line for `--help`.
    description: &'static str,
    /// The first line that such a file may have, for messages.
    example: &'static str,
    /// Whether a text is in it. `None`: it is JSON or EDN, and [`crate::detect`] tells these apart.
    is_in: Option<fn(&[u8]) -> bool>,
    /// Gives a reader the events of its text.
    read: fn(&mut Reader<'_>) -> Result<(), Diagnostic>,
}

impl Format {
    /// All formats; all of them can be read. A text is in the first one that says so.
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
    pub const WRITABLE: &'static [Format] = &[Format::JsonLines, Format::Edn, Format::Porcupine];

    fn row(self) -> &'static Row {
        match self {
            Format::JsonLines => &json_lines::ROW,
            Format::Edn => &edn::ROW,
            Format::Json => &json::ROW,
            Format::Csv => &csv::ROW,
            Format::JepsenLog => &jepsen_log::ROW,
            Format::Porcupine => &porcupine::ROW,
            Format::Awdit => &sessions::AWDIT,
            Format::Plume => &sessions::PLUME,
        }
    }

    /// The name on the command line and in messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// One line for `--help`.
    #[must_use]
    pub fn description(self) -> &'static str {
        self.row().description
    }

    /// The first line that such a file may have.
    #[must_use]
    pub fn example(self) -> &'static str {
        self.row().example
    }

    /// Returns whether this is one of Jepsen's own formats, in which further fields are metadata.
    #[must_use]
    pub fn is_jepsen(self) -> bool {
        matches!(self, Format::Edn | Format::JepsenLog)
    }

    /// The format of a text that is neither JSON nor EDN.
    pub(crate) fn of_other_text(text: &[u8]) -> Option<Format> {
        let is_in = |format: &Format| format.row().is_in.is_some_and(|is_in| is_in(text));
        Format::ALL.iter().copied().find(is_in)
    }

    /// Gives `reader` the events of its text.
    pub(crate) fn read(self, reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
        (self.row().read)(reader)
    }

    /// The format that a file with such a name is to be written in, if its extension says one: `.json` is Porcupine's.
    #[must_use]
    pub fn written_by_extension(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "jsonl" | "ndjson" => Some(Format::JsonLines),
            "edn" => Some(Format::Edn),
            "json" => Some(Format::Porcupine),
            _ => None,
        }
    }

    /// The names of some formats, in a row.
    #[must_use]
    pub fn names(formats: &[Format]) -> String {
        formats.iter().map(|format| format.name()).collect::<Vec<_>>().join(", ")
    }

    /// The format of that name.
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
