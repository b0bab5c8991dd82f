//! What the tables of the benchmarks share.

use std::fmt::Display;

/// Describes the CPU and the kernel.
pub(crate) fn machine() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let processors: Option<procfs_core::CpuInfo> =
        procfs_core::FromRead::from_file("/proc/cpuinfo").ok();
    let model = processors.as_ref().and_then(|processors| processors.model_name(0));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    format!(
        "{}, {cores} cores, Linux {}",
        model.unwrap_or("unknown CPU"),
        read("/proc/sys/kernel/osrelease").trim(),
    )
}

/// Formats a Markdown table. In the heading and in the rows, ` | ` separates the cells.
pub fn markdown(heading: &str, rows: &[String]) -> String {
    let rule = " --- |".repeat(heading.split('|').count());
    let rows: String = rows.iter().map(|row| format!("| {row} |\n")).collect();
    format!("| {heading} |\n|{rule}\n{rows}")
}

/// A plain-text table, printed row by row and kept for `--markdown`.
pub(crate) struct Table {
    /// Set if standard output is reserved for JSON.
    pub to_stderr: bool,
    pub text: String,
}

impl Table {
    pub fn row(&mut self, name: impl Display, cells: &[impl Display]) {
        let name = format!("{:<66}", name.to_string());
        self.line(&cells.iter().fold(name, |line, cell| format!("{line} {cell:>14}")));
    }

    pub fn line(&mut self, line: &str) {
        let line = format!("{}\n", line.trim_end());
        self.text += &line;
        if self.to_stderr { eprint!("{line}") } else { print!("{line}") }
    }
}
