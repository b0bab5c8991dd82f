//! The error message for a file that cannot be checked. It shows one of the file's records, the
//! record that Labrys needs, and the skeleton of a Python filter that converts one to the other.

use std::collections::BTreeSet;

use labrys_checker::{CheckError, CheckSpec, ModelError, models_with_field};
use labrys_history::{Input, ReadError, ReadOptions};
use labrys_sanitize::text;
use serde_json::value::RawValue;

use crate::arguments::{command, name_of, quoted};
use crate::files::{Found, Origin};
use crate::outline::{Layout, Outline, shortened};

const NEEDED: &str = concat!(
    r#"{"client": 0, "op": "get", "key": "x", "result": 7, "#,
    r#""status": "ok", "start": 10, "end": 15}"#,
);

/// The part of the filter that the user fills in. Each `?` is a syntax error, so none can be
/// overlooked. The filter prints only at its end, so a crash cannot produce a partial history.
const BLANKS: &str = r#"    history.append({
        "client": ?,  # has one operation in flight; None if that is not known
        "op": ?,      # get, put, delete, cas, append, add, txn, ...: see --help
        "key": ?,     # None if there is only one object
        "value": ?,   # the argument: None for a get, [expected, new] for a cas
        "result": ?,  # what a get returned: None (not "" or 0) if it found nothing, and for a put
        "status": ?,  # ok, fail (certainly no effect), info (unknown), or precondition-failed
        "start": ?,   # numbers or dates. If calls and returns are separate records, replace these
        "end": ?,     # three by "type" ("invoke", or the status) and, if known, "time"
    })"#;

/// Returns the message for a file that cannot be read.
pub fn of_reader(error: &ReadError, input: &Input<'_>, found: &Found, spec: &CheckSpec) -> String {
    let mut message = text::line(error);
    let offset = match error {
        ReadError::Io { .. } | ReadError::TooLarge { .. } => return message,
        // The line is not a record at all, as opposed to a damaged record.
        ReadError::Malformed { location, .. }
            if location.line > 1
                && location.column == 1
                && location.offset < input.text().len() =>
        {
            Some(location.offset)
        }
        ReadError::Malformed { .. } => return message,
        ReadError::UnknownFormat { .. } => None,
        ReadError::Record { location, .. } | ReadError::Inconsistent { location, .. } => {
            Some(location.offset)
        }
        ReadError::UnknownFields { location, fields }
            if fields.iter().any(|name| name.parse::<f64>().is_ok()) =>
        {
            message += "\nA table needs a header with the names of its columns.";
            Some(location.offset)
        }
        ReadError::UnknownFields { location, fields } => {
            message += "\nIf only a name differs, add e.g. --field t0=start, or --ignore-field \
                        trace. Other codes, nesting, or \"\" for null need a filter.";
            let models: BTreeSet<_> = fields
                .iter()
                .filter_map(|path| path.rsplit('.').next())
                .flat_map(models_with_field)
                .collect();
            if !models.is_empty() {
                message += &format!(
                    "\nSome are checked with --model {} (docs/models.md).",
                    models.into_iter().collect::<Vec<_>>().join(" or --model ")
                );
            }
            Some(location.offset)
        }
    };
    let advice = advice(&message, input, offset, found, spec);
    message + &advice
}

/// Returns the message for a history that cannot be checked. Its text was freed before the check,
/// so this loads it again if it can.
pub fn of_checker(error: &CheckError, found: &Found, spec: &CheckSpec) -> String {
    let message = format!("{}: {error}", name_of(&found.names));
    let (offset, event) = match error {
        CheckError::Record { offset, event, .. } => (*offset, *event),
        CheckError::Model(
            ModelError::UnknownFunction { event, .. } | ModelError::WrongShape { event, .. },
        ) => (None, Some(*event)),
        CheckError::ModelChoice(_)
        | CheckError::Program(_)
        | CheckError::Usage(_)
        | CheckError::Convention { .. } => return message,
    };
    let Some(Ok(input)) = is_on_disk(found).then(|| Input::load(&found.files, &spec.read)) else {
        return message;
    };
    let shown = offset.or_else(|| input.offset_of_event(event?, &spec.read));
    let advice = advice(&message, &input, shown, found, spec);
    offset.map_or(message, |offset| format!("{}: {error}", input.location(offset))) + &advice
}

/// Returns whether `message` spells out an option that renames what was refused. The skeleton of a
/// filter would bury it.
fn proposes_renaming(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    ["add --outcome ", "add --function ", "add --field "]
        .into_iter()
        .any(|option| message.contains(option))
}

fn is_on_disk(found: &Found) -> bool {
    found.files.iter().all(|file| file.path.is_file())
}

