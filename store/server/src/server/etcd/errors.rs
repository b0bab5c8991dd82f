//! The errors of etcd's API. Its clients recognize those that begin with `etcdserver:` by their
//! exact text.

use prost::UnknownEnumValue;
use tonic::Status;

use crate::client::logic::Reply;
use crate::client::{AttemptError, Success};
use crate::machine::{Done, RevisionProblem, StepProblem, StepResult};

pub fn unsupported(what: &str) -> Status {
    Status::unimplemented(format!("labrys-store does not support {what}"))
}

pub fn unknown_value(error: UnknownEnumValue) -> Status {
    Status::invalid_argument(error.to_string())
}

pub fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub fn overloaded() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// Only a defect causes this.
pub fn mismatch() -> Status {
    Status::internal("the result does not match the request")
}

pub fn require_key(key: &[u8]) -> Result<(), Status> {
    if key.is_empty() {
        Err(Status::invalid_argument("etcdserver: key is not provided"))
    } else {
        Ok(())
    }
}

pub fn success_of(reply: Reply) -> Result<Success, Status> {
    Err(match reply {
        Reply::Ok(success) => return Ok(success),
        Reply::NotLeader { .. } => no_leader(),
        Reply::Failed { error, detail } => match error {
            AttemptError::TooLarge => Status::invalid_argument("etcdserver: request is too large"),
            AttemptError::NoSpace => {
                Status::resource_exhausted("etcdserver: mvcc: database space exceeded")
            }
            AttemptError::Overloaded => overloaded(),
            AttemptError::Timeout | AttemptError::DeadlineExpired => {
                Status::unavailable("etcdserver: request timed out")
            }
            AttemptError::LeadershipLost => Status::unavailable(
                "etcdserver: request timed out, possibly due to previous leader failure",
            ),
            AttemptError::ConnectionLost => Status::unavailable(
                "etcdserver: request timed out, possibly due to connection lost",
            ),
            _ => Status::unavailable(format!("{error}: {detail}")),
        },
    })
}

pub fn of_revision(problem: RevisionProblem) -> Status {
    Status::out_of_range(match problem {
        RevisionProblem::Compacted { .. } => {
            "etcdserver: mvcc: required revision has been compacted"
        }
        RevisionProblem::Future { .. } => {
            "etcdserver: mvcc: required revision is a future revision"
        }
    })
}

/// Returns the error for a write that has not done what it was meant to.
pub fn of_result(done: &Done) -> Status {
    match *done {
        Done::Aborted { problem, .. } | Done::Step(StepResult::Problem(problem)) => {
            of_step(problem)
        }
        Done::Revision(problem) => of_revision(problem),
        Done::LeaseUnknown => of_step(StepProblem::LeaseUnknown),
        Done::LeaseExists => Status::failed_precondition("etcdserver: lease already exists"),
        Done::TooManyLeases => {
            Status::resource_exhausted("the cluster has as many leases as it may")
        }
        _ => mismatch(),
    }
}

fn of_step(problem: StepProblem) -> Status {
    let limit = match problem {
        StepProblem::LeaseUnknown => {
            return Status::not_found("etcdserver: requested lease not found");
        }
        StepProblem::LeaseFull => {
            return Status::resource_exhausted("the lease has as many keys as it may");
        }
        StepProblem::NotANumber | StepProblem::Overflow => return mismatch(),
        StepProblem::ResultTooLarge => "reads more than 4 MiB, or a range of more than 10,000 keys",
        StepProblem::WritesTooLarge => {
            "changes more than 4 MiB, counting 64 bytes more for each key"
        }
        StepProblem::TooMuchWork => {
            "goes over its own changes too often, or compares more than 64 MiB"
        }
    };
    Status::invalid_argument(format!(
        "nothing was changed, because the request {limit}. Use smaller ranges"
    ))
}
