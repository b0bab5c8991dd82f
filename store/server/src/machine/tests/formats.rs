//! Notices a change of the commands or of the rows, which needs a new format version.

use super::*;
use crate::migrations::tests::{assert_shape, tracer};
use crate::percolator::shard;
use crate::snapshots::backup;
use crate::{database, wal};

/// Traces each type. An enum must be named itself, or only its first variant is seen.
macro_rules! traced {
    ($($name:ty),*) => {{
        let mut tracer = tracer();
        $(tracer.trace_simple_type::<$name>().unwrap();)*
        tracer
    }};
}

#[test]
fn the_commands_have_the_shape_of_their_version() {
    let tracer = traced!(
        Relation,
        Operand,
        Condition,
        Step,
        Isolation,
        ReadItem,
        shard::Command,
        Operation,
        Body,
        Stamped
    );
    assert_shape(tracer, &format!("log-{}-commands", wal::FORMAT_VERSION));
}

#[test]
fn the_rows_have_the_shape_of_their_version() {
    let versions = format!("pages-{}-backup-{}", database::FORMAT_VERSION, backup::FORMAT_VERSION);
    let tracer = traced!(
        StepProblem,
        RevisionProblem,
        StepResult,
        shard::Status,
        shard::Reply,
        Done,
        Outcome,
        super::super::sessions::Session,
        snapshot::Head,
        keys::Version,
        leases::Lease
    );
    assert_shape(tracer, &format!("{versions}-rows"));
    assert_shape(traced!(shard::Version), &format!("{versions}-shard-rows"));
}
