//! The error message for a file that cannot be checked. It shows one of the file's records, and the
//! command that gets past the refusal. If there is none, it shows the record that Labrys needs, and
//! the skeleton of a Python filter that converts one to the other.

use std::collections::BTreeSet;

use labrys_checker::{CheckError, CheckSpec, ModelError, ModelId, fields_of, models_with_field};
use labrys_history::{History, Input, Outcome, ReadError, ReadOptions, Remedy, Text, argument};
use labrys_sanitize::text;
use serde_json::value::RawValue;

use crate::arguments::{command, files_argument, quoted};
use crate::files::{Found, Origin};
use crate::infer::{detect, require_parts};
use crate::meaning::Meaning;
use crate::outline::{Layout, Outline, shortened};
use crate::read::Refused;

/// How often a file is read again to find out what else it needs. A reader reports all unknown
/// fields at once, but only one outcome, and few programs have more of those than this.
const MAX_TRIALS: usize = 8;

/// More unknown fields than this are not listed in a command.
const MAX_FIELDS: usize = 20;

/// The condition under which fields may be ignored.
const IF_NOTES: &str = "If they say nothing about an operation's object, effect or result";

/// The advice for a key that consists of several fields, which no option joins.
const JOIN_KEYS: &str =
    "If several name the object together, as a table and a row do, join them with a filter";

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

/// The unknown fields of a file that needs nothing but to ignore them.
pub struct UnknownFields {
    /// The options that ignore them.
    pub(crate) ignoring: Vec<Remedy>,
    /// A sentence with a command for each thing that one of them may mean.
    pub(crate) meanings: Vec<String>,
}

/// Returns the message for a file that cannot be read, and the fields for which it is refused if
/// those could be ignored.
pub fn of_reader(
    refused: &Refused,
    found: &Found,
    spec: &CheckSpec,
) -> (String, Option<UnknownFields>) {
    let Refused { error, input } = refused;
    let message = text::line(error);
    let with_filter = |offset| filter_advice(input, offset, found, spec);
    let advice = match error {
        // The line is not a record at all, as opposed to a damaged record.
        ReadError::Malformed { location, .. }
            if location.line > 1
                && location.column == 1
                && location.offset < input.text().len() =>
        {
            with_filter(Some(location.offset))
        }
        ReadError::Io { .. }
        | ReadError::TooLarge { .. }
        | ReadError::Malformed { .. }
        | ReadError::NewerVersion { .. }
        | ReadError::SeveralParts { .. }
        | ReadError::UnmatchedParts { .. } => String::new(),
        ReadError::UnknownFormat { .. } => with_filter(None),
        ReadError::Record { location, remedy: Some(remedy), .. } => {
            let repair = Repair::of(vec![remedy.clone()], input, spec);
            command_advice(&repair.remedies, found, spec)
                + &as_lines(&repair.meanings(&repair.ignored_fields(), input, found, spec))
                + &shown_record(input, Some(location.offset))
        }
        ReadError::Record { location, .. } | ReadError::Inconsistent { location, .. } => {
            with_filter(Some(location.offset))
        }
        ReadError::UnknownFields { location, fields }
            if fields.iter().any(|name| name.parse::<f64>().is_ok()) =>
        {
            "\nA table needs a header with the names of its columns.".to_owned()
                + &with_filter(Some(location.offset))
        }
        ReadError::UnknownFields { location, fields } => {
            let (advice, ignored) = field_advice(fields, location.offset, input, found, spec);
            return (message + &advice, ignored);
        }
    };
    (message + &advice, None)
}

/// What a file needs in order to be read.
struct Repair {
    remedies: Vec<Remedy>,
    /// What is read with those, or why it is still refused.
    history: Result<History, String>,
}

impl Repair {
    /// Reads `input` with `remedies`, and adds those of further refusals.
    fn of(mut remedies: Vec<Remedy>, input: &Input, spec: &CheckSpec) -> Repair {
        let mut trials = 0;
        loop {
            let error = match input.read(&with_remedies(&remedies, spec)) {
                Ok(read) => return Repair { remedies, history: with_parts(read.history, spec) },
                Err(error) => error,
            };
            let mut further = match &error {
                ReadError::Record { remedy, .. } => remedy.iter().cloned().collect(),
                // The first reading may have ended before these.
                ReadError::UnknownFields { fields, .. } => ignoring(fields),
                _ => Vec::new(),
            };
            further.retain(|remedy| !remedies.contains(remedy));
            trials += 1;
            if further.is_empty() || trials == MAX_TRIALS {
                return Repair { remedies, history: Err(text::line(error)) };
            }
            remedies.append(&mut further);
        }
    }

