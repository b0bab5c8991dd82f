//! All output of the program. A command's result goes to standard output; progress, warnings and
//! errors go to standard error. With `--json`, standard output has only the JSON, and the text of
//! the result moves to standard error.
//!
//! The standard print macros panic if they cannot write, e.g. to a full disk or a closed pipe,
//! which would lose the verdict. This crate replaces [`println!`], [`print!`], [`eprintln!`] and
//! [`eprint!`] with macros that ignore such errors.
//!
//! These macros also sanitize what they print, because almost any message can quote untrusted
//! input: they mask secrets, replace control characters and CI commands, and shorten long lines.
//! They keep line breaks; to remove the line breaks from a name too, pass it through
//! [`labrys_sanitize::text::line`].

use std::fmt::Arguments;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use labrys_reports::summary::{Colour, STYLES};
use labrys_sanitize::{secrets, text};
use serde::Serialize;

use crate::exit::{Failure, colour};

/// Whether standard output is reserved for JSON.
static HAS_JSON: AtomicBool = AtomicBool::new(false);

/// Prints part of a command's result.
macro_rules! print {
    ($($argument:tt)*) => { $crate::output::print_result(format_args!($($argument)*)) };
}

/// Like [`print!`], with a newline.
macro_rules! println {
    ($($argument:tt)*) => {
        $crate::output::print_result(format_args!("{}\n", format_args!($($argument)*)))
    };
}

/// Prints to standard error.
macro_rules! eprint {
    ($($argument:tt)*) => { $crate::output::print_text(format_args!($($argument)*)) };
}

/// Like [`eprint!`], with a newline.
macro_rules! eprintln {
    ($($argument:tt)*) => {
        $crate::output::print_text(format_args!("{}\n", format_args!($($argument)*)))
    };
}

/// Prints a warning.
macro_rules! warning {
    ($($argument:tt)*) => { eprintln!("labrys: warning: {}", format_args!($($argument)*)) };
}

/// Writes to standard error, ignoring errors.
pub fn print_text(text: Arguments<'_>) {
    print_unsanitized(&sanitized(&text.to_string()));
}

/// Writes to standard error as is. Only for text that Labrys has escaped itself, such as its own
/// GitHub annotations.
pub fn print_unsanitized(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Returns `text` in a form that is safe to print.
pub fn sanitized(text: &str) -> String {
    text::lines(&secrets::mask(text))
}

/// Like [`sanitized`], but keeps the few escape sequences with which the summary is coloured.
fn sanitized_with_styles(text: &str) -> String {
    let mut styled = String::new();
    let mut rest = text;
    let next_style =
        |text: &str| STYLES.iter().filter_map(|style| Some((text.find(style)?, *style))).min();
    while let Some((start, style)) = next_style(rest) {
        styled.extend([&sanitized(&rest[..start]), style]);
        rest = &rest[start + style.len()..];
    }
    styled + &sanitized(rest)
}

/// Reserves standard output for JSON. From now on, results as text go to standard error.
pub fn keep_for_json() {
    HAS_JSON.store(true, Ordering::Relaxed);
}

/// Writes part of a result as text. A failure to write is only a warning, because the exit code
/// still carries the verdict.
pub fn print_result(text: Arguments<'_>) {
    let text = match colour() {
        Colour::Ansi => sanitized_with_styles(&text.to_string()),
        Colour::Never => sanitized(&text.to_string()),
    };
    if HAS_JSON.load(Ordering::Relaxed) {
        print_unsanitized(&text);
    } else if let Err(failure) = print(text.as_bytes()) {
        warning!("{}", failure.message());
    }
}

/// Returns whether results as text go to a terminal.
pub fn is_terminal() -> bool {
    if HAS_JSON.load(Ordering::Relaxed) {
        io::stderr().is_terminal()
    } else {
        io::stdout().is_terminal()
    }
}

pub fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let mut text = text::json(&serde_json::to_string_pretty(value)?);
    text.push('\n');
    print(text.as_bytes())
}

/// Writes `text` to standard output without sanitizing it. A closed pipe is not an error.
pub fn print(text: &[u8]) -> Result<(), Failure> {
    let mut output = io::stdout().lock();
    match output.write_all(text).and_then(|()| output.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(error).context("standard output").map_err(Failure::environment)
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_the_styles_of_the_summary_and_no_other_escapes() {
        let text = sanitized_with_styles("\u{1b}[1;31mINVALID\u{1b}[0m \u{1b}[2J\u{1b}[8m\n");
        assert_eq!(text, "\u{1b}[1;31mINVALID\u{1b}[0m �[2J�[8m\n");
    }
}
