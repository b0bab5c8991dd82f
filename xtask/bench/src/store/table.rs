//! Formats the results as Markdown.

use std::path::Path;

use super::{ELECTION_TIMEOUT_MS, Measured, Row, StoreReport, System, Times};
use crate::table;

pub(super) fn markdown(report: &StoreReport) -> String {
    let loads = table::markdown(
        "load | nodes | clients | value | system | per second | per CPU second | median | 99 % \
         below | written per put | errors",
        &report.rows.iter().flat_map(load_rows).collect::<Vec<_>>(),
    );
    let times = table::markdown(
        &format!(
            "time (election timeout {ELECTION_TIMEOUT_MS} ms) | system | median | largest | ratio \
             of medians"
        ),
        &report.times.iter().flat_map(time_rows).collect::<Vec<_>>(),
    );
    format!("{}\n\n{loads}\n{times}", report.machine)
}

/// Returns the figures that those of `system` are compared with: etcd's, unless it is etcd.
fn baseline<T>(all: &[(System, T)], system: System) -> Option<&T> {
    all.iter()
        .find(|(other, _)| *other == System::Etcd && *other != system)
        .map(|(_, figures)| figures)
}

fn load_rows(Row { what, nodes, clients, value_bytes, measured }: &Row) -> Vec<String> {
    let row = |(system, own): &(System, Measured)| {
        let ratio = baseline(measured, *system).map(|etcd| own.per_second / etcd.per_second);
        let ratio = ratio.map_or(String::new(), |ratio| format!(" ({ratio:.1} ×)"));
        let per_cpu =
            own.per_cpu_second.map_or("–".to_owned(), |requests| format!("{requests:.0}"));
        let written =
            own.written_bytes_per_put.map_or("–".to_owned(), |bytes| format!("{bytes:.0} B"));
        let load = format!("{what} | {nodes} | {clients} | {value_bytes} B | {}", system.name());
        format!(
            "{load} | {:.0}{ratio} | {per_cpu} | {} | {written} | {}",
            own.per_second,
            latencies(own),
            own.errors
        )
    };
    measured.iter().map(row).collect()
}

fn time_rows(Times { what, times_ms }: &Times) -> Vec<String> {
    let row = |(system, own): &(System, Vec<f64>)| {
        let ratio = baseline(times_ms, *system).map(|etcd| median(own) / median(etcd));
        let ratio = ratio.map_or(String::new(), |ratio| format!("{ratio:.2} ×"));
        let largest = milliseconds(own.iter().copied().fold(f64::NAN, f64::max));
        format!("{what} | {} | {} | {largest} | {ratio}", system.name(), milliseconds(median(own)))
    };
    times_ms.iter().map(row).collect()
}

/// Returns the cells for the median and the 99th percentile.
pub(super) fn latencies(measured: &Measured) -> String {
    [measured.p50_us, measured.p99_us].map(|us| milliseconds(us as f64 / 1e3)).join(" | ")
}

fn median(times: &[f64]) -> f64 {
    let mut sorted = times.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
}

fn milliseconds(time_ms: f64) -> String {
    match time_ms {
        time if time >= 10_000.0 => format!("{:.1} s", time / 1e3),
        time if time >= 10.0 => format!("{time:.0} ms"),
        time => format!("{time:.2} ms"),
    }
}

/// Describes the machine and the file system.
pub(super) fn machine(directory: &Path) -> String {
    let memory: procfs_core::ProcResult<procfs_core::Meminfo> =
        procfs_core::FromRead::from_file("/proc/meminfo");
    let mounts = labrys_host::proc::mounts();
    let above = mounts.iter().filter(|mount| directory.starts_with(&mount.mount_point));
    let nearest = above.max_by_key(|mount| mount.mount_point.as_os_str().len());
    let kind = nearest.map_or("?", |mount| &mount.fs_type);
    let device = nearest.and_then(|mount| mount.mount_source.as_deref()).unwrap_or("?");
    let machine = table::machine();
    let memory_gib = memory.map_or(0, |memory| memory.mem_total >> 30);
    format!(
        "Machine: {machine}, {memory_gib} GiB, data on {kind} ({device}). All nodes and clients \
         share it."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_to_etcd_and_times_have_their_median() {
        let measured = |per_second| Measured {
            per_second,
            per_cpu_second: Some(70.0),
            p50_us: 1500,
            p99_us: 20_000,
            written_bytes_per_put: Some(1000.4),
            errors: 0,
        };
        let row = Row {
            what: "put".to_owned(),
            nodes: 3,
            clients: 64,
            value_bytes: 256,
            measured: vec![(System::LabrysStore, measured(300.0)), (System::Etcd, measured(100.0))],
        };
        let times_ms = vec![(System::LabrysStore, vec![3.0, 1.0, 20.0]), (System::Etcd, vec![6.0])];
        let times = vec![Times { what: "failover".to_owned(), times_ms }];
        let report = StoreReport { machine: "M".to_owned(), rows: vec![row], times };
        let text = markdown(&report);
        assert!(text.contains(
            "| put | 3 | 64 | 256 B | labrys-store | 300 (3.0 ×) | 70 | 1.50 ms | 20 ms | 1000 B \
             | 0 |"
        ));
        assert!(text.contains("| put | 3 | 64 | 256 B | etcd | 100 | 70 | 1.50 ms |"));
        assert!(text.contains("| failover | labrys-store | 3.00 ms | 20 ms | 0.50 × |"), "{text}");
    }
}
