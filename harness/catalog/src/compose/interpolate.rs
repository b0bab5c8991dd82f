//! Compose's variables: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:+replacement}`, and `$$`
//! for a dollar sign.

use std::collections::{BTreeMap, BTreeSet};

use labrys_sort::InsertAll as _;
use serde_yaml_ng::Value as Yaml;

/// A function that looks up the value of an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Maximum nesting of variables, as in `${A:-${B}}`. Variables that are nested more deeply are not
/// expanded. The limit only bounds the recursion.
const MAX_DEPTH: usize = 16;

/// Expands the variables in every string value of `value`. Adds the names of variables that have
/// neither a value nor a default to `unset`.
pub(super) fn interpolate_all(value: &mut Yaml, lookup: Lookup<'_>, unset: &mut BTreeSet<String>) {
    match value {
        Yaml::String(text) => *text = interpolate(text, lookup, unset, 0),
        Yaml::Sequence(items) => {
            items.iter_mut().for_each(|item| interpolate_all(item, lookup, unset))
        }
        Yaml::Mapping(fields) => {
            fields.values_mut().for_each(|field| interpolate_all(field, lookup, unset))
        }
        _ => {}
    }
}

fn interpolate(
    mut text: &str,
    lookup: Lookup<'_>,
    unset: &mut BTreeSet<String>,
    depth: usize,
) -> String {
    let name_length = |text: &str| {
        text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
    };
    let mut result = String::new();
    while let Some((before, after)) = text.split_once('$')
        && depth < MAX_DEPTH
    {
        result.push_str(before);
        let (expression, rest) =
            braced(after).unwrap_or_else(|| after.split_at(name_length(after)));
        let (name, modifier) = expression.split_at(name_length(expression));
        if name.is_empty() {
            result.push('$');
            text = after.strip_prefix('$').unwrap_or(after);
            continue;
        }
        // With a colon, an empty value counts as unset.
        let value = lookup(name).filter(|value| !(modifier.starts_with(':') && value.is_empty()));
        match (modifier.trim_start_matches(':').split_at_checked(1), value) {
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => {
                result.push_str(&interpolate(word, lookup, unset, depth + 1));
            }
            (Some(("+", _)), None) => {}
            (_, Some(value)) => result.push_str(&value),
            (_, None) => drop(unset.insert(name.to_owned())),
        }
        text = rest;
    }
    result + text
}

/// Splits `{INSIDE}REST` at the matching brace.
fn braced(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('{')?;
    let mut depth = 1;
    let end = text.find(|c| {
        depth += i64::from(c == '{') - i64::from(c == '}');
        depth == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

/// Parses lines of `NAME=VALUE`, with optional quotes and comments.
pub(super) fn parse_env_file(text: &str) -> BTreeMap<String, String> {
    let variable = |line: &str| {
        let (name, value) =
            line.trim().split_once('=').filter(|(name, _)| !name.starts_with('#'))?;
        let quoted = ['"', '\'']
            .iter()
            .find_map(|quote| Some(value.trim().strip_prefix(*quote)?.rsplit_once(*quote)?.0));
        let value = quoted.unwrap_or_else(|| value.split(" #").next().unwrap_or(value).trim());
        Some((name.trim_start_matches("export ").trim().to_owned(), value.to_owned()))
    };
    text.lines().filter_map(variable).insert_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_expand_as_in_compose() {
        let values = parse_env_file("# B=2\nexport A=\"1\" # one\nEMPTY=\n");
        let mut unset = BTreeSet::new();
        for (text, expected) in [
            ("$A ${A}x $$A $${A} 5$ ${", "1 1x $A ${A} 5$ ${"),
            ("${B:-${A}0} ${EMPTY:-x} ${EMPTY-x}.", "10 x ."),
            ("${A:+yes}${B:+no} ${C:?needed}é$é", "yes é$é"),
        ] {
            assert_eq!(
                interpolate(text, &|name| values.get(name).cloned(), &mut unset, 0),
                expected
            );
        }
        assert_eq!(unset, BTreeSet::from(["C".to_owned()]));
    }
}
