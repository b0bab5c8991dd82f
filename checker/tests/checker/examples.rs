//! Named examples, in the mini language of [`crate::support::mini`].

use labrys_checker::CheckConfig;
use labrys_checker::verdict::Validity::{self, Invalid, Valid};
use labrys_history::Value;

use crate::support::mini;

/// Name, initial value, history, verdict.
const EXAMPLES: &[(&str, Option<i64>, &str, Validity)] = &[
    ("an empty history", None, "", Valid),
    ("a read of nil from an empty register", None, "0 inv r; 0 ok nil", Valid),
    ("a read of the initial value", Some(0), "0 inv r; 0 ok 0", Valid),
    ("a read of nil after a completed write", None, "0 inv w1; 0 ok; 0 inv r; 0 ok nil", Invalid),
    ("a stale read", None, "0 inv w1; 0 ok; 0 inv w2; 0 ok; 1 inv r; 1 ok 1", Invalid),
    (
        "a read during a write may see the old value",
        None,
        "0 inv w1; 1 inv r; 1 ok nil; 0 ok",
        Valid,
    ),
    ("a read during a write may see the new value", None, "0 inv w1; 1 inv r; 1 ok 1; 0 ok", Valid),
    (
        "the old value is read after the new one",
        None,
        "0 inv w1; 1 inv r; 1 ok 1; 1 inv r; 1 ok nil; 0 ok",
        Invalid,
    ),
    (
        "two readers that see two writes in different orders",
        None,
        "0 inv w1; 1 inv w2; 2 inv r; 3 inv r; 2 ok 1; 3 ok 2; 2 inv r; 3 inv r; 2 ok 2; 3 ok 1; \
         0 ok; 1 ok",
        Invalid,
    ),
    ("operations that touch are concurrent", None, "0 inv w1; 0 ok; = 1 inv r; 1 ok nil", Valid),
    (
        "operations one instant apart are ordered",
        None,
        "0 inv w1; 0 ok; 1 inv r; 1 ok nil",
        Invalid,
    ),
    (
        "touching operations of one process are ordered",
        None,
        "0 inv w1; 0 ok; = 0 inv r; 0 ok nil",
        Invalid,
    ),
    (
        "each client keeps its program order when timestamps tie",
        None,
        "0 inv w1; 1 inv w2; 0 ok; = 1 ok; = 0 inv r; = 1 inv r; 0 ok 2; 1 ok 1",
        Invalid,
    ),
    (
        "another client's write may fall between two touching operations",
        None,
        "0 inv w1; 1 inv w2; 0 ok; = 1 ok; = 0 inv r; = 1 inv r; 0 ok 2; 1 ok 2",
        Valid,
    ),
    (
        "a write that failed did not happen",
        None,
        "0 inv w1; 0 fail timed-out; 1 inv r; 1 ok 1",
        Invalid,
    ),
    ("a crashed write may take effect", None, "0 inv w1; 0 info; 1 inv r; 1 ok 1", Valid),
    ("a crashed write may have no effect", None, "0 inv w1; 0 info; 1 inv r; 1 ok nil", Valid),
    (
        "a crashed write may take effect late",
        None,
        "0 inv w1; 0 info; 1 inv r; 1 ok nil; 1 inv r; 1 ok 1",
        Valid,
    ),
    (
        "a crashed write takes effect at most once",
        None,
        "0 inv w1; 0 info; 1 inv w2; 1 ok; 1 inv r; 1 ok 1; 1 inv w2; 1 ok; 1 inv r; 1 ok 1",
        Invalid,
    ),
    (
        "two crashed writes of a value explain it twice",
        None,
        "0 inv w1; 0 info; 2 inv w1; 2 info; 1 inv w2; 1 ok; 1 inv r; 1 ok 1; 1 inv w2; 1 ok; 1 \
         inv r; 1 ok 1",
        Valid,
    ),
    ("a write without a completion counts as crashed", None, "0 inv w1; 1 inv r; 1 ok 1", Valid),
    ("nothing happens before it is invoked", None, "1 inv r; 1 ok 1; 0 inv w1; 0 info", Invalid),
    ("a cas that found its value", Some(0), "0 inv c0>1; 0 ok; 0 inv r; 0 ok 1", Valid),
    ("a cas that cannot have found its value", Some(0), "0 inv c5>1; 0 ok", Invalid),
    (
        "two successful cas from the same value",
        Some(0),
        "0 inv c0>1; 1 inv c0>2; 0 ok; 1 ok",
        Invalid,
    ),
    ("a cas failed although the value matched", Some(0), "0 inv c0>1; 0 unequal", Invalid),
    (
        "a concurrent write explains a failed cas",
        Some(0),
        "1 inv w3; 0 inv c0>1; 0 unequal; 1 ok",
        Valid,
    ),
    (
        "a cas that timed out was not executed",
        Some(0),
        "0 inv c0>1; 0 fail timed-out; 0 inv r; 0 ok 0",
        Valid,
    ),
    (
        "a crashed write explains why a cas failed",
        Some(0),
        "1 inv w3; 1 info; 0 inv c0>1; 0 unequal",
        Valid,
    ),
    (
        "a crashed cas takes effect only if its expected value was present",
        Some(0),
        "1 inv c7>3; 1 info; 0 inv c0>1; 0 unequal",
        Invalid,
    ),
    (
        "crashed cas in a chain",
        Some(0),
        "1 inv c1>2; 1 info; 2 inv c0>1; 2 info; 0 inv r; 0 ok 2",
        Valid,
    ),
    (
        "a cas of a value with itself changes nothing",
        Some(0),
        "0 inv c0>0; 0 ok; 0 inv r; 0 ok 0",
        Valid,
    ),
    ("keys are independent", None, "0 inv a:w1; 0 ok; 0 inv b:r; 0 ok nil", Valid),
    (
        "a violation on any key is found",
        None,
        "0 inv a:w1; 0 ok; 0 inv b:r; 0 ok nil; 0 inv b:w2; 0 ok; 0 inv b:r; 0 ok nil",
        Invalid,
    ),
];

#[test]
fn every_example_has_its_verdict() {
    for &(name, initial, text, expected) in EXAMPLES {
        let initial = initial.map(Value::Int);
        let verdict =
            CheckConfig::linearizable("cas-register", initial).unwrap().check(&mini::history(text));
        let verdict = verdict.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(verdict.validity, expected, "{name}: {text}: {verdict:#?}");
    }
}
