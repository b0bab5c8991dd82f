//! Builds the documentation as a book in `target/book`, and checks its links.
//!
//! Pages link to files all over the repository, by relative paths that work in a clone and on
//! GitHub. So the source of the book is a copy of the whole repository, in which the same paths
//! work. mdBook renders the pages that `docs/SUMMARY.md` lists, and copies other files.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::succeed;

// These two directories are named in `book.toml`.
const SOURCE: &str = "target/book-src";
const BOOK: &str = "target/book";

/// Builds the book. The current directory must be the root of the repository.
///
/// # Errors
///
/// If mdBook fails, a page of `docs/` is not in the book, or a link leads to a file or an anchor
/// that does not exist.
pub fn build() -> Result<()> {
    let files = source_files(Path::new(""))?;
    copy_sources(&files)?;
    succeed(crate::tools::mdbook()?.arg("build"))?;
    copy_bug_reports(&files)?;
    list_directories(Path::new(BOOK))?;

    let mut problems = Vec::new();
    for file in files.iter().filter(|file| file.extension().is_some_and(|ending| ending == "md")) {
        let page = Path::new(BOOK).join(file).with_extension("html");
        if page.exists() {
            let broken = broken_links(&page)?;
            problems.extend(
                broken.iter().map(|link| format!("{}: broken link {link}", file.display())),
            );
        } else if file.starts_with("docs") && !file.ends_with("SUMMARY.md") {
            problems.push(format!("{} is not in docs/SUMMARY.md", file.display()));
        }
    }
    ensure!(problems.is_empty(), "the book has mistakes:\n{}", problems.join("\n"));
    println!("book  {BOOK}/index.html");
    Ok(())
}

/// Returns the files below `directory`, except those that builds and runs make.
pub fn source_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(Path::new(".").join(directory))? {
        let (name, kind) = entry.and_then(|entry| Ok((entry.file_name(), entry.file_type()?)))?;
        if [".git", "target", "node_modules", "labrys-runs", "__pycache__"]
            .iter()
            .any(|made| name == *made)
        {
            continue;
        }
        let path = directory.join(name);
        if kind.is_dir() {
            files.extend(source_files(&path)?);
        } else if path.is_file() {
            files.push(path);
        }
    }
    Ok(files)
}

/// Copies `files` to the same relative paths below `directory`.
pub fn copy_files(files: &[PathBuf], directory: &Path) -> Result<()> {
    for file in files {
        let copy = directory.join(file);
        fs::create_dir_all(copy.parent().unwrap_or(directory))
            .and_then(|()| fs::copy(file, &copy))
            .with_context(|| format!("copying {}", file.display()))?;
    }
    Ok(())
}

fn copy_sources(files: &[PathBuf]) -> Result<()> {
    let source = Path::new(SOURCE);
    if source.exists() {
        fs::remove_dir_all(source).with_context(|| format!("removing {SOURCE}"))?;
    }
    copy_files(files, source)?;
    // mdBook expects the summary at the top, so its links move up by one directory.
    let summary =
        read(Path::new("docs/SUMMARY.md"))?.replace("](", "](docs/").replace("](docs/../", "](");
    fs::write(source.join("SUMMARY.md"), summary).context("writing the summary")
}

/// Copies the bug reports in `systems/NAME/reports/` as preformatted text. They are not chapters,
/// but chapters link to them.
fn copy_bug_reports(files: &[PathBuf]) -> Result<()> {
    for file in files {
        let Some(directory) = file.parent() else { continue };
        if directory.starts_with("systems") && directory.ends_with("reports") {
            let text = read(file)?.replace('&', "&amp;").replace('<', "&lt;");
            let html = format!("<!doctype html>\n<meta charset=\"utf-8\">\n<pre>{text}</pre>\n");
            fs::create_dir_all(Path::new(BOOK).join(directory))
                .and_then(|()| fs::write(Path::new(BOOK).join(file).with_extension("html"), html))
                .with_context(|| format!("copying {}", file.display()))?;
        }
    }
    Ok(())
}

/// Gives `directory` and each directory below it an `index.html`, so that links to directories work
/// on any web server.
fn list_directories(directory: &Path) -> Result<()> {
    let mut items = Vec::new();
    for entry in
        fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))?
    {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            list_directories(&entry.path())?;
            items.push(format!("<li><a href=\"{name}/index.html\">{name}/</a>\n"));
        } else {
            items.push(format!("<li><a href=\"{name}\">{name}</a>\n"));
        }
    }
    items.sort();
    let index = directory.join("index.html");
    if !index.exists() {
        let title = directory.strip_prefix(BOOK)?.display();
        let head = format!("<!doctype html>\n<meta charset=\"utf-8\">\n<title>{title}</title>\n");
        fs::write(&index, format!("{head}<h1>{title}</h1>\n<ul>\n{}</ul>\n", items.concat()))
            .with_context(|| format!("writing {}", index.display()))?;
    }
    Ok(())
}

/// Returns the links and images of an HTML page whose file or anchor does not exist. Links to other
/// sites are not checked.
fn broken_links(page: &Path) -> Result<Vec<String>> {
    let html = read(page)?;
    let mut broken = Vec::new();
    for link in attributes(&html, "href").chain(attributes(&html, "src")) {
        if link.contains("://") || link.starts_with("mailto:") {
            continue;
        }
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
        let resolves = target.exists()
            && (anchor.is_empty() || attributes(&read(&target)?, "id").any(|id| id == anchor));
        if !resolves {
            broken.push(link.to_owned());
        }
    }
    Ok(broken)
}

/// Returns the values of the attribute `name` in all tags of `html`. mdBook escapes `<` in text,
/// and puts values in double quotes.
fn attributes<'a>(html: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let start = format!(" {name}=\"");
    html.split('<').filter_map(move |rest| {
        let (tag, _) = rest.split_once('>')?;
        let (_, value) = tag.split_once(&start)?;
        Some(value.split_once('"')?.0)
    })
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("reading {}", file.display()))
}
