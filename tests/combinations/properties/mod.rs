//! The rules for reading of `docs/formats.md`, as properties of all generated histories and of
//! `tests/corpus/`.
//!
//! Each property edits files whose verdicts are known, and forbids one verdict. An unknown verdict
//! or a refusal is always allowed. An edit is exempt only if its result is also the correct record
//! of another history, so that no reader could notice it.

mod changes;
mod columns;
mod prefixes;
mod renaming;
mod samples;
mod sheet;
