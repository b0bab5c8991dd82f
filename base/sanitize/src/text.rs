//! Makes untrusted text safe to display in a terminal, a CI log or an XML document.
//!
//! Each unsafe character becomes U+FFFD, so widths do not change and sanitizing twice is the same
//! as sanitizing once.

use std::fmt::{Display, Write as _};

/// Maximum length of a [`line()`] in characters.
const MAX_LINE_CHARS: usize = 2_000;

/// Replaces with U+FFFD all control characters (including line breaks), characters that XML
/// forbids, and characters that change the direction of text.
pub fn clean(text: &str) -> String {
    text.chars().map(|c| if is_unsafe(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{fffe}' | '\u{ffff}')
}

/// Returns `text` as one line of bounded length that neither a terminal nor a CI runner interprets.
///
/// A long line is shortened in the middle, not at the end, because the end of an error message
/// gives the cause and the remedy.
///
/// ```
/// assert_eq!(labrys_sanitize::text::line("a\n\u{1b}[2J"), "a\u{fffd}\u{fffd}[2J");
/// ```
pub fn line(text: impl Display) -> String {
    let mut chars: Vec<char> = clean(&text.to_string()).chars().collect();
    if chars.len() > MAX_LINE_CHARS {
        let omitted = MAX_LINE_CHARS / 2..chars.len() - MAX_LINE_CHARS / 4;
        let note = format!("… ({} more characters) …", omitted.len());
        chars.splice(omitted, note.chars());
    }
    // GitHub Actions executes a line that starts with `::`, even if it is indented.
    let indent = chars.iter().take_while(|c| c.is_whitespace()).count();
    if chars[indent..].starts_with(&[':', ':']) {
        chars[indent] = char::REPLACEMENT_CHARACTER;
    }
    break_log_commands(&chars.into_iter().collect::<String>(), "\u{fffd}")
}

/// Applies [`line()`] to each line of `text`. Line breaks are kept, and tabs become spaces.
pub fn lines(text: &str) -> String {
    text.replace('\t', " ").split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Rewrites serialized JSON so that it is safe to print. It parses to the same value.
pub fn json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        // Characters below U+0020 are already escaped inside JSON strings. Outside strings they are
        // whitespace, which must stay.
        if c > ' ' && is_unsafe(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    break_log_commands(&escaped, "\\u0023")
}

/// Replaces the second `#` of `##[`, `##vso[` and `##teamcity[`, which CI runners execute anywhere
/// in a line.
fn break_log_commands(text: &str, replacement: &str) -> String {
    ["[", "vso[", "teamcity["].iter().fold(text.to_owned(), |text, command| {
        text.replace(&format!("##{command}"), &format!("#{replacement}{command}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_ci_commands_are_neutralized() {
        let text = "ok\n  ::error::a\r::warning::b\n\u{9b}2J ###[group] ##vso[task] \u{202e}a::b\n";
        assert_eq!(
            lines(text),
            "ok\n  �:error::a�::warning::b\n�2J ##�[group] #�vso[task] �a::b\n"
        );
        assert_eq!(lines(&lines(text)), lines(text));
    }

    #[test]
    fn a_long_line_keeps_both_ends() {
        let short = line(format!("unknown name {}. Use another", "ä".repeat(70_000)));
        assert!(short.chars().count() < MAX_LINE_CHARS);
        assert!(
            short.starts_with("unknown name ä") && short.ends_with("ä. Use another"),
            "{short}"
        );
    }

    #[test]
    fn sanitized_json_has_the_same_value() {
        let value = serde_json::json!({ "\u{9b}": ["###[error]\u{7f}\n::error::", "\\\u{202e}"] });
        let text = json(&format!("{value:#}"));
        assert!(text.is_ascii() && !text.contains("##[") && !text.contains('\u{7f}'), "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
    }
}
