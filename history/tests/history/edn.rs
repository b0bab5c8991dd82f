//! Tests the EDN parser and its error positions.

use labrys_history::{MAX_DEPTH, Value, read_value};

use crate::support::{error_of, read};

fn vector(elements: impl IntoIterator<Item = Value>) -> Value {
    Value::Vector(elements.into_iter().collect())
}

#[test]
fn every_form_is_read() {
    for (text, value) in [
        ("nil", Value::Nil),
        ("true", Value::Bool(true)),
        ("false", Value::Bool(false)),
        ("0", Value::Int(0)),
        ("+7", Value::Int(7)),
        ("-7", Value::Int(-7)),
        ("7N", Value::Int(7)),
        ("-9223372036854775808", Value::Int(i64::MIN)),
        ("9223372036854775808", Value::BigInt("9223372036854775808".into())),
        ("-123456789012345678901N", Value::BigInt("-123456789012345678901".into())),
        ("1.5", Value::Float(1.5)),
        ("-1e3", Value::Float(-1000.0)),
        ("-0.0", Value::Float(-0.0)),
        ("##Inf", Value::Float(f64::INFINITY)),
        ("##-Inf", Value::Float(f64::NEG_INFINITY)),
        ("##NaN", Value::Float(f64::NAN)),
        ("\"\"", Value::string("")),
        ("\"a \\\"\\\\\\n\\t\\r\\b\\f ü\"", Value::string("a \"\\\n\t\r\u{8}\u{c} ü")),
        ("\"\\u00fc\\uD83E\\uDE93\"", Value::string("ü🪓")),
        (":a", Value::keyword("a")),
        (":jepsen.nemesis/start!", Value::keyword("jepsen.nemesis/start!")),
        (":0", Value::keyword("0")),
        ("a.b/c'", Value::Symbol("a.b/c'".into())),
        ("-", Value::Symbol("-".into())),
        ("->x", Value::Symbol("->x".into())),
        ("1/3", Value::Symbol("1/3".into())),
        (":rabbit@n1", Value::keyword("rabbit@n1")),
        ("::a", Value::keyword(":a")),
        ("a~b", Value::Symbol("a~b".into())),
        (r#"#"a\"b\d""#, Value::tagged("regex", Value::string(r#"a\"b\d"#))),
        ("#'a/b", Value::tagged("var", Value::Symbol("a/b".into()))),
        ("#<Ref@1f: #<Map {a -> b}>>", Value::string("#<Ref@1f: #<Map {a -> b}>>")),
        ("\\a", Value::Char('a')),
        ("\\u", Value::Char('u')),
        ("\\(", Value::Char('(')),
        ("\\\\", Value::Char('\\')),
        ("\\🪓", Value::Char('🪓')),
        ("\\newline", Value::Char('\n')),
        ("\\u0041", Value::Char('A')),
        ("()", Value::List(vec![].into())),
        ("(1 2)", Value::List(vec![Value::Int(1), Value::Int(2)].into())),
        ("[1,2]", vector([Value::Int(1), Value::Int(2)])),
        ("[\\a\\b]", vector([Value::Char('a'), Value::Char('b')])),
        ("[:a:b]", vector([Value::keyword("a:b")])),
        ("#{1}", Value::Set(vec![Value::Int(1)].into())),
        (
            "{:a 1, 2 nil}",
            Value::map(vec![(Value::keyword("a"), Value::Int(1)), (Value::Int(2), Value::Nil)]),
        ),
        ("#:n{:a 1}", Value::map(vec![(Value::keyword("n/a"), Value::Int(1))])),
        ("#:n{:_/a 1}", Value::map(vec![(Value::keyword("a"), Value::Int(1))])),
        ("#:n{:m/a 1}", Value::map(vec![(Value::keyword("m/a"), Value::Int(1))])),
        ("#inst \"2026\"", Value::tagged("inst", Value::string("2026"))),
        ("#a.B{}", Value::tagged("a.B", Value::map(vec![]))),
        ("#a #b nil", Value::tagged("a", Value::tagged("b", Value::Nil))),
        (" ; comment\n , 1 ; another", Value::Int(1)),
        ("[1 #_2 3]", vector([Value::Int(1), Value::Int(3)])),
        ("[1 #_ #_ 2 3]", vector([Value::Int(1)])),
        ("[#_[:a #_:b {}]]", vector([])),
    ] {
        assert_eq!(read_value(text), Ok(value), "{text}");
    }
}

#[test]
fn what_clojure_prints_for_equal_values_is_read_as_one_value() {
    let groups: [&[&str]; 11] = [
        &["1.5", "1.5M", "1.50M", "15E-1M", "3/2"],
        &["-1.75", "-1.750M", "-7/4"],
        &["0", "0M", "0E-8M"],
        &["1000", "1000M", "1E+3M", "1000.00M", "1000N", "0x3e8", "36rRS"],
        &["100000000000000000000000N", "1E+23M"],
        &["0.1000000000000000000001", "0.10000000000000000000010M"],
        &[
            r#"#inst "1970-01-01T00:00:00.005-00:00""#,
            r#"#inst "1970-01-01T00:00:00.005000000-00:00""#,
            r#"#inst "1970-01-01T02:00:00.005+02:00""#,
        ],
        &[r#"#inst "1970-01-01T00:00:00.005000001-00:00""#],
        &[
            r#"#object[java.time.LocalDate 0x2ba45490 "2020-01-02"]"#,
            r#"#object[java.time.LocalDate 0x37ff4054 "2020-01-02"]"#,
        ],
        &[r#"#object[java.time.LocalDate 0x2ba45490 "2020-01-03"]"#],
        &["{a/b [1]}", "#:a{b [1]}", "{a/b ^{:line 1} [1]}"],
    ];
    for (position, group) in groups.iter().enumerate() {
        let first = read_value(group[0]).unwrap();
        for text in *group {
            // The variants must be the same too, because a counter or a bank needs integers.
            assert_eq!(format!("{:?}", read_value(text).unwrap()), format!("{first:?}"), "{text}");
        }
        assert_eq!(read_value(&first.to_string()).unwrap(), first);
        assert!(groups[..position].iter().all(|other| read_value(other[0]).unwrap() != first));
    }
}

#[test]
fn a_value_that_was_not_printed_whole_is_refused_where_a_model_would_compare_it() {
    for value in [r#"#object["[B" 0x894858 "[B@894858"]"#, "[1 2 ...]", "[1 #]", "#"] {
        let edn = format!(
            "{{:process :nemesis :type :info :f [:a :kill] :value {value}}}\n\
             {{:process 0 :type :invoke :f :read :value nil}}\n\
             {{:process 0 :value RESULT :f :read :type :ok :debug {value}}}"
        );
        let log = format!(
            ":nemesis\t:info\t[:a :kill]\t{value}\n0\t:invoke\t:read\tnil\n0\t:ok\t:read\tRESULT\n"
        );
        for text in [edn, log] {
            let history = read(&text.replace("RESULT", "1")).history;
            assert_eq!(history.events().at(0).f, "[:a :kill]");
            let error = error_of(&text.replace("RESULT", value));
            assert!(error.starts_with("h:3:") && error.contains("has not printed"), "{error}");
        }
    }
}

#[test]
fn invalid_edn_is_refused_with_what_was_expected() {
    for (text, expected) in [
        ("", "expected a value or a closing bracket, found the end of the file"),
        ("1 2", "expected a single EDN value"),
        ("[1", "expected a value or a closing bracket, found the end of the file"),
        (")", "expected a value, found `)`"),
        ("[1)", "expected a value, found `)`"),
        ("{1}", "expected the value of the key 1, found `}`"),
        ("\"a", "expected the string that begins here to end with `\"`"),
        ("\"\\x\"", "expected an escape"),
        ("\"\\u12\"", "expected four hexadecimal digits after \\u"),
        ("\"\\ud800\"", "expected a \\u escape that is a character, not half of one"),
        ("\"\\ud800\\u0041\"", "expected a \\u escape that is a character, not half of one"),
        (":", "expected a keyword: a colon and a name"),
        ("\\abc", "expected a character"),
        ("\\u+123", "expected a character"),
        ("\\", "expected a character, found the end of the file"),
        ("017", "expected a decimal number without leading zeros, found `017`"),
        ("1a", "expected a number, found `1a`"),
        ("1.5.2", "expected a number, found `1.5.2`"),
        ("##inf", "expected ##NaN, ##Inf or ##-Inf"),
        ("1E+999999999M", "expected a number"),
        ("1/2/3", "expected a number"),
        ("37r1", "expected a number"),
        ("0x-1", "expected a number"),
        ("#\"regex\\", "expected the pattern that begins here to end with `\"`"),
        ("#<Object\n>", "expected the object that begins here to end with `>`"),
        ("#1", "expected a tag, a set, a discard or a symbolic number after `#`"),
        ("#a", "found the end of the file"),
        ("#:n [1]", "expected a map, found `[`"),
        ("'a", "expected a value, found `'a`"),
        ("@a", "expected a value, found `@a`"),
        ("#_", "found the end of the file"),
    ] {
        let error = read_value(text).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn unbounded_nesting_is_an_error_not_a_stack_overflow() {
    for open in [
        "[",
        "(",
        "{",
        "{1 ",
        "#{",
        "#a ",
        "#a[",
        "#_",
        "#'",
        "^",
        "^:a ",
        "#_#_ ",
        "[#_",
        "#:a{:b ",
        "#labrys/tagged [\"a\" ",
    ] {
        let error = read_value(&open.repeat(300_000)).expect_err(open);
        assert!(error.contains("nested at most 128 deep"), "{open}: {error}");
    }
}

#[test]
fn values_that_edn_does_not_have_are_written_with_our_tags() {
    for (value, text) in [
        (Value::keyword("a b"), "#labrys/keyword \"a b\""),
        (Value::keyword(""), "#labrys/keyword \"\""),
        (Value::Symbol("nil".into()), "#labrys/symbol \"nil\""),
        (Value::Symbol("12".into()), "#labrys/symbol \"12\""),
        (Value::Symbol("1/3".into()), "1/3"),
        (Value::Symbol("1.5M".into()), "#labrys/symbol \"1.5M\""),
        (Value::keyword("a@b"), "#labrys/keyword \"a@b\""),
        (Value::tagged("a b", Value::Nil), "#labrys/tagged [\"a b\" nil]"),
        (
            Value::tagged("labrys/keyword", Value::string("a")),
            "#labrys/tagged [\"labrys/keyword\" \"a\"]",
        ),
        (Value::Char('\u{2003}'), "\\u2003"),
        (Value::Float(1e21), "1e21"),
    ] {
        assert_eq!(value.to_string(), text);
        assert_eq!(read_value(text), Ok(value));
    }
}

#[test]
fn cached_micro_operations_parse_like_uncached_ones() {
    let step = |key: i64, last: Value| vector([Value::keyword("r"), Value::Int(key), last]);
    // More distinct micro-operations than the cache holds, with repeats and shared prefixes.
    let keys = || (0..10_000).map(|number| number / 2 % 3_000);
    let text: String =
        keys().map(|key| format!("[:r {key} nil][:r {key} [1]] [:r {key} \"]\"]")).collect();
    let lasts = || [Value::Nil, vector([Value::Int(1)]), Value::string("]")];
    let expected = vector(keys().flat_map(|key| lasts().map(|last| step(key, last))));
    assert_eq!(read_value(&format!("[{text}]")).unwrap(), expected);

    let below = |depth: usize| {
        read_value(&format!("[[:r 1] {}[:r 1]{}]", "[".repeat(depth), "]".repeat(depth)))
    };
    assert!(below(MAX_DEPTH - 2).is_ok());
    assert!(
        below(MAX_DEPTH - 1).is_err(),
        "a cached micro-operation also counts towards the depth limit"
    );
}
