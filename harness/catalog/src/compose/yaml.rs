//! Reads YAML as Compose does, within limits.
//!
//! The result is a tree of mappings, lists, strings and nulls. Compose gives a plain scalar a type
//! and prints it again, so `010` becomes `8`. That takes the events of the parser: a finished tree
//! no longer says which scalars had quotes, and has already paid for its aliases.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use libyaml_safer::{Event, EventData, Parser, ScalarStyle};
use regex::Regex;
use serde_json::Map;
pub(super) use serde_json::Value as Yaml;

/// Maximum nesting of mappings and lists. Real files have about eight levels.
const MAX_DEPTH: usize = 64;

/// Maximum memory for the files of one project, with their aliases expanded.
const MAX_EXPANDED_BYTES: usize = 64 << 20;

/// The memory that a value takes besides its text. A mapping allocates room for several entries.
const SCALAR_BYTES: usize = 64;
const COLLECTION_BYTES: usize = 640;

/// The only key of a mapping that stands for a value with the tag `!override`, or for null with the
/// tag `!reset`.
pub(super) const OVERRIDE: &str = "!override";

/// The memory that further values may take.
pub(super) struct Budget(usize);

impl Default for Budget {
    fn default() -> Budget {
        Budget(MAX_EXPANDED_BYTES)
    }
}

impl Budget {
    /// Pays for a copy of `value`, and returns that.
    pub fn copy(&mut self, value: &Yaml) -> Result<Yaml, String> {
        self.pay_for(value, 0)?;
        Ok(value.clone())
    }

    fn pay_for(&mut self, value: &Yaml, depth: usize) -> Result<(), String> {
        check_depth(depth)?;
        match value {
            Yaml::Array(items) => {
                self.pay(COLLECTION_BYTES)?;
                items.iter().try_for_each(|item| self.pay_for(item, depth + 1))
            }
            Yaml::Object(entries) => {
                self.pay(COLLECTION_BYTES)?;
                entries.iter().try_for_each(|(key, value)| {
                    self.pay(SCALAR_BYTES + key.len())?;
                    self.pay_for(value, depth + 1)
                })
            }
            scalar => self.pay(SCALAR_BYTES + text(scalar).len()),
        }
    }

    fn pay(&mut self, bytes: usize) -> Result<(), String> {
        self.0 = self.0.checked_sub(bytes).ok_or_else(|| {
            format!(
                "with its aliases, `extends` and `include`, it takes more than the limit of {} \
                 MiB. Translate only the services under test",
                MAX_EXPANDED_BYTES >> 20
            )
        })?;
        Ok(())
    }
}

fn check_depth(depth: usize) -> Result<(), String> {
    if depth > MAX_DEPTH {
        return Err(format!("it is nested more deeply than the limit of {MAX_DEPTH} levels"));
    }
    Ok(())
}

/// Returns the documents in `text`, with aliases and merge keys (`<<`) resolved.
pub(super) fn parse(text: &str, budget: &mut Budget) -> Result<Vec<Yaml>, String> {
    // The parser panics if a block scalar ends the input without a line break.
    let is_open = !text.ends_with('\n');
    let closed = if is_open { format!("{text}\n") } else { text.to_owned() };
    let has_last_line = text.rsplit('\n').next().is_some_and(|line| !line.trim().is_empty());
    let added_line = has_last_line.then(|| text.lines().count() as u64);
    let mut parser = Parser::new();
    parser.set_input(closed.as_bytes());
    let mut reader = Reader { parser, anchors: BTreeMap::new(), budget, line: 1, added_line };
    reader.documents().map_err(|problem| format!("line {}: {problem}", reader.line))
}

struct Reader<'a> {
    parser: Parser<&'a [u8]>,
    anchors: BTreeMap<String, Yaml>,
    budget: &'a mut Budget,
    line: u64,
    /// The index of the line after a break that the file does not have.
    added_line: Option<u64>,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<EventData, String> {
        match self.parser.parse() {
            Ok(Event { mut data, start_mark, end_mark, .. }) => {
                if let EventData::Scalar { value, .. } = &mut data
                    && Some(end_mark.line) == self.added_line
                    && value.ends_with('\n')
                {
                    value.pop();
                }
                self.line = start_mark.line + 1;
                Ok(data)
            }
            Err(error) => {
                self.line = error.problem_mark().map_or(self.line, |mark| mark.line + 1);
                Err(format!("this is not YAML: {}", error.problem()))
            }
        }
    }

    fn documents(&mut self) -> Result<Vec<Yaml>, String> {
        let mut documents = Vec::new();
        loop {
            match self.next()? {
                EventData::StreamEnd => return Ok(documents),
                EventData::DocumentStart { .. } => documents.extend(self.value(0)?),
                _ => {}
            }
        }
    }

    /// Returns the next value, or `None` at the end of a mapping or a list.
    fn value(&mut self, depth: usize) -> Result<Option<Yaml>, String> {
        check_depth(depth)?;
        let (value, anchor, tag) = match self.next()? {
            EventData::Alias { anchor } => {
                let value =
                    self.anchors.get(&anchor).ok_or(format!("unknown anchor `{anchor}`"))?;
                self.budget.pay_for(value, depth)?;
                return Ok(Some(value.clone()));
            }
            EventData::Scalar { anchor, tag, value, style, .. } => {
                self.budget.pay(SCALAR_BYTES + value.len())?;
                let is_string = style != ScalarStyle::Plain
                    || tag.as_deref().is_some_and(|tag| tag.ends_with(":str"));
                (if is_string { Yaml::String(value) } else { plain_scalar(value) }, anchor, tag)
            }
            EventData::SequenceStart { anchor, tag, .. } => (self.list(depth)?, anchor, tag),
            EventData::MappingStart { anchor, tag, .. } => (self.mapping(depth)?, anchor, tag),
            _ => return Ok(None),
        };
        let value = match tag.as_deref() {
            Some("!reset") => serde_json::json!({ OVERRIDE: null }),
            Some(OVERRIDE) => serde_json::json!({ OVERRIDE: value }),
            _ => value,
        };
        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, self.budget.copy(&value)?);
        }
        Ok(Some(value))
    }

    fn list(&mut self, depth: usize) -> Result<Yaml, String> {
        self.budget.pay(COLLECTION_BYTES)?;
        let mut items = Vec::new();
        while let Some(item) = self.value(depth + 1)? {
            items.push(item);
        }
        Ok(Yaml::Array(items))
    }

    fn mapping(&mut self, depth: usize) -> Result<Yaml, String> {
        self.budget.pay(COLLECTION_BYTES)?;
        let mut entries = Map::new();
        let mut bases = Vec::new();
        while let Some(key) = self.value(depth + 1)? {
            let key = text(&key);
            match self.value(depth + 1)?.unwrap_or_default() {
                Yaml::Array(several) if key == "<<" => bases.extend(several),
                one if key == "<<" => bases.push(one),
                _ if entries.contains_key(key) => return Err(format!("`{key}` is defined twice")),
                value => drop(entries.insert(key.to_owned(), value)),
            }
        }
        for base in bases {
            let Yaml::Object(base) = base else { return Err("`<<` needs a mapping".to_owned()) };
            for (key, value) in base {
                entries.entry(key).or_insert(value);
            }
        }
        Ok(Yaml::Object(entries))
    }
}

