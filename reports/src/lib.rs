//! Renders a verdict and its history: the HTML report with its timeline, latency and throughput
//! plots, the terminal summary, and results for CI pipelines.
//!
//! This crate checks nothing. It displays the evidence in a
//! [`Verdict`](labrys_checker::verdict::Verdict), even if the verdict comes from another release or
//! names operations that the history lacks.
//!
//! Start with [`Inputs`]. The `facts` module derives from them the data that is needed by both
//! [`report`] (the HTML page and SVG files) and [`summary`] (terminal text). For pipelines,
//! [`ci::Suite`] turns the inputs into test cases. [`runs`] has the pages about several runs.
//!
//! Invariants:
//! - Output is deterministic: it depends on no clock, randomness or hash order.
//! - Inputs are untrusted. The `describe` module cleans and shortens every string, maud escapes
//!   HTML and SVG, and `columns` escapes the embedded JSON. Arithmetic on numbers from a verdict
//!   saturates.
//! - Time is linear in the history, apart from sorting. The size of a page is bounded: `excerpt`
//!   chooses what it holds of a long run.

#![warn(missing_docs)]

pub mod cause;
pub mod ci;
mod clock;
mod columns;
pub mod counterexample;
mod coverage;
mod cycle;
mod describe;
mod excerpt;
mod facts;
mod faults;
mod inputs;
pub mod lamport;
mod lanes;
mod latency;
mod logs;
mod long_run;
mod nodes;
pub mod outages;
mod page;
mod partition;
mod picture;
mod plots;
mod proof;
mod rate;
pub mod report;
mod roles;
pub mod runs;
pub mod scope;
pub mod story;
pub mod summary;
mod surviving;
mod total;
mod usage;
mod violation_summary;
mod violations;

pub use describe::wrapped;
pub use inputs::{Arrival, Arrivals, Inputs, NodeLog, RunDescription};
pub use surviving::linearizations;
pub use violation_summary::ViolationSummary;
