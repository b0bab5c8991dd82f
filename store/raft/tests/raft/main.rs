//! Tests of the Raft core, in one binary.
//!
//! - `scenarios`: the scripts in `tests/scenarios` (`REWRITE=1` re-records their output)
//! - `paper`: one test per rule of the Raft paper and thesis
//! - `properties`: random schedules checked by `oracle`, with and without defects; `operators` adds
//!   membership changes, transfers and reads
//! - `limits`: invalid configurations and messages, and the bounds on buffers
//! - `document`: the references in `PAPER.md`
//! - `states`: the fingerprints by which exhaustive exploration recognizes a node's state
//!
//! `cluster`, `disk`, `render` and `simulation` are shared helpers.

mod cluster;
mod disk;
mod document;
mod limits;
mod operators;
mod oracle;
mod paper;
mod properties;
mod render;
mod scenarios;
mod simulation;
mod states;
