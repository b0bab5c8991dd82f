//! Client errors, and what each implies about the outcome.
//!
//! A *definite* error means that the attempt has not taken effect and never will. After an
//! *indefinite* error, the attempt may have taken effect, or may still do so. Wrongly calling an
//! error definite makes a correct store look broken, while wrongly calling it indefinite only slows
//! the checker down. Errors are therefore indefinite unless proven otherwise.
//!
//! An *operation* may have several attempts. It fails definitely only if every attempt failed
//! definitely, because an earlier attempt may still be in flight. If any attempt succeeds, the
//! operation succeeds: the attempts of a write share a session and sequence number, so the store
//! executes only one of them. Reads change nothing, so their failures are always definite.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Declares each error with its variant, name, definiteness, and the reason why it is or is not
/// definite.
macro_rules! table {
    ($($variant:ident $name:literal $definite:literal $why:literal)*) => {
        /// The error of one attempt.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum AttemptError {
            $(#[doc = $why] $variant,)*
        }

        impl AttemptError {
            /// All errors.
            pub const ALL: &'static [AttemptError] = &[$(AttemptError::$variant,)*];

            /// Returns the stable name, on which tools may rely.
            pub fn name(self) -> &'static str {
                match self { $(AttemptError::$variant => $name,)* }
            }

            /// Returns whether the attempt is guaranteed never to take effect.
            pub fn is_definite(self) -> bool {
                match self { $(AttemptError::$variant => $definite,)* }
            }
        }
    };
}

table! {
    NotLeader "not-leader" true "a node refuses before it appends anything"
    Overloaded "overloaded" true "the node refuses before it appends anything"
    Superseded "superseded" true "another entry is committed at its index"
    LeadershipLost "leadership-lost" false "its entry may be committed by the next leader"
    DeadlineExpired "deadline-expired" true
        "the node checks the deadline before it appends anything"
    SessionExpired "session-expired" true
        "the state machine refuses an established write of a session it does not know"
    SequencePassed "sequence-passed" true
        "the state machine refuses a write older than the session's latest"
    ShuttingDown "shutting-down" true "the node refuses before it appends anything"
    ShutDownWhileWaiting "shut-down-while-waiting" false "its entry is in the node's log"
    TooLarge "too-large" true "the node refuses before it appends anything"
    Malformed "malformed" true "an invalid request is never executed"
    Transferring "transferring" true "the node refuses before it appends anything"
    NotYet "not-yet" true
        "the node refuses a membership change before it appends anything; a retry may succeed"
    LeaseOver "lease-over" true "the lease expired, which affects only reads"
    UnknownRefusal "unknown-refusal" false "a refusal that says nothing about the operation"
    CannotConnect "cannot-connect" true "nothing is sent without a connection"
    ConnectionLost "connection-lost" false "the request may have arrived"
    Timeout "timeout" false "the request may be in flight"
    Unauthenticated "unauthenticated" true "the node checks the token before it reads the request"
    Status "status" false "a gRPC error says nothing about the operation"
    MismatchedReply "foreign-reply" false "the reply does not match the request"
    NotSent "not-sent" true "the deadline passed before anything was sent"
    ReplyForgotten "reply-forgotten" false
        "the write was executed, but its result is no longer known"
    NoSpace "no-space" true "the leader refuses before it appends anything"
}

impl fmt::Display for AttemptError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// The failure of an operation.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error(
    "{error}: {detail} ({}, {attempts} attempts)",
    if *definite { "did not happen" } else { "may have happened" }
)]
pub struct ClientError {
    /// True if the operation will never take effect; false if its outcome is unknown.
    pub definite: bool,
    pub error: AttemptError,
    pub detail: String,
    pub attempts: u32,
}