    fn ignored_fields(&self) -> BTreeSet<Text> {
        let ignored = |remedy: &Remedy| {
            if let Remedy::IgnoreField(field) = remedy { Some(field.clone()) } else { None }
        };
        self.remedies.iter().filter_map(ignored).collect()
    }

    /// Returns a sentence with a command for each part of an operation that the history lacks, and
    /// that one of the ignored `fields` would supply. A user who saw only the command that ignores
    /// such a field would get the verdict on another history.
    fn meanings(
        &self,
        fields: &BTreeSet<Text>,
        input: &Input,
        found: &Found,
        spec: &CheckSpec,
    ) -> Vec<String> {
        let Ok(without) = &self.history else { return Vec::new() };
        let mut sentences = Vec::new();
        for meaning in Meaning::ALL.into_iter().filter(|meaning| meaning.is_missing_from(without)) {
            let before = sentences.len();
            for field in fields.iter().take(MAX_FIELDS) {
                let supply = |standard| self.supplying(meaning, field, standard, input, spec);
                if let Some(remedies) = meaning.fields().iter().copied().find_map(supply) {
                    let run = run_with(&remedies, found, spec);
                    let field = text::line(field);
                    sentences.push(format!("If {field} {}, {run}", meaning.condition()));
                }
            }
            // Each of those commands ignores the other fields.
            if matches!(meaning, Meaning::Key) && sentences.len() > before + 1 {
                sentences.push(JOIN_KEYS.to_owned());
            }
        }
        sentences
    }

    /// Returns the remedies with `field` read as `standard`, if it then has that `meaning`.
    fn supplying(
        &self,
        meaning: Meaning,
        field: &Text,
        standard: &'static str,
        input: &Input,
        spec: &CheckSpec,
    ) -> Option<Vec<Remedy>> {
        // A model's field, such as a version of 0 or 1, only looks like a flag.
        if matches!(meaning, Meaning::Outcome) && readers_of(field).next().is_some() {
            return None;
        }
        let ignoring = Remedy::IgnoreField(field.clone());
        let mut remedies = vec![Remedy::Field(field.clone(), standard)];
        remedies.extend(self.remedies.iter().filter(|other| **other != ignoring).cloned());
        if matches!(meaning, Meaning::Outcome) {
            let (codes, operations) = own_codes(&remedies, input, spec)?;
            remedies.extend(codes.iter().map(|code| Remedy::Outcome(code.clone(), None)));
            // Any of them may be the success. A different one in each operation is an ID.
            if codes.len() > 1 {
                return (codes.len() < operations).then_some(remedies);
            }
        }
        let read = input.read(&with_remedies(&remedies, spec)).ok()?;
        meaning.matters_in(&read.history).then_some(remedies)
    }
}

/// Returns the outcomes of `input` that only the user can translate, and its number of operations.
/// Returns `None` if there are too many to be outcomes, or if the file needs something else.
fn own_codes(remedies: &[Remedy], input: &Input, spec: &CheckSpec) -> Option<(Vec<Text>, usize)> {
    let mut options = with_remedies(remedies, spec);
    let mut codes = Vec::new();
    for _ in 0..MAX_TRIALS {
        match input.read(&options) {
            Ok(read) => return Some((codes, read.history.each_operation().len())),
            Err(ReadError::Record { remedy: Some(Remedy::Outcome(code, None)), .. }) => {
                // The file could be read while each operation counted as a success. Only `false`
                // cannot be one.
                let outcome = if &*code == "false" { Outcome::Info } else { Outcome::Ok };
                Remedy::Outcome(code.clone(), Some(outcome)).try_in(&mut options);
                codes.push(code);
            }
            Err(_) => return None,
        }
    }
    None
}

fn with_remedies(remedies: &[Remedy], spec: &CheckSpec) -> ReadOptions {
    let mut options = spec.read.clone();
    remedies.iter().for_each(|remedy| remedy.try_in(&mut options));
    options
}

fn as_lines(sentences: &[String]) -> String {
    sentences.iter().flat_map(|sentence| ["\n", sentence]).collect()
}

