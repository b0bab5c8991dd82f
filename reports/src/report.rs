//! Renders and writes the files of a report: `index.html`, `timeline.svg`, `latency.svg`,
//! `rate.svg`, and where they apply, `outages.svg`, `usage.svg`, `clock.svg`, `total.svg` and
//! `cause.svg`.

use std::io;
use std::path::{Path, PathBuf};

use labrys_sanitize::fs;
use thiserror::Error;

use crate::cause::Cause;
use crate::facts::Facts;
use crate::{Inputs, clock, latency, long_run, outages, page, picture, rate, total, usage};

/// A file or the directory of a report could not be written.
#[derive(Debug, Error)]
#[error("{path}: cannot write the report: {source}")]
pub struct ReportError {
    path: PathBuf,
    source: io::Error,
}

/// The files of a report, in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// The self-contained HTML page.
    pub index_html: String,
    /// A static timeline of the first violation, or of the start of the run.
    pub timeline_svg: String,
    /// Latencies over time.
    pub latency_svg: String,
    /// Operations per second over time.
    pub rate_svg: String,
    /// The outages under each kind of fault, if any fault came alone.
    pub outages_svg: Option<String>,
    /// What the nodes have used over time, if that was sampled.
    pub usage_svg: Option<String>,
    /// The nodes' clock offsets over time, if they were observed.
    pub clock_svg: Option<String>,
    /// The sum of the balances over time, if the workload is a bank.
    pub total_svg: Option<String>,
    /// How likely the violation is over time, if its cause is known.
    pub cause_svg: Option<String>,
}

/// Renders a report in memory.
pub fn render(inputs: &Inputs<'_>) -> Rendered {
    let _notation = inputs.history.notation().enter();
    let facts = Facts::of(*inputs);
    let (latency_svg, rate_svg) = match &inputs.verdict.long_run {
        Some(run) => (long_run::latency_svg(&facts, run), long_run::rate_svg(&facts, run)),
        None => (latency::svg(&facts), rate::svg(&facts)),
    };
    let mut rendered = Rendered {
        index_html: String::new(),
        timeline_svg: picture::svg(&facts),
        latency_svg,
        rate_svg,
        usage_svg: usage::svg(&facts),
        outages_svg: inputs.verdict.coverage.as_ref().and_then(|it| outages::svg(&it.outages)),
        clock_svg: clock::svg(&facts),
        total_svg: total::svg(&facts),
        cause_svg: inputs.run.cause.as_ref().map(Cause::svg),
    };
    rendered.index_html = page::html(&facts, &rendered);
    rendered
}

/// Renders a report into `directory` and returns the path of the page. Creates the directory if
/// necessary, and replaces the files of an earlier report, but no others.
///
/// # Errors
/// Fails if `directory` is a symbolic link, or a file cannot be written. If someone else's file is
/// in the way, nothing is written.
pub fn write(directory: &Path, inputs: &Inputs<'_>) -> Result<PathBuf, ReportError> {
    let rendered = render(inputs);
    let failed = |path: &Path, source| ReportError { path: path.to_owned(), source };
    fs::create_dir(directory).map_err(|source| failed(directory, source))?;
    let files = [
        ("index.html", Some(&rendered.index_html)),
        ("timeline.svg", Some(&rendered.timeline_svg)),
        ("latency.svg", Some(&rendered.latency_svg)),
        ("rate.svg", Some(&rendered.rate_svg)),
        ("outages.svg", rendered.outages_svg.as_ref()),
        ("usage.svg", rendered.usage_svg.as_ref()),
        ("clock.svg", rendered.clock_svg.as_ref()),
        ("total.svg", rendered.total_svg.as_ref()),
        ("cause.svg", rendered.cause_svg.as_ref()),
    ];
    let check = |name: &str| fs::check_own(&directory.join(name), &|start| is_own(name, start));
    for (name, _) in files.iter().filter(|(_, content)| content.is_some()) {
        check(name).map_err(|source| failed(&directory.join(name), source))?;
    }
    for (name, content) in files {
        let path = directory.join(name);
        let written = match content {
            Some(content) => fs::write(&path, content),
            // Remove the stale plot of an earlier report.
            None if path.exists() && check(name).is_ok() => std::fs::remove_file(&path),
            None => Ok(()),
        };
        written.map_err(|source| failed(&path, source))?;
    }
    Ok(directory.join("index.html"))
}

/// Returns whether `start` is that of a page of Labrys: a report, or an index of runs.
#[must_use]
pub fn is_own_page(start: &str) -> bool {
    // A page of the user's may quote ours further down.
    let head = start.split("<title>").next().unwrap_or_default();
    head.contains(r#"<meta name="generator" content="Labrys "#)
}

/// Returns whether `start` is that of the file `name` of a report.
fn is_own(name: &str, start: &str) -> bool {
    match name.strip_suffix(".svg") {
        None => is_own_page(start),
        Some("timeline") => start.starts_with(r#"<svg class="lt" xmlns="#),
        Some(plot) => start.starts_with(&format!(r#"<svg class="{plot}-plot" role="img" "#)),
    }
}
