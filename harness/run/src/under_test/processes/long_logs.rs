//! [`LongLogs`]: reads the nodes' logs in bounded memory, however long they are.
//!
//! A log is read whole up to its limit, and beyond that through a [`Filter`]. Positions in a log
//! refer to the result.

use std::io::ErrorKind;
use std::sync::Mutex;

use anyhow::Result;
use labrys_catalog::description::oracles::MEMORY_ERRORS;
use labrys_catalog::system::System;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_host::HostError;
use labrys_sanitize::excess::{Filter, LIMIT_BYTES, has_overflowed};
use labrys_sanitize::output::{self, BACKLOG_BYTES};
use labrys_testbed::process::lock;

use super::{NodeProcess, Processes};

/// The name of the check that every line of the logs was searched.
const COMPLETE_LOGS: &str = "complete-logs";

/// The size of the pieces in which a log is filtered.
const CHUNK_BYTES: u64 = 4 << 20;

/// What is known of the nodes' logs beyond their limit.
pub struct LongLogs {
    /// The lines that can decide the verdict.
    patterns: Vec<String>,
    /// For each node; `None` until its log has reached the limit.
    excesses: Vec<Mutex<Option<Excess>>>,
}

struct Excess {
    filter: Filter,
    /// The position in the file up to which it has been filtered.
    offset: u64,
    kept: Vec<u8>,
    /// Whether the node has written faster than its log could be searched.
    was_outrun: bool,
}

impl LongLogs {
    pub fn new(system: &System, nodes: usize) -> LongLogs {
        let description = &system.description;
        let mut patterns = description.logs.patterns();
        patterns.push(MEMORY_ERRORS.to_owned());
        patterns.extend(description.exits.removed.as_deref().map(regex::escape));
        patterns.extend(system.protocol.iter().flat_map(|protocol| protocol.log_patterns()));
        LongLogs::searching(patterns, nodes)
    }

    pub(super) fn searching(patterns: Vec<String>, nodes: usize) -> LongLogs {
        LongLogs { patterns, excesses: (0..nodes).map(|_| Mutex::default()).collect() }
    }
}

impl Processes {
    /// Begins to collect the output of the nodes, which must be on this machine. That precedes the
    /// start of the nemesis, which may be the first to start one of them.
    pub fn open_logs(&self) -> std::io::Result<()> {
        self.nodes.iter().try_for_each(|node| {
            output::open_searched(&node.spec.log_file, &self.long_logs.patterns).map(drop)
        })
    }

    /// Returns a node's log. Beyond the limit, it has only the lines around possible violations.
    pub fn log(&self, node: usize) -> Result<Vec<u8>> {
        let mut log = read(&self.nodes[node], 0, LIMIT_BYTES)?;
        if log.len() as u64 == LIMIT_BYTES {
            self.with_excess(node, |excess| log.extend(&excess.kept))?;
        }
        Ok(log)
    }

    /// Reads a part of a node's log as it was written.
    pub fn read_log(&self, node: usize, offset: u64, most_bytes: u64) -> Result<Vec<u8>> {
        Ok(read(&self.nodes[node], offset, most_bytes)?)
    }

    /// Searches what a log of at least `length_bytes` has gained beyond its limit, before that is
    /// freed.
    pub fn keep_up_with_log(&self, node: usize, length_bytes: u64) {
        if length_bytes > LIMIT_BYTES {
            // The end of the run reads the log again, and reports an error.
            let _ = self.with_excess(node, |_| ());
        }
    }

    /// Returns why the run cannot be valid, if a part of the node's [log](Processes::log) that may
    /// have a violation was not searched.
    pub fn doubt_of_log(&self, node: usize) -> Option<Observation> {
        let excess = lock(&self.long_logs.excesses[node]);
        let excess = excess.as_ref()?;
        let (why, remedy) = if excess.was_outrun {
            ("it grew too fast", "Make the node log less")
        } else if has_overflowed(&excess.kept) {
            ("too many lines look like violations", "Make the node log less, or shorten the run")
        } else {
            return None;
        };
        let name = self.nodes[node].host.name();
        Some(Observation::CheckResult {
            check: COMPLETE_LOGS.to_owned(),
            validity: Validity::Unknown(UnknownKind::Limit),
            reason: format!(
                "the log of {name} has passed its limit of {} MiB, and was not searched to its \
                 end, because {why}. {remedy}",
                LIMIT_BYTES >> 20
            ),
        })
    }

    /// Converts an offset in the file of a node's log to a position in [`Processes::log`].
    pub(super) fn position_in_log(&self, node: usize, offset: u64) -> Result<u64> {
        if offset <= LIMIT_BYTES || offset == u64::MAX {
            return Ok(offset);
        }
        self.with_excess(node, |excess| LIMIT_BYTES + excess.filter.position(offset - LIMIT_BYTES))
    }

    fn with_excess<T>(&self, node: usize, body: impl FnOnce(&Excess) -> T) -> Result<T> {
        let mut known = lock(&self.long_logs.excesses[node]);
        let excess = match &mut *known {
            Some(excess) => excess,
            None => known.insert(Excess {
                filter: Filter::new(&self.long_logs.patterns)?,
                offset: LIMIT_BYTES,
                kept: Vec::new(),
                was_outrun: false,
            }),
        };
        excess.catch_up(&self.nodes[node])?;
        Ok(body(excess))
    }
}

impl Excess {
    fn catch_up(&mut self, node: &NodeProcess) -> Result<(), HostError> {
        // Without a bound, a node that writes as fast as we read would keep us here.
        let end = self.offset + BACKLOG_BYTES;
        while !self.was_outrun && self.offset < end {
            let chunk = read(node, self.offset, CHUNK_BYTES)?;
            // This comes second, because the chunk may be freed while it is read.
            self.was_outrun = !read(node, self.offset + BACKLOG_BYTES, 1)?.is_empty();
            self.kept.extend(self.filter.push(&chunk));
            self.offset += chunk.len() as u64;
            if (chunk.len() as u64) < CHUNK_BYTES {
                break;
            }
        }
        Ok(())
    }
}

/// Reads a part of the file of a node's log. A missing file reads as empty.
fn read(node: &NodeProcess, offset: u64, most_bytes: u64) -> Result<Vec<u8>, HostError> {
    match node.host.read_part(&node.spec.log_file, offset, most_bytes) {
        Err(HostError::File { source, .. }) if source.kind() == ErrorKind::NotFound => {
            Ok(Vec::new())
        }
        other => other,
    }
}
