//! Refuses long lines of Rust. rustfmt leaves comments, strings and macros as they are.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// The `max_width` of `rustfmt.toml`.
const MAX_COLUMNS: usize = 100;

pub fn check() -> Result<()> {
    let mut files = crate::book::source_files(Path::new(""))?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "rs"));
    files.sort();
    let mut places = Vec::new();
    for file in files {
        let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        for (number, line) in (1..).zip(text.lines()) {
            if is_too_long(line) {
                places.push(format!("{}:{number}", file.display()));
            }
        }
    }
    ensure!(places.is_empty(), "wrap these lines at {MAX_COLUMNS} columns:\n{}", places.join("\n"));
    Ok(())
}

/// A URL cannot be wrapped, so it does not count.
fn is_too_long(line: &str) -> bool {
    let is_url = |word: &&str| word.contains("https://") || word.contains("http://");
    let url_columns: usize = line.split(' ').filter(is_url).map(|url| url.chars().count()).sum();
    line.chars().count() - url_columns > MAX_COLUMNS
}