/// Fails if `history` is empty, or lacks a part that a built-in model needs and no option supplies.
fn with_parts(history: History, spec: &CheckSpec) -> Result<History, String> {
    if history.each_operation().len() == 0 {
        return Err("no operation would be left".to_owned());
    }
    match require_parts(&history) {
        Err(CheckError::Record { message, remedies, .. })
            if remedies.is_empty() && !spec.read.literal =>
        {
            Err(text::line(message))
        }
        Ok(()) | Err(_) => Ok(history),
    }
}

fn ignoring(fields: &BTreeSet<Text>) -> Vec<Remedy> {
    if fields.len() > MAX_FIELDS {
        return vec![Remedy::IgnoreField("*".into())];
    }
    fields.iter().cloned().map(Remedy::IgnoreField).collect()
}

/// Returns the user's command with further options.
fn command_with(options: impl Iterator<Item = String>, found: &Found, spec: &CheckSpec) -> String {
    let command = command(&files_argument(&found.names), spec);
    text::line(options.fold(command, |command, option| format!("{command} {option}")))
}

/// Returns the end of a sentence that asks the user to run the command with `remedies`.
fn run_with(remedies: &[Remedy], found: &Found, spec: &CheckSpec) -> String {
    let command = command_with(remedies.iter().map(Remedy::argument), found, spec);
    let has_blank = |remedy| matches!(remedy, &Remedy::NameUnit { .. } | &Remedy::Outcome(_, None));
    if remedies.iter().any(has_blank) {
        return format!("fill in the capitals and run: {command}");
    }
    format!("run: {command}")
}

fn command_advice(remedies: &[Remedy], found: &Found, spec: &CheckSpec) -> String {
    let run = run_with(remedies, found, spec);
    if remedies.iter().any(|remedy| matches!(remedy, Remedy::IgnoreField(_))) {
        return format!("\nThere are unknown fields too. {IF_NOTES}, {run}");
    }
    format!("\nThen {run}")
}

/// Returns what the user can do about unknown `fields`, and those fields if it is enough to
/// ignore them. Only the user knows what they mean, so each command comes with its condition.
fn field_advice(
    fields: &BTreeSet<Text>,
    offset: usize,
    input: &Input,
    found: &Found,
    spec: &CheckSpec,
) -> (String, Option<UnknownFields>) {
    let renamings =
        fields.iter().take(MAX_FIELDS).map(|name| argument("field", &format!("{name}=FIELD")));
    let renamed = command_with(renamings, found, spec);
    let mut models: BTreeSet<&str> = fields.iter().flat_map(|path| readers_of(path)).collect();
    let repair = Repair::of(ignoring(fields), input, spec);
    let history = match &repair.history {
        Ok(history) => history,
        Err(obstacle) => {
            let advice = format!(
                "{}\nIgnoring them all would not do: {obstacle}\n\
                 Give each its standard name (see --help), or drop it with --ignore-field, and \
                 run: {renamed}",
                any_of(&models)
            );
            return (advice + &filter_advice(input, Some(offset), found, spec), None);
        }
    };
    let record = shown_record(input, Some(offset));
    // The fields of a model cannot be ignored while it is the model.
    if spec.model.is_none()
        && let Ok(CheckSpec { model: Some(detected), .. }) = detect(history)
        && models.contains(&*detected)
    {
        return (model_advice(&detected, fields, input, found, spec) + &record, None);
    }
    models.retain(|model| has_functions(model, history));
    let checked = match models.first() {
        Some(only) if models.len() == 1 => model_advice(only, fields, input, found, spec),
        Some(_) | None => any_of(&models),
    };
    let meanings = repair.meanings(fields, input, found, spec);
    // No option joins two fields.
    let joining = if history.has_keys() {
        "\nIf one names the object together with the key, as a table does, join them with a filter"
    } else {
        ""
    };
    let advice = format!(
        "{}\n{IF_NOTES}, {}{checked}{joining}\n\
         Otherwise name them as --help or a model (docs/models.md) does: {renamed}",
        as_lines(&meanings),
        run_with(&repair.remedies, found, spec)
    );
    let mut ignoring = repair.remedies;
    ignoring.retain(|remedy| matches!(remedy, Remedy::IgnoreField(_)));
    // Fields that a model would check are never ignored without the condition above.
    let unknown = models.is_empty().then_some(UnknownFields { ignoring, meanings });
    (advice + &record, unknown)
}

