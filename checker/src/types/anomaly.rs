//! [`Anomaly`]: the kinds of violations that checkers report.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines [`Anomaly`] from a table with the name, title and meaning of each variant.
macro_rules! anomalies {
    ($($variant:ident {
        name: $name:literal,
        title: $title:literal,
        meaning: $meaning:literal,
    })*) => {
        /// The kind of a violation. It describes the symptom, and contains no keys, values or
        /// times, so it stays the same when a violation recurs. Transactional anomalies have Elle's
        /// names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize, JsonSchema)]
        pub enum Anomaly {
            $(#[doc = $meaning] #[serde(rename = $name)] $variant,)*
        }

        impl Anomaly {
            /// All anomalies.
            pub const ALL: &[Anomaly] = &[$(Anomaly::$variant,)*];

            /// Returns the name in `verdict.json` and in waivers, e.g. `stale-read`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Anomaly::$variant => $name,)*
                }
            }

            /// Returns the words for a headline, e.g. `Stale read`.
            #[must_use]
            pub fn title(self) -> &'static str {
                match self {
                    $(Anomaly::$variant => $title,)*
                }
            }
        }
    };
}

anomalies! {
    // Registers and maps.
    StaleRead {
        name: "stale-read",
        title: "Stale read",
        meaning: "A read returned a value that a completed write had already replaced.",
    }
    StaleUpdate {
        name: "stale-update",
        title: "Update of a stale state",
        meaning: "An update acted on a state that a completed operation had already replaced.",
    }
    VanishedObject {
        name: "vanished-object",
        title: "Stale empty read",
        meaning: "An operation found nothing where a completed write had put a value.",
    }
    LostWrite {
        name: "lost-write",
        title: "Lost write",
        meaning: "The effect of an acknowledged write is missing from the later reads.",
    }
    UnwrittenValue {
        name: "unwritten-value",
        title: "Read of an unwritten value",
        meaning: "A read returned a value that no operation wrote.",
    }
    ReadOfFailedWrite {
        name: "read-of-failed-write",
        title: "Read of a failed write",
        meaning: "A read returned the value of a write that had failed.",
    }
    ReadFromTheFuture {
        name: "read-from-the-future",
        title: "Read from the future",
        meaning: "A read returned a value whose write began only after the read had ended.",
    }
    ImpossibleCas {
        name: "impossible-cas",
        title: "Impossible compare-and-set",
        meaning: "A compare-and-set succeeded, although the key cannot have had the expected \
                  value.",
    }
    SpuriousCasFailure {
        name: "spurious-cas-failure",
        title: "Spurious compare-and-set failure",
        meaning: "A compare-and-set failed, although the key must have had the expected value.",
    }
    MissingAppend {
        name: "missing-append",
        title: "Missing append",
        meaning: "A read lacks what a completed append had added.",
    }
    ImpossibleResult {
        name: "impossible-result",
        title: "Impossible result",
        meaning: "No order of the operations gives this result, and no more specific anomaly \
                  applies.",
    }

    // Sets, queues and counters.
    MissingElement {
        name: "missing-element",
        title: "Missing element",
        meaning: "A collection lacks an element that had been added and not removed.",
    }
    UnexpectedElement {
        name: "unexpected-element",
        title: "Unexpected element",
        meaning: "A collection has an element that cannot be in it.",
    }
    DuplicateElement {
        name: "duplicate-element",
        title: "Duplicate element",
        meaning: "A collection has an element more often than it was added.",
    }
    ReorderedElements {
        name: "reordered-elements",
        title: "Reordered elements",
        meaning: "A list has an element before one whose append had completed earlier.",
    }
    DuplicateDelivery {
        name: "duplicate-delivery",
        title: "Duplicate delivery",
        meaning: "A queue delivered a message more than once.",
    }
    OutOfOrderDelivery {
        name: "out-of-order-delivery",
        title: "Out-of-order delivery",
        meaning: "A queue delivered a message before one that had been enqueued earlier.",
    }
    LostMessage {
        name: "lost-message",
        title: "Lost message",
        meaning: "An acknowledged message was never delivered.",
    }
    MissingIncrement {
        name: "missing-increment",
        title: "Missing increment",
        meaning: "A counter lacks a completed increment.",
    }
    ExtraIncrement {
        name: "extra-increment",
        title: "Extra increment",
        meaning: "A counter is higher than the increments allow.",
    }
    DivergingReads {
        name: "diverging-reads",
        title: "Diverging reads",
        meaning: "The final reads disagree with each other.",
    }

    // Logs.
    LostRecord {
        name: "lost-record",
        title: "Lost record",
        meaning: "An acknowledged record is missing from the log.",
    }
    DuplicateRecord {
        name: "duplicate-record",
        title: "Duplicate record",
        meaning: "The log has a record at more than one offset.",
    }
    UnexpectedRecord {
        name: "unexpected-record",
        title: "Unexpected record",
        meaning: "The log has a record that nobody sent.",
    }
    SkippedRecord {
        name: "skipped-record",
        title: "Skipped record",
        meaning: "A consumer passed over a record.",
    }
    ReorderedRecords {
        name: "reordered-records",
        title: "Reordered records",
        meaning: "A consumer went back, or got records out of their order in the log.",
    }
    ReorderedSends {
        name: "reordered-sends",
        title: "Reordered sends",
        meaning: "The log has a producer's records in another order than it sent them.",
    }
    InconsistentOffset {
        name: "inconsistent-offset",
        title: "Inconsistent offset",
        meaning: "An offset disagrees with what other operations saw of the log.",
    }
    InconsistentPoll {
        name: "inconsistent-poll",
        title: "Inconsistent poll",
        meaning: "A poll returned records that the log cannot have had there.",
    }
    PrecommittedRead {
        name: "precommitted-read",
        title: "Precommitted read",
        meaning: "A transaction polled a record that it had sent itself and not yet committed.",
    }

    // Locks and leases.
    MutualExclusion {
        name: "mutual-exclusion",
        title: "Mutual exclusion violation",
        meaning: "Two clients held a lock at the same time.",
    }
    LostLock {
        name: "lost-lock",
        title: "Lost lock",
        meaning: "A lock was found free, or was released by someone else, while a client held it.",
    }
    SpuriousLockDenial {
        name: "spurious-lock-denial",
        title: "Spurious lock denial",
        meaning: "A lock was denied although nobody can have held it.",
    }
    EarlyExpiry {
        name: "early-expiry",
        title: "Lease ended early",
        meaning: "A lease ended before its time to live was over.",
    }
    LateExpiry {
        name: "late-expiry",
        title: "Lease outlived its TTL",
        meaning: "A lease was still alive well after its time to live.",
    }

    // Identifiers and accounts.
    DuplicateId {
        name: "duplicate-id",
        title: "Duplicate identifier",
        meaning: "The same identifier was generated twice.",
    }
    NonMonotonicId {
        name: "non-monotonic-id",
        title: "Non-monotonic identifier",
        meaning: "An identifier is not greater than one that had been generated before.",
    }
    MissingId {
        name: "missing-id",
        title: "Missing identifier",
        meaning: "An operation that generates an identifier succeeded without one.",
    }
    WrongTotal {
        name: "wrong-total",
        title: "Wrong total",
        meaning: "The balances do not add up to the total.",
    }
    MissingBalance {
        name: "missing-balance",
        title: "Missing balance",
        meaning: "A read lacks the balance of an account.",
    }
    NegativeBalance {
        name: "negative-balance",
        title: "Negative balance",
        meaning: "An account is overdrawn.",
    }
    UnexpectedAccount {
        name: "unexpected-account",
        title: "Unexpected account",
        meaning: "A read returned an account that does not exist.",
    }
    LostTransfer {
        name: "lost-transfer",
        title: "Lost transfer",
        meaning: "The final balances are not what the transfers leave.",
    }

    // Transactions.
    CausalReverse {
        name: "causal-reverse",
        title: "Causal reverse",
        meaning: "A read saw a write, but not another that had completed before that one began.",
    }
    LongFork {
        name: "long-fork",
        title: "Long fork",
        meaning: "Two reads saw two writes in opposite orders.",
    }
    WriteSkew {
        name: "write-skew",
        title: "Write skew",
        meaning: "Concurrent transactions broke a constraint together that each of them kept \
                  alone.",
    }
    GarbageRead {
        name: "garbage-read",
        title: "Garbage read",
        meaning: "A transaction read a value that nobody wrote.",
    }
    DuplicateElements {
        name: "duplicate-elements",
        title: "Duplicate elements",
        meaning: "A list has an element twice that was appended once.",
    }
    CyclicVersions {
        name: "cyclic-versions",
        title: "Cyclic versions",
        meaning: "The versions of a key cannot be put in any order.",
    }
    IncompatibleOrder {
        name: "incompatible-order",
        title: "Incompatible order",
        meaning: "Of two reads of a list, neither is a prefix of the other.",
    }
    DirtyUpdate {
        name: "dirty-update",
        title: "Dirty update",
        meaning: "A committed write builds on that of an aborted transaction.",
    }
    FutureRead {
        name: "future-read",
        title: "Future read",
        meaning: "A transaction read a value that it wrote only later.",
    }
    Internal {
        name: "internal",
        title: "Internal inconsistency",
        meaning: "A transaction's read disagrees with its own earlier reads or writes.",
    }
    LostUpdate {
        name: "lost-update",
        title: "Lost update",
        meaning: "Two transactions read the same version of a key, and both wrote the key.",
    }
    G0 {
        name: "G0",
        title: "G0 (dirty write)",
        meaning: "A cycle of transactions with only ww edges.",
    }
    G0Process {
        name: "G0-process",
        title: "G0-process (dirty write)",
        meaning: "Like G0, but the cycle needs the order of one process's transactions.",
    }
    G0Realtime {
        name: "G0-realtime",
        title: "G0-realtime (dirty write)",
        meaning: "Like G0, but the cycle needs the order of transactions in real time.",
    }
    G1a {
        name: "G1a",
        title: "G1a (aborted read)",
        meaning: "A transaction read what an aborted transaction wrote.",
    }
    G1b {
        name: "G1b",
        title: "G1b (intermediate read)",
        meaning: "A transaction read a value that its writer overwrote in the same transaction.",
    }
    G1c {
        name: "G1c",
        title: "G1c (circular information flow)",
        meaning: "A cycle of transactions with only ww and wr edges.",
    }
    G1cProcess {
        name: "G1c-process",
        title: "G1c-process (circular information flow)",
        meaning: "Like G1c, but the cycle needs the order of one process's transactions.",
    }
    G1cRealtime {
        name: "G1c-realtime",
        title: "G1c-realtime (circular information flow)",
        meaning: "Like G1c, but the cycle needs the order of transactions in real time.",
    }
    GSingle {
        name: "G-single-item",
        title: "G-single-item (read skew)",
        meaning: "A cycle of transactions with exactly one rw edge.",
    }
    GSingleProcess {
        name: "G-single-item-process",
        title: "G-single-item-process (stale read)",
        meaning: "Like G-single-item, but the cycle needs the order of one process's transactions.",
    }
    GSingleRealtime {
        name: "G-single-item-realtime",
        title: "G-single-item-realtime (stale read)",
        meaning: "Like G-single-item, but the cycle needs the order of transactions in real time.",
    }
    GNonadjacent {
        name: "G-nonadjacent-item",
        title: "G-nonadjacent-item",
        meaning: "A cycle of transactions with several rw edges, no two of which are adjacent.",
    }
    GNonadjacentProcess {
        name: "G-nonadjacent-item-process",
        title: "G-nonadjacent-item-process",
        meaning: "Like G-nonadjacent-item, but the cycle needs the order of one process's \
                  transactions.",
    }
    GNonadjacentRealtime {
        name: "G-nonadjacent-item-realtime",
        title: "G-nonadjacent-item-realtime",
        meaning: "Like G-nonadjacent-item, but the cycle needs the order of transactions in real \
                  time.",
    }
    G2 {
        name: "G2-item",
        title: "G2-item (write skew)",
        meaning: "A cycle of transactions with adjacent rw edges.",
    }
    G2Process {
        name: "G2-item-process",
        title: "G2-item-process (write skew)",
        meaning: "Like G2-item, but the cycle needs the order of one process's transactions.",
    }
    G2Realtime {
        name: "G2-item-realtime",
        title: "G2-item-realtime (write skew)",
        meaning: "Like G2-item, but the cycle needs the order of transactions in real time.",
    }
    NoValidOrder {
        name: "no-valid-order",
        title: "No valid order",
        meaning: "No order of the transactions satisfies the level, although no single cycle shows \
                  it.",
    }

    // Nodes.
    TwoLeaders {
        name: "two-leaders",
        title: "Two leaders in one term",
        meaning: "Two nodes claimed to lead in the same term.",
    }
    DivergingReplicas {
        name: "diverging-replicas",
        title: "Diverging replicas",
        meaning: "Replicas have different states where they must have the same.",
    }
    NodeCrash {
        name: "node-crash",
        title: "Node crash",
        meaning: "A node exited, and no fault explains it.",
    }
    NoRecovery {
        name: "no-recovery",
        title: "No recovery",
        meaning: "The cluster did not work again after the faults had ended.",
    }
    Unavailable {
        name: "unavailable",
        title: "Unavailable",
        meaning: "The cluster was unavailable for longer, or more often, than the run allows.",
    }

    // Reported by a node, or by a user's command or checker.
    FailedCommand {
        name: "failed-command",
        title: "Failed command",
        meaning: "A command of the workload exited with an error after a fault, and reported no \
                  failed test.",
    }
    FailsWithoutFaults {
        name: "fails-without-faults",
        title: "Command failed",
        meaning: "A command of the workload exited with an error before any fault had taken \
                  effect, and reported no failed test.",
    }
    FailedTest {
        name: "failed-test",
        title: "Failed test",
        meaning: "A command of the workload reported a failed test after a fault.",
    }
    TestFailsWithoutFaults {
        name: "test-fails-without-faults",
        title: "Test failed",
        meaning: "A command of the workload reported a failed test before any fault had taken \
                  effect.",
    }
    BrokenInvariant {
        name: "broken-invariant",
        title: "Broken invariant",
        meaning: "A node, or a checker of your own, reported that an invariant does not hold.",
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
