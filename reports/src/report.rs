//! The report of a run as files: `index.html`, `timeline.svg`, `latency.svg`, `rate.svg`; and, where clocks were observed, `clock.svg`.

use std::io;
use std::path::{Path, PathBuf};

use labrys_sanitize::fs;
use thiserror::Error;

use crate::facts::Facts;
use crate::{Inputs, clock, latency, page, picture, rate};

/// Why a report could not be written.
#[derive(Debug, Error)]
pub enum ReportError {
    /// A file or the directory could not be written.
    #[error("{path}: cannot write the report: {source}")]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The drawing library refused. A bug of ours.
    #[error("cannot draw the {plot} plot: {detail}")]
    Plot {
        /// Which one.
        plot: &'static str,
        /// What the library said.
        detail: String,
    },
}

/// A report, in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// The page, with everything in it.
    pub index_html: String,
    /// The violation, or the beginning of the run, as a picture.
    pub timeline_svg: String,
    /// Latencies over time.
    pub latency_svg: String,
    /// Operations per second over time.
    pub rate_svg: String,
    /// The nodes' clocks over time, if they were observed.
    pub clock_svg: Option<String>,
}

/// Draws a report.
pub fn render(inputs: &Inputs<'_>) -> Result<Rendered, ReportError> {
    let facts = Facts::of(*inputs);
    let mut rendered = Rendered {
        index_html: String::new(),
        timeline_svg: picture::svg(&facts),
        latency_svg: latency::svg(&facts)?,
        rate_svg: rate::svg(&facts)?,
        clock_svg: clock::svg(&facts)?,
    };
    rendered.index_html = page::html(&facts, &rendered);
    Ok(rendered)
}

/// Draws a report and writes it into `directory`, which is made if it is missing; files of an earlier report are replaced.
/// Returns the path of the page.
pub fn write(directory: &Path, inputs: &Inputs<'_>) -> Result<PathBuf, ReportError> {
    let rendered = render(inputs)?;
    let failed = |path: &Path, source| ReportError::Write { path: path.to_owned(), source };
    fs::create_dir(directory).map_err(|source| failed(directory, source))?;
    let files = [
        ("index.html", Some(&rendered.index_html)),
        ("timeline.svg", Some(&rendered.timeline_svg)),
        ("latency.svg", Some(&rendered.latency_svg)),
        ("rate.svg", Some(&rendered.rate_svg)),
        ("clock.svg", rendered.clock_svg.as_ref()),
    ];
    for (name, content) in files {
        let path = directory.join(name);
        let written = match content {
            Some(content) => fs::write(&path, content),
            // Of an earlier report.
            None if path.exists() => std::fs::remove_file(&path),
            None => Ok(()),
        };
        written.map_err(|source| failed(&path, source))?;
    }
    Ok(directory.join("index.html"))
}
