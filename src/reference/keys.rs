//! Renders the JSON Schema of a TOML file as Markdown.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write as _;

use serde_json::Value;

/// Stands for the description of a key that has none.
pub const UNEXPLAINED: &str = "(unexplained)";

/// Removes `null`, which TOML lacks, and turns doc comments into plain Markdown.
pub fn adapt_to_toml(schema: &mut Value) {
    match schema {
        Value::Array(items) => {
            items.retain(|item| item != "null" && !item.is_null() && item["type"] != "null");
            items.iter_mut().for_each(adapt_to_toml);
        }
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(adapt_to_toml);
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = with_toml_names(&without_rust_links(text));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Turns ``[`Type::some_field`]`` into `` `some-field` ``, with or without a target.
fn without_rust_links(mut text: &str) -> String {
    let mut plain = String::new();
    while let Some((before, rest)) = text.split_once("[`")
        && let Some((path, after)) = rest.split_once("`]")
    {
        let name =
            words(path.rsplit("::").next().unwrap_or(path)).to_lowercase().replace([' ', '_'], "-");
        let is_constant = !path.contains(char::is_lowercase);
        let name = if is_constant { path } else { &name };
        write!(plain, "{before}`{name}`").unwrap();
        text = after
            .strip_prefix('(')
            .and_then(|target| target.split_once(')'))
            .map_or(after, |(_, rest)| rest);
    }
    plain + text
}

/// Turns `` `some_field` `` into `` `some-field` ``.
fn with_toml_names(text: &str) -> String {
    let is_field = |code: &str| {
        code.chars().all(|character| character.is_ascii_lowercase() || character == '_')
    };
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(at, part)| {
        if at % 2 == 1 && is_field(part) { part.replace('_', "-") } else { part.to_owned() }
    });
    parts.into_iter().collect::<Vec<_>>().join("`")
}

fn list<'a>(schema: &'a Value, key: &str) -> &'a [Value] {
    schema[key].as_array().map_or(&[], Vec::as_slice)
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|key| list(schema, key))
}

fn description(schema: &Value) -> Option<String> {
    let text = schema["description"].as_str()?.trim();
    let end = if text.ends_with(['.', '`', ']']) { "" } else { "." };
    Some(format!("{text}{end}"))
}

/// Returns the strings that `schema` allows, each with its meaning.
pub fn values(schema: &Value) -> Vec<(String, String)> {
    let own = list(schema, "enum").iter().chain(schema.get("const")).filter_map(Value::as_str);
    let own = own.map(|name| (name.to_owned(), description(schema).unwrap_or_default()));
    own.chain(alternatives(schema).flat_map(values)).collect()
}

/// Lists all keys: first those of the top level, then a section for each type that they use.
pub fn describe(root: &Value) -> String {
    let mut writer =
        Writer { root, named: BTreeSet::new(), waiting: VecDeque::new(), text: String::new() };
    writer.keys(root, "");
    while let Some(name) = writer.waiting.pop_front() {
        writer.section(name);
    }
    writer.text
}

struct Writer<'a> {
    root: &'a Value,
    /// The types that have a section, or are waiting for one.
    named: BTreeSet<&'a str>,
    waiting: VecDeque<&'a str>,
    text: String,
}

impl<'a> Writer<'a> {
    fn section(&mut self, name: &str) {
        let schema = &self.root["definitions"][name];
        writeln!(self.text, "\n## {}\n", words(name)).unwrap();
        if let Some(description) = description(schema) {
            writeln!(self.text, "{description}\n").unwrap();
        }
        self.keys(schema, "");
        for value in list(schema, "enum") {
            writeln!(self.text, "- `{value}`").unwrap();
        }
        for alternative in alternatives(schema) {
            self.alternative(alternative);
        }
    }

