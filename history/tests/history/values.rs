//! Values compare and hash by what they denote, not by how they are written: for example, `0`
//! equals `0.0`.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use labrys_history::{Notation, Value, read_value};

/// Groups of equal values, in ascending order.
const ORDERED: [&[&str]; 20] = [
    &["##-Inf"],
    &["-100000000000000000000", "-1e20"],
    &["-1.50000000000000000001"],
    &["-1.5"],
    &["0", "0.0", "-0.0"],
    &["1e-400", "0.10e-399"],
    &["0.1", "0.100000000000000000000000"],
    &["0.1000000000000000000001", "1.0000000000000000000010e-1"],
    &["0.1000000000000000000002"],
    &["1.5"],
    &["1000000000000000.2"],
    &["1000000000000000.3"],
    &["9007199254740992", "9007199254740992.0"],
    &["9007199254740993", "9007199254740993.0", "9.007199254740993e15"],
    &["99999999999999999999"],
    &["100000000000000000000", "1e20"],
    &["##NaN"],
    &["[1 2]", "(1 2.0)"],
    &["{:a 1 :b [#{1 2}]}", "{:b [#{2 1}] :a 1}"],
    &["#{1 2}", "#{2.0 1}"],
];

#[test]
fn order_equality_and_hashes_agree_with_the_meaning() {
    let values = ORDERED
        .iter()
        .enumerate()
        .flat_map(|(rank, texts)| texts.iter().map(move |text| (rank, read_value(text).unwrap())));
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    for (rank, value) in values.clone() {
        for (other_rank, other) in values.clone() {
            assert_eq!(
                (value.cmp(&other), value == other),
                (rank.cmp(&other_rank), rank == other_rank),
                "{value}, {other}"
            );
            assert!(
                value != other || hasher.hash_one(&value) == hasher.hash_one(&other),
                "{value}, {other}"
            );
        }
    }
}

#[test]
fn json_notation_escapes_quotes_and_control_characters() {
    let _notation = Notation::Json.enter();
    let text = Value::from("a\"b\\\n\u{1b}\u{7f}\u{9b}§é.");
    assert_eq!(text.to_string(), r#""a\"b\\\n\u001b\u007f\u009b§é.""#);
}
