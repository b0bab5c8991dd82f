//! The syntax of `{name}` in descriptions and commands.

use std::net::Ipv6Addr;
use std::ops::Range;

/// A name between the same number of opening and closing braces.
struct Placeholder<'a> {
    range: Range<usize>,
    name: &'a str,
    braces: usize,
}

fn placeholders(text: &str) -> impl Iterator<Item = Placeholder<'_>> {
    let is_in_name =
        |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | '.');
    text.match_indices('{').filter_map(move |(at, _)| {
        let (before, rest) = text.split_at(at + 1);
        let (name, after) = rest.split_at(rest.find(|letter| !is_in_name(letter))?);
        let opening = before.len() - before.trim_end_matches('{').len();
        let braces = opening.min(after.len() - after.trim_start_matches('}').len());
        let is_name = name.starts_with(|letter: char| letter.is_ascii_alphanumeric());
        let is_for_shell = braces == 1 && before.ends_with("${");
        let range = before.len() - braces..before.len() + name.len() + braces;
        (is_name && braces > 0 && !is_for_shell).then_some(Placeholder { range, name, braces })
    })
}

/// Returns the names of the variables that [`expand`] would look up.
pub fn variables_in(text: &str) -> impl Iterator<Item = &str> {
    placeholders(text).filter(|found| found.braces % 2 == 1).map(|found| found.name)
}

/// Replaces each `{name}` by its value, in one pass: a value is not searched for further variables.
///
/// Doubled braces around a name stand for single ones, so `{{port}}` is `{port}`, and `{{{port}}}`
/// is the value in braces. These stay as they are: the shell's `${name}`, braces around anything
/// but a name, a variable without a value, and the names in `later`, which another pass will
/// expand.
pub fn expand<'v>(
    text: &str,
    later: &[&str],
    value_of: impl Fn(&str) -> Option<&'v str>,
) -> String {
    let mut expanded = String::new();
    let mut copied = 0;
    for Placeholder { range, name, braces } in
        placeholders(text).filter(|found| !later.contains(&found.name))
    {
        let Some(inner) = (if braces % 2 == 1 { value_of(name) } else { Some(name) }) else {
            continue;
        };
        // An IPv6 address needs brackets before a port.
        let port = text[range.end..].strip_prefix(':');
        let has_port = port.is_some_and(|port| {
            port.starts_with(|first: char| first == '{' || first.is_ascii_digit())
        });
        let inner = if has_port && inner.parse::<Ipv6Addr>().is_ok() {
            &format!("[{inner}]")
        } else {
            inner
        };
        expanded.extend([
            &text[copied..range.start],
            &"{".repeat(braces / 2),
            inner,
            &"}".repeat(braces / 2),
        ]);
        copied = range.end;
    }
    expanded + &text[copied..]
}

/// Returns a text that has no variable, and that [`expand`] turns into `text`.
pub fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut copied = 0;
    for Placeholder { range, braces, .. } in placeholders(text) {
        let (opening, closing) = ("{".repeat(braces), "}".repeat(braces));
        escaped.extend([&text[copied..range.start], &opening, &text[range.clone()], &closing]);
        copied = range.end;
    }
    escaped + &text[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_escaped_text_expands_to_itself() {
        const PARTS: [&str; 4] = ["{", "}", "$", "a"];
        for code in 0..PARTS.len().pow(8) {
            let text: String = (0..8).map(|place| PARTS[code >> (2 * place) & 3]).collect();
            assert_eq!(expand(&escape(&text), &[], |_| Some("value")), text);
        }
    }

    #[test]
    fn variables_expand_once_and_other_braces_stay() {
        let values = [("port", "80"), ("a", "{port}"), ("z", "{port}"), ("ip", "fd::1")];
        let value_of =
            |name: &str| values.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        for (text, expected) in [
            ("{a} {z} {port}{port}", "{port} {port} 8080"),
            ("{ip} {ip}:{port} [{ip}]:1", "fd::1 [fd::1]:80 [fd::1]:1"),
            ("${port} ${{port}} $ {port}", "${port} ${port} $ 80"),
            ("{{port}} {{{port}}} {{print}} {other}", "{port} {80} {print} {other}"),
            (
                r#"{"a":{"b":{port}}} {{port}:1} {{.Id}} {} é{"#,
                r#"{"a":{"b":80}} {80:1} {{.Id}} {} é{"#,
            ),
        ] {
            assert_eq!(expand(text, &[], value_of), expected);
        }
    }
}