    fn alternative(&mut self, schema: &'a Value) {
        let meaning = description(schema)
            .map(|text| format!(": {}", indented(&text, "")))
            .unwrap_or_default();
        let only_key = schema["properties"]
            .as_object()
            .filter(|keys| keys.len() == 1)
            .and_then(|keys| keys.iter().next());
        if let Some(kind) = schema["properties"]["kind"].get("const") {
            writeln!(self.text, "- With `kind = {kind}`{meaning}").unwrap();
            self.keys(schema, "  ");
            if let Some(first) = alternatives(schema).next() {
                self.keys(self.resolve(first), "  ");
            } else if schema.get("$ref").is_some() {
                self.keys(self.resolve(schema), "  ");
            }
        } else if let Some((key, value)) = only_key {
            let value = self.type_of(value);
            writeln!(self.text, "- `{{ {key} = … }}`, with {value}{meaning}").unwrap();
        } else {
            let what = self.type_of(schema);
            writeln!(self.text, "- {what}{meaning}").unwrap();
            self.keys(schema, "  ");
        }
    }

    fn keys(&mut self, schema: &'a Value, indent: &str) {
        for (key, value) in schema["properties"].as_object().into_iter().flatten() {
            if value.get("const").is_some() {
                continue;
            }
            let mut facts = vec![self.type_of(value)];
            if list(schema, "required").iter().any(|required| required == key) {
                facts.push("required".to_owned());
            }
            let is_telling = |value: &&Value| {
                !value.is_object()
                    && **value != ""
                    && value.as_array().is_none_or(|items| !items.is_empty())
            };
            if let Some(default) = value.get("default").filter(is_telling) {
                facts.push(format!("default `{default}`"));
            }
            let meaning = description(value).or_else(|| description(self.resolve(value)));
            let meaning = indented(meaning.as_deref().unwrap_or(UNEXPLAINED), indent);
            writeln!(self.text, "{indent}- **`{key}`** ({}): {meaning}", facts.join("; ")).unwrap();
        }
    }

    /// Returns the definition that `schema` refers to, or else `schema`.
    fn resolve(&self, schema: &'a Value) -> &'a Value {
        match (name_of(schema), &alternatives(schema).collect::<Vec<_>>()[..]) {
            (Some(name), _) => &self.root["definitions"][name],
            (None, [only]) => self.resolve(only),
            (None, _) => schema,
        }
    }

    /// Names a type in a few words. One that needs more gets a section, and a link to it.
    fn type_of(&mut self, schema: &'a Value) -> String {
        if let Some(name) = name_of(schema) {
            let defined = &self.root["definitions"][name];
            if name == "TestOptions" {
                return "a [campaign](campaign.md)".to_owned();
            }
            if ["properties", "oneOf", "anyOf", "enum"].iter().all(|key| defined.get(key).is_none())
            {
                return self.type_of(defined);
            }
            if self.named.insert(name) {
                self.waiting.push_back(name);
            }
            return format!(
                "[{}](#{})",
                words(name).to_lowercase(),
                words(name).to_lowercase().replace(' ', "-")
            );
        }
        let allowed = list(schema, "enum")
            .iter()
            .chain(schema.get("const"))
            .map(|value| format!("`{value}`"));
        let mut names: Vec<String> = allowed.collect();
        names.extend(alternatives(schema).map(|alternative| self.type_of(alternative)));
        if !names.is_empty() {
            return names.join(" or ");
        }
        match list(schema, "type").first().unwrap_or(&schema["type"]).as_str() {
            Some("array") if schema["items"].is_array() => "pair of integers".to_owned(),
            Some("array") => format!("array of {}", self.type_of(&schema["items"])),
            Some("object") if schema["additionalProperties"].is_object() => {
                format!("table of {}", self.type_of(&schema["additionalProperties"]))
            }
            Some("object") | None => "table".to_owned(),
            Some(name) => name.to_owned(),
        }
    }
}

fn name_of(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/definitions/")
}

/// Turns `LinkFault` into `Link fault`.
fn words(name: &str) -> String {
    let mut words = String::new();
    for character in name.chars() {
        if character.is_uppercase() && !words.is_empty() {
            words.extend([' ', character.to_ascii_lowercase()]);
        } else {
            words.push(character);
        }
    }
    words
}

/// Indents the further lines of `text`, so that they stay in a list item.
fn indented(text: &str, indent: &str) -> String {
    text.replace('\n', &format!("\n{indent}  ")).replace(&format!("\n{indent}  \n"), "\n\n")
}
