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

/// Declares each error with its variant, name and definiteness. Its comment says why it is or is
/// not definite.
macro_rules! table {
    ($($(#[$doc:meta])* $variant:ident $name:literal $definite:literal)*) => {
        /// The error of one attempt.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum AttemptError {
            $($(#[$doc])* $variant,)*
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
    /// A node refuses before it appends anything.
    NotLeader "not-leader" true
    /// The node refuses before it appends anything.
    Overloaded "overloaded" true
    /// Another entry is committed at its index.
    Superseded "superseded" true
    /// Its entry may be committed by the next leader.
    LeadershipLost "leadership-lost" false
    /// The node checks the deadline before it appends anything.
    DeadlineExpired "deadline-expired" true
    /// The state machine refuses an established write of a session it does not know.
    SessionExpired "session-expired" true
    /// The state machine refuses a write older than the session's latest.
    SequencePassed "sequence-passed" true
    /// The node refuses before it appends anything.
    ShuttingDown "shutting-down" true
    /// Its entry is in the node's log.
    ShutDownWhileWaiting "shut-down-while-waiting" false
    /// The node refuses before it appends anything.
    TooLarge "too-large" true
    /// An invalid request is never executed.
    Malformed "malformed" true
    /// The node refuses before it appends anything.
    Transferring "transferring" true
    /// The node refuses a membership change before it appends anything; a retry may succeed.
    NotYet "not-yet" true
    /// The lease expired, which affects only reads.
    LeaseOver "lease-over" true
    /// A refusal that says nothing about the operation.
    UnknownRefusal "unknown-refusal" false
    /// Nothing is sent without a connection.
    CannotConnect "cannot-connect" true
    /// The request may have arrived.
    ConnectionLost "connection-lost" false
    /// The request may be in flight.
    Timeout "timeout" false
    /// The node checks the token before it reads the request.
    Unauthenticated "unauthenticated" true
    /// A gRPC error says nothing about the operation.
    Status "status" false
    /// The reply does not match the request.
    MismatchedReply "foreign-reply" false
    /// The deadline passed before anything was sent.
    NotSent "not-sent" true
    /// The write was executed, but its result is no longer known.
    ReplyForgotten "reply-forgotten" false
    /// The leader refuses before it appends anything.
    NoSpace "no-space" true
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