fn advice(
    message: &str,
    input: &Input<'_>,
    offset: Option<usize>,
    found: &Found,
    spec: &CheckSpec,
) -> String {
    let (Origin::Unknown, Some(outline)) =
        (&found.origin, Outline::of(input.file_at(offset.unwrap_or(0))))
    else {
        return String::new();
    };
    let record = offset.and_then(|offset| record_at(input.text().get(offset..)?, &outline));
    let label = if record.is_some() { "your record" } else { "first record" };
    let record = shortened(&record.unwrap_or_else(|| outline.first.to_string()), 240);
    if proposes_renaming(message) {
        return format!(
            "\n\n{label:12}  {}\n\
             If no option fits, convert the records with a filter (docs/formats.md#filters).",
            text::line(record)
        );
    }
    let mut advice = format!("\n\n{label:12}  {}\nLabrys needs  {NEEDED}", text::line(record));
    // An array of standard fields from a pipe is the output of a filter already.
    let is_standard = |name: &String| labrys_history::is_field_name(name);
    if !is_on_disk(found)
        && matches!(outline.layout, Layout::Array(_))
        && outline.first.as_object().is_some_and(|record| record.keys().all(is_standard))
    {
        return advice;
    }
    let is_plain = match &found.names[..] {
        [only] => only.metadata().is_ok_and(|file| file.len() == input.text().len() as u64),
        _ => false,
    };
    let filter = if is_plain {
        format!("python3 filter.py < {}", quoted(&found.names))
    } else {
        "... | python3 filter.py".to_owned()
    };
    let check = command("-", &CheckSpec { read: ReadOptions::default(), ..spec.clone() });
    advice += &format!(
        "\n\n\
         To convert your records, save this as filter.py, fill in each ?, and run: {filter} | \
         {check}\n\n"
    );
    text::lines(&(advice + &skeleton(&outline)))
}

/// Returns the record at the start of `text`, on one line.
fn record_at(text: &[u8], outline: &Outline) -> Option<String> {
    if let Layout::Table(_) | Layout::Rows(_) = outline.layout {
        return Some(
            String::from_utf8_lossy(text.trim_ascii_start().split(|byte| *byte == b'\n').next()?)
                .trim_end()
                .to_owned(),
        );
    }
    let record =
        serde_json::Deserializer::from_slice(text).into_iter::<&RawValue>().next()?.ok()?.get();
    let is_wrapper =
        matches!(outline.layout, Layout::Array(_)) && record.len() == text.trim_ascii().len();
    (!is_wrapper).then(|| record.lines().map(str::trim).collect::<Vec<_>>().join(" "))
}

fn skeleton(outline: &Outline) -> String {
    // A float would round a time with nanoseconds.
    let (decimal, parse, dump) = if outline.has_fractions {
        (
            "decimal, ",
            ", parse_float=decimal.Decimal",
            r#", default=lambda number: {"$decimal": str(number)}"#,
        )
    } else {
        ("", "", "")
    };
    let (modules, records) = match &outline.layout {
        Layout::Lines => {
            ("json", format!("(json.loads(line{parse}) for line in sys.stdin if line.strip()):"))
        }
        Layout::Concatenated => (
            "json, re",
            format!(
                r#"json.loads("[" + re.sub(r"}}\s*\n{{", "}},{{", sys.stdin.read()) + "]"{parse}):"#
            ),
        ),
        // The path is the only text from the file that becomes Python code. Omit a long or unusual
        // one, because truncating or displaying it could change what its escapes mean.
        Layout::Array(path)
            if path.len() > 200
                || !path.chars().all(|c| c.is_ascii_alphanumeric() || "[]\"_-".contains(c)) =>
        {
            ("json", format!("json.load(sys.stdin{parse})[?]:"))
        }
        Layout::Array(path) => ("json", format!("json.load(sys.stdin{parse}){path}:")),
        Layout::Rows(separator) => (
            "csv, json",
            format!(
                "csv.reader(sys.stdin, delimiter={separator:?}):  # no header; each cell is a \
                 string"
            ),
        ),
        Layout::Table(separator) => (
            "csv, json",
            format!("csv.DictReader(sys.stdin, delimiter={separator:?}):  # each cell is a string"),
        ),
    };
    let mut lines =
        vec![format!("import {decimal}{modules}, sys\nhistory = []\nfor r in {records}")];
    for (path, field) in &outline.fields {
        let share = if field.count < outline.count {
            format!(" (in {} of {})", field.count, outline.count)
        } else {
            String::new()
        };
        lines.push(format!("    # r{}{share}: {}", shortened(path, 80), field.examples()));
    }
    lines.extend([BLANKS.to_owned(), format!("print(json.dumps(history{dump}))")]);
    lines.join("\n")
}
