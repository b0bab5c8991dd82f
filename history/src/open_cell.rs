//! [`OpenCell`]: the end of a file that may have been cut off without becoming malformed.

use crate::record::FieldKind;

/// The last cell of a table, or the last word of a log, if no line break follows it. Its writer may
/// have been killed before the rest, so `1` may be the beginning of `17`.
#[derive(Clone, Debug)]
pub struct OpenCell {
    /// What there is of it.
    pub text: String,
    /// What it means.
    pub column: Column,
    /// The length of the longest cell in its column, in bytes.
    pub widest_bytes: usize,
    /// Whether it lacks its closing quote, and so is certainly incomplete.
    pub is_in_quotes: bool,
    /// The offset of its row in [`Input::text`](crate::Input::text).
    pub row: usize,
    /// The offset at which its file ends.
    pub end: usize,
    /// The indices of the events that come from its row.
    pub events: Vec<u64>,
}

/// What the cells of a column say about an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    /// Its client.
    Client,
    /// Its function.
    Function,
    /// Its key.
    Key,
    /// Its argument or a part of that, or a value that serves as both argument and result.
    Value,
    /// Its result.
    Result,
    /// Its type, status or error.
    Outcome,
    /// When it ended, or the time of an event.
    End,
    /// A field that only its model knows.
    Extra,
}

impl Column {
    /// Returns `None` for a role whose cell cannot remove a violation by growing.
    pub(crate) fn of(role: FieldKind) -> Option<Column> {
        Some(match role {
            FieldKind::Process => Column::Client,
            FieldKind::F => Column::Function,
            FieldKind::Key => Column::Key,
            FieldKind::Value
            | FieldKind::Expected
            | FieldKind::New
            | FieldKind::From
            | FieldKind::To
            | FieldKind::Amount => Column::Value,
            FieldKind::Result => Column::Result,
            FieldKind::Type
            | FieldKind::Status
            | FieldKind::Error
            | FieldKind::Ok
            | FieldKind::Found
            | FieldKind::Unknown => Column::Outcome,
            FieldKind::End | FieldKind::Duration | FieldKind::Time => Column::End,
            // A later start only leaves the operation less time.
            FieldKind::Start | FieldKind::Index | FieldKind::Node => return None,
        })
    }
}

impl OpenCell {
    /// Returns the last word of a log, which is a value, unless something shows that it is whole.
    pub(crate) fn last_word(text: &[u8]) -> Option<OpenCell> {
        let word = text.rsplit(u8::is_ascii_whitespace).next()?;
        if !word.last()?.is_ascii_alphanumeric() {
            return None;
        }
        Some(OpenCell {
            text: String::from_utf8_lossy(word).into_owned(),
            column: Column::Value,
            widest_bytes: word.len(),
            is_in_quotes: false,
            row: memchr::memrchr(b'\n', text).map_or(0, |newline| newline + 1),
            end: text.len(),
            events: Vec::new(),
        })
    }
}