/// Returns the built-in models that read the field at `path`.
fn readers_of(path: &str) -> impl Iterator<Item = &'static str> {
    models_with_field(path.rsplit('.').next().unwrap_or(path))
}

fn has_functions(model: &str, history: &History) -> bool {
    let Some(model) = ModelId::named(model).map(ModelId::declaration) else { return false };
    history.each_operation().all(|operation| model.function(operation.f()).is_some())
}

/// Returns a line that names `models`, if there are any.
fn any_of(models: &BTreeSet<&str>) -> String {
    if models.is_empty() {
        return String::new();
    }
    let models: Vec<&str> = models.iter().copied().collect();
    format!("\nSome are checked with --model {} (docs/models.md)", models.join(" or --model "))
}

/// Returns a line with the command under which `model` reads its `fields`, and the others are
/// ignored.
fn model_advice(
    model: &str,
    fields: &BTreeSet<Text>,
    input: &Input,
    found: &Found,
    spec: &CheckSpec,
) -> String {
    let (read, others): (BTreeSet<Text>, BTreeSet<Text>) =
        fields.iter().cloned().partition(|path| readers_of(path).any(|reader| reader == model));
    let mut spec = CheckSpec { model: Some(model.to_owned()), ..spec.clone() };
    spec.read.model_fields = fields_of(model);
    let repair = Repair::of(ignoring(&others), input, &spec);
    let meanings = as_lines(&repair.meanings(&others, input, found, &spec));
    let read: Vec<String> = read.iter().map(text::line).collect();
    format!(
        "\nTo check {}, {}{meanings}",
        read.join(", "),
        run_with(&repair.remedies, found, &spec)
    )
}

/// Returns the message for a history that cannot be checked. Its text was freed before the check,
/// so this loads it again if it can.
pub fn of_checker(error: &CheckError, found: &Found, spec: &CheckSpec) -> String {
    let mut message = format!("{}: {error}", found.name());
    let (offset, event, remedies) = match error {
        CheckError::Record { offset, event, remedies, .. } => (*offset, *event, &remedies[..]),
        CheckError::Model(
            ModelError::UnknownFunction { event, .. } | ModelError::WrongShape { event, .. },
        ) => (None, Some(*event), &[][..]),
        CheckError::ModelChoice(_)
        | CheckError::Program(_)
        | CheckError::Usage(_)
        | CheckError::Convention { .. } => return message,
    };
    let input = if is_on_disk(found) { Input::load(&found.files, &spec.read).ok() } else { None };
    let shown = offset.or_else(|| input.as_ref()?.offset_of_event(event?, &spec.read));
    if let (Some(input), Some(offset)) = (&input, shown) {
        message = format!("{}: {error}", input.location(offset));
    }
    if !remedies.is_empty() {
        message += &command_advice(remedies, found, spec);
    }
    let Some(input) = input else { return message };
    if remedies.is_empty() {
        message + &filter_advice(&input, shown, found, spec)
    } else {
        message + &shown_record(&input, shown)
    }
}

fn is_on_disk(found: &Found) -> bool {
    found.files.iter().all(|file| file.path.is_file())
}

fn outline_at(input: &Input, offset: Option<usize>) -> Option<Outline> {
    Outline::of(input.file_at(offset.unwrap_or(0)))
}

/// Returns a paragraph with the record at `offset`, or else with the first.
fn record_paragraph(input: &Input, offset: Option<usize>, outline: &Outline) -> String {
    let record = offset.and_then(|offset| record_at(input.text().get(offset..)?, outline));
    let label = if record.is_some() { "your record" } else { "first record" };
    let record = shortened(&record.unwrap_or_else(|| outline.first.to_string()), 240);
    format!("\n\n{label:12}  {}", text::line(record))
}

/// Returns the end of a message that has a command. The skeleton of a filter would bury that.
fn shown_record(input: &Input, offset: Option<usize>) -> String {
    let Some(outline) = outline_at(input, offset) else { return String::new() };
    record_paragraph(input, offset, &outline)
        + "\nIf no option fits, convert the records with a filter (docs/formats.md#filters)."
}

/// Returns the end of a message about a record that no option repairs.
fn filter_advice(input: &Input, offset: Option<usize>, found: &Found, spec: &CheckSpec) -> String {
    let (Origin::Unknown, Some(outline)) = (&found.origin, outline_at(input, offset)) else {
        return String::new();
    };
    let mut advice = record_paragraph(input, offset, &outline) + "\nLabrys needs  " + NEEDED;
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
