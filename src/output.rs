//! What the program prints: the result of a command to standard output, everything else to standard error: progress, notes, warnings, errors,
//! and what a command says of the files that it has written. With `--json`, standard output has the JSON alone, and the text of the result
//! is on standard error, too.
//!
//! The standard macros panic if they cannot write (a full disk behind a redirection, a reader that went away). A verdict must
//! not be lost for that, so in this crate [`println!`], [`print!`], [`eprintln!`] and [`eprint!`] are the ones below, which go on.
//!
//! These macros also sanitize what they print, because almost any message can quote untrusted input: they mask secrets, replace control
//! characters and CI commands, and shorten long lines. They keep line breaks; wrap a name in [`labrys_sanitize::text::line`] to remove those too.

use std::fmt::Arguments;
use std::fs;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use labrys_reports::summary::{Colour, STYLES};
use labrys_sanitize::{secrets, text};
use serde::Serialize;

use crate::exit::{Failure, colour, in_words};

/// Whether standard output has the JSON of `--json`.
static HAS_JSON: AtomicBool = AtomicBool::new(false);

/// Prints a part of a command's result. Unlike the standard macro, it never panics.
macro_rules! print {
    ($($argument:tt)*) => { $crate::output::print_result(format_args!($($argument)*)) };
}

/// The same, and a new line.
macro_rules! println {
    ($($argument:tt)*) => { $crate::output::print_result(format_args!("{}\n", format_args!($($argument)*))) };
}

/// The standard macro, but it never panics: a message that cannot be written is not a reason to stop.
macro_rules! eprint {
    ($($argument:tt)*) => { $crate::output::print_text(format_args!($($argument)*)) };
}

/// The same, and a new line.
macro_rules! eprintln {
    ($($argument:tt)*) => { $crate::output::print_text(format_args!("{}\n", format_args!($($argument)*))) };
}

/// Writes to standard error, if that can be done.
pub fn print_text(text: Arguments<'_>) {
    print_unsanitized(&sanitized(&text.to_string()));
}

/// Writes to standard error as is. Only for text that Labrys has escaped itself, such as its own GitHub annotations.
pub fn print_unsanitized(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Returns `text` in a form that is safe to print.
pub fn sanitized(text: &str) -> String {
    text::lines(&secrets::mask(text))
}

/// Like [`sanitized`], but keeps the few escape sequences with which the summary is coloured.
fn sanitized_with_styles(text: &str) -> String {
    let (mut styled, mut rest) = (String::new(), text);
    let next_style = |text: &str| STYLES.iter().filter_map(|style| Some((text.find(style)?, *style))).min();
    while let Some((start, style)) = next_style(rest) {
        styled.extend([&sanitized(&rest[..start]), style]);
        rest = &rest[start + style.len()..];
    }
    styled + &sanitized(rest)
}

/// Keeps standard output for the JSON of `--json`: the text of results goes to standard error from now on.
pub fn keep_for_json() {
    HAS_JSON.store(true, Ordering::Relaxed);
}

/// Writes a part of the result for people. If that fails, the exit code still has the verdict.
pub fn print_result(text: Arguments<'_>) {
    let text = match colour() {
        Colour::Ansi => sanitized_with_styles(&text.to_string()),
        Colour::Never => sanitized(&text.to_string()),
    };
    if HAS_JSON.load(Ordering::Relaxed) {
        print_unsanitized(&text);
    } else if let Err(failure) = print(text.as_bytes()) {
        eprintln!("labrys: warning: {}", in_words(&failure.error));
    }
}

/// Whether results for people go to a terminal.
pub fn is_terminal() -> bool {
    if HAS_JSON.load(Ordering::Relaxed) { io::stderr().is_terminal() } else { io::stdout().is_terminal() }
}

/// Writes a file and creates its directory if necessary. A symbolic link at `file` is replaced, not followed.
///
/// # Errors
/// If it cannot be written; they name the file.
pub fn write_file(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let directory = file.parent().unwrap_or(Path::new(""));
    fs::create_dir_all(directory)
        .and_then(|()| labrys_sanitize::fs::write(file, content))
        .with_context(|| file.display().to_string())
}

pub fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let mut text = text::json(&serde_json::to_string_pretty(value)?);
    text.push('\n');
    print(text.as_bytes())
}

/// Prints `text` on standard output without sanitizing it. A reader that has gone away has read enough.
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
