//! [`Anomaly`]: the kinds of violations that checkers report.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines [`Anomaly`] from a table with one row per variant: its name, its title, and its meaning.
macro_rules! anomalies {
    ($($variant:ident $name:literal $title:literal $meaning:literal,)*) => {
        /// The kind of a violation. It describes the symptom, and contains no keys, values or
        /// times, so it stays the same when a violation recurs. Transactional anomalies have Elle's
        /// names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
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
    StaleRead "stale-read" "Stale read" "A read returned a value that a completed write had already replaced.",
    StaleUpdate "stale-update" "Update of a stale state" "An update acted on a state that a completed operation had already replaced.",
    VanishedObject "vanished-object" "Stale empty read" "An operation found nothing where a completed write had put a value.",
    LostWrite "lost-write" "Lost write" "The effect of an acknowledged write is missing from the later reads.",
    UnwrittenValue "unwritten-value" "Read of an unwritten value" "A read returned a value that no operation wrote.",
    ReadOfFailedWrite "read-of-failed-write" "Read of a failed write" "A read returned the value of a write that had failed.",
    ReadFromTheFuture "read-from-the-future" "Read from the future" "A read returned a value whose write began only after the read had ended.",
    ImpossibleCas "impossible-cas" "Impossible compare-and-set" "A compare-and-set succeeded, although the key cannot have had the expected value.",
    SpuriousCasFailure "spurious-cas-failure" "Spurious compare-and-set failure" "A compare-and-set failed, although the key must have had the expected value.",
    MissingAppend "missing-append" "Missing append" "A read lacks what a completed append had added.",
    ImpossibleResult "impossible-result" "Impossible result" "No order of the operations gives this result, and no more specific anomaly applies.",

    // Sets, queues and counters.
    MissingElement "missing-element" "Missing element" "A collection lacks an element that had been added and not removed.",
    UnexpectedElement "unexpected-element" "Unexpected element" "A collection has an element that cannot be in it.",
    DuplicateElement "duplicate-element" "Duplicate element" "A collection has an element more often than it was added.",
    DuplicateDelivery "duplicate-delivery" "Duplicate delivery" "A queue delivered a message more than once.",
    OutOfOrderDelivery "out-of-order-delivery" "Out-of-order delivery" "A queue delivered a message before one that had been enqueued earlier.",
    LostMessage "lost-message" "Lost message" "An acknowledged message was never delivered.",
    MissingIncrement "missing-increment" "Missing increment" "A counter lacks a completed increment.",
    ExtraIncrement "extra-increment" "Extra increment" "A counter is higher than the increments allow.",
    DivergingReads "diverging-reads" "Diverging reads" "The final reads disagree with each other.",

    // Logs.
    LostRecord "lost-record" "Lost record" "An acknowledged record is missing from the log.",
    DuplicateRecord "duplicate-record" "Duplicate record" "The log has a record at more than one offset.",
    UnexpectedRecord "unexpected-record" "Unexpected record" "The log has a record that nobody sent.",
    SkippedRecord "skipped-record" "Skipped record" "A consumer passed over a record.",
    ReorderedRecords "reordered-records" "Reordered records" "A consumer went back, or got records out of their order in the log.",
    ReorderedSends "reordered-sends" "Reordered sends" "The log has a producer's records in another order than it sent them.",
    InconsistentOffset "inconsistent-offset" "Inconsistent offset" "An offset disagrees with what other operations saw of the log.",
    InconsistentPoll "inconsistent-poll" "Inconsistent poll" "A poll returned records that the log cannot have had there.",
    PrecommittedRead "precommitted-read" "Precommitted read" "A transaction polled a record that it had sent itself and not yet committed.",

    // Locks and leases.
    MutualExclusion "mutual-exclusion" "Mutual exclusion violation" "Two clients held a lock at the same time.",
    LostLock "lost-lock" "Lost lock" "A lock was found free, or was released by someone else, while a client held it.",
    SpuriousLockDenial "spurious-lock-denial" "Spurious lock denial" "A lock was denied although nobody can have held it.",
    EarlyExpiry "early-expiry" "Lease ended early" "A lease ended before its time to live was over.",
    LateExpiry "late-expiry" "Lease outlived its TTL" "A lease was still alive well after its time to live.",

    // Identifiers and accounts.
    DuplicateId "duplicate-id" "Duplicate identifier" "The same identifier was generated twice.",
    NonMonotonicId "non-monotonic-id" "Non-monotonic identifier" "An identifier is not greater than one that had been generated before.",
    MissingId "missing-id" "Missing identifier" "An operation that generates an identifier succeeded without one.",
    WrongTotal "wrong-total" "Wrong total" "The balances do not add up to the total.",
    MissingBalance "missing-balance" "Missing balance" "A read lacks the balance of an account.",
    NegativeBalance "negative-balance" "Negative balance" "An account is overdrawn.",
    UnexpectedAccount "unexpected-account" "Unexpected account" "A read returned an account that does not exist.",
    LostTransfer "lost-transfer" "Lost transfer" "The final balances are not what the transfers leave.",

    // Transactions.
    CausalReverse "causal-reverse" "Causal reverse" "A read saw a write, but not another that had completed before that one began.",
    LongFork "long-fork" "Long fork" "Two reads saw two writes in opposite orders.",
    WriteSkew "write-skew" "Write skew" "Concurrent transactions broke a constraint together that each of them kept alone.",
    GarbageRead "garbage-read" "Garbage read" "A transaction read a value that nobody wrote.",
    DuplicateElements "duplicate-elements" "Duplicate elements" "A list has an element twice that was appended once.",
    CyclicVersions "cyclic-versions" "Cyclic versions" "The versions of a key cannot be put in any order.",
    IncompatibleOrder "incompatible-order" "Incompatible order" "Of two reads of a list, neither is a prefix of the other.",
    DirtyUpdate "dirty-update" "Dirty update" "A committed write builds on that of an aborted transaction.",
    FutureRead "future-read" "Future read" "A transaction read a value that it wrote only later.",
    Internal "internal" "Internal inconsistency" "A transaction's read disagrees with its own earlier reads or writes.",
    LostUpdate "lost-update" "Lost update" "Two transactions read the same version of a key, and both wrote the key.",
    G0 "G0" "G0 (dirty write)" "A cycle of transactions with only ww edges.",
    G0Process "G0-process" "G0-process (dirty write)" "Like G0, but the cycle needs the order of one process's transactions.",
    G0Realtime "G0-realtime" "G0-realtime (dirty write)" "Like G0, but the cycle needs the order of transactions in real time.",
    G1a "G1a" "G1a (aborted read)" "A transaction read what an aborted transaction wrote.",
    G1b "G1b" "G1b (intermediate read)" "A transaction read a value that its writer overwrote in the same transaction.",
    G1c "G1c" "G1c (circular information flow)" "A cycle of transactions with only ww and wr edges.",
    G1cProcess "G1c-process" "G1c-process (circular information flow)" "Like G1c, but the cycle needs the order of one process's transactions.",
    G1cRealtime "G1c-realtime" "G1c-realtime (circular information flow)" "Like G1c, but the cycle needs the order of transactions in real time.",
    GSingle "G-single-item" "G-single-item (read skew)" "A cycle of transactions with exactly one rw edge.",
    GSingleProcess "G-single-item-process" "G-single-item-process (stale read)" "Like G-single-item, but the cycle needs the order of one process's transactions.",
    GSingleRealtime "G-single-item-realtime" "G-single-item-realtime (stale read)" "Like G-single-item, but the cycle needs the order of transactions in real time.",
    GNonadjacent "G-nonadjacent-item" "G-nonadjacent-item" "A cycle of transactions with several rw edges, no two of which are adjacent.",
    GNonadjacentProcess "G-nonadjacent-item-process" "G-nonadjacent-item-process" "Like G-nonadjacent-item, but the cycle needs the order of one process's transactions.",
    GNonadjacentRealtime "G-nonadjacent-item-realtime" "G-nonadjacent-item-realtime" "Like G-nonadjacent-item, but the cycle needs the order of transactions in real time.",
    G2 "G2-item" "G2-item (write skew)" "A cycle of transactions with adjacent rw edges.",
    G2Process "G2-item-process" "G2-item-process (write skew)" "Like G2-item, but the cycle needs the order of one process's transactions.",
    G2Realtime "G2-item-realtime" "G2-item-realtime (write skew)" "Like G2-item, but the cycle needs the order of transactions in real time.",
    NoValidOrder "no-valid-order" "No valid order" "No order of the transactions satisfies the level, although no single cycle shows it.",

    // Nodes.
    TwoLeaders "two-leaders" "Two leaders in one term" "Two nodes claimed to lead in the same term.",
    DivergingReplicas "diverging-replicas" "Diverging replicas" "Replicas have different states where they must have the same.",
    NodeCrash "node-crash" "Node crash" "A node exited, and no fault explains it.",
    NoRecovery "no-recovery" "No recovery" "The cluster did not work again after the faults had ended.",
    Unavailable "unavailable" "Unavailable" "The cluster was unavailable for longer, or more often, than the run allows.",

    // Reported by a node, or by a user's command or checker.
    FailedCommand "failed-command" "Failed command" "A command of the workload exited with an \
        error after a fault, and reported no failed test.",
    FailsWithoutFaults "fails-without-faults" "Command failed" "A command of the workload exited \
        with an error before any fault had taken effect, and reported no failed test.",
    FailedTest "failed-test" "Failed test" "A command of the workload reported a failed test after a fault.",
    TestFailsWithoutFaults "test-fails-without-faults" "Test failed" "A command of the workload reported a failed test before any fault had taken effect.",
    BrokenInvariant "broken-invariant" "Broken invariant" "A node, or a checker of your own, reported that an invariant does not hold.",
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
