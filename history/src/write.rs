//! Writes whole histories. The output round-trips, apart from the losses that [`write_history`]
//! reports.

use std::io::{self, BufWriter, Write};

use crate::{EventRef, Format, History, edn, marks};

/// The buffer size that triggers a write.
const CHUNK_BYTES: usize = 64 * 1024;

impl Format {
    /// Fails unless this is one of [`Format::WRITABLE`].
    pub fn check_writable(self) -> io::Result<()> {
        if Format::WRITABLE.contains(&self) {
            return Ok(());
        }
        let names = Format::names(Format::WRITABLE);
        Err(io::Error::other(format!("{self} is a read-only format. Use one of {names}")))
    }
}

/// Writes `history` in one of [`Format::WRITABLE`]. Returns one-line notes about anything that was
/// changed.
pub fn write_history(
    out: &mut dyn Write,
    history: &History,
    format: Format,
) -> io::Result<Vec<String>> {
    format.check_writable()?;
    let mut notes = Vec::new();
    if format == Format::JsonLines {
        write_json_lines(out, history.events())?;
        return Ok(notes);
    }
    write_edn(out, history.events())?;
    let keyed = history.events().iter().filter(|event| event.key.is_some()).count();
    if keyed > 0 {
        notes.push(format!(
            "{keyed} events have a key, which EDN stores in the value as [key value]"
        ));
    }
    if history.events().iter().any(|event| edn::with_keywords(event).is_some()) {
        notes.push("the names of micro-operations became keywords, as Elle needs them".to_owned());
    }
    Ok(notes)
}

/// Writes events as JSON Lines, Labrys's own format.
pub fn write_json_lines<'a>(
    out: &mut dyn Write,
    events: impl IntoIterator<Item: Into<EventRef<'a>>>,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(CHUNK_BYTES, out);
    let mut events = events.into_iter().map(Into::into);
    if let Some(first) = events.next() {
        let mut line = serde_json::to_vec(&first)?;
        marks::add_version(&mut line);
        line.push(b'\n');
        out.write_all(&line)?;
    }
    for event in events {
        serde_json::to_writer(&mut out, &event)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Writes events as Jepsen operation maps in EDN, one per line.
///
/// An independent key becomes `:value [key value]`, as in `jepsen.independent`, marked with
/// `:labrys/independent true`.
pub fn write_edn<'a>(
    out: &mut dyn Write,
    events: impl IntoIterator<Item: Into<EventRef<'a>>>,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(CHUNK_BYTES, out);
    let mut line = String::new();
    for event in events {
        line.clear();
        edn::write_event(&mut line, event.into()).map_err(io::Error::other)?;
        writeln!(out, "{line}")?;
    }
    out.flush()
}