/// Returns a scalar without quotes as Go prints the value that it stands for.
fn plain_scalar(written: String) -> Yaml {
    match written.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Yaml::Null,
        "True" | "TRUE" | "False" | "FALSE" => written.to_lowercase().into(),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => "+Inf".into(),
        "-.inf" | "-.Inf" | "-.INF" => "-Inf".into(),
        ".nan" | ".NaN" | ".NAN" => "NaN".into(),
        _ if written.starts_with('.') => float(&written).unwrap_or(written).into(),
        _ if written.starts_with(|c: char| c.is_ascii_digit() || "+-".contains(c)) => {
            let digits = written.replace('_', "");
            timestamp(&written).or(integer(&digits)).or(float(&digits)).unwrap_or(written).into()
        }
        _ => written.into(),
    }
}

fn integer(written: &str) -> Option<String> {
    let lower = written.to_lowercase();
    let unsigned = lower.strip_prefix(['+', '-']).unwrap_or(&lower);
    let (radix, digits) = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((radix, unsigned.strip_prefix(prefix)?)))?;
    if digits.starts_with('+') {
        return None;
    }
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    let value = if written.starts_with('-') { -magnitude } else { magnitude };
    (value >= i64::MIN.into()).then(|| value.to_string())
}

fn float(written: &str) -> Option<String> {
    let value = written.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    // These are the bounds of Go's `%g`.
    match exponent.parse::<i32>().ok()? {
        -4..=5 => Some(value.to_string()),
        exponent => Some(format!("{mantissa}e{exponent:+03}")),
    }
}

fn timestamp(written: &str) -> Option<String> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let date = r"(\d{4})-(0?[1-9]|1[0-2])-(0?[1-9]|[12]\d|3[01])";
        let time = r"(\d\d:\d\d:\d\d)(\.\d*[1-9]|\.0)?0*";
        Regex::new(&format!(r"^{date}(?:([Tt ]){time}(Z|[+-]\d\d:\d\d)?)?$")).expect("it is valid")
    });
    let found = PATTERN.captures(written)?;
    let part = |index| found.get(index).map(|part| part.as_str());
    let zone = match (part(4), part(7)) {
        (None | Some(" "), None) | (Some("T" | "t"), Some("Z" | "+00:00")) => {
            "+0000 UTC".to_owned()
        }
        (Some("T" | "t"), Some(offset)) => format!("{0} {0}", offset.replace(':', "")),
        _ => return None,
    };
    let time = part(5).unwrap_or("00:00:00");
    let fraction = part(6).filter(|fraction| *fraction != ".0").unwrap_or("");
    Some(format!("{}-{:0>2}-{:0>2} {time}{fraction} {zone}", &found[1], &found[2], &found[3]))
}

/// Returns a scalar as text, and anything else as an empty string.
pub(super) fn text(value: &Yaml) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns whether Compose takes a value for `true`.
pub(super) fn is_true(value: &Yaml) -> bool {
    ["true", "yes", "y", "on"].iter().any(|word| text(value).eq_ignore_ascii_case(word))
}

/// Returns the items of a list. Null counts as an empty list, and any other value as a list of one
/// item.
pub(super) fn items(value: &Yaml) -> impl Iterator<Item = &Yaml> {
    let single = if value.is_null() { &[] } else { std::slice::from_ref(value) };
    value.as_array().map_or(single, Vec::as_slice).iter()
}

/// Returns the entries of a mapping, or of a list of `NAME` and `NAME=VALUE`.
pub(super) fn pairs(value: &Yaml) -> Vec<(&str, Option<&str>)> {
    match value.as_object() {
        Some(entries) => entries.iter().map(|(name, value)| (&name[..], value.as_str())).collect(),
        None => items(value)
            .map(text)
            .map(|entry| entry.split_once('=').map_or((entry, None), |(a, b)| (a, Some(b))))
            .collect(),
    }
}
