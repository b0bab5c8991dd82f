//! Checks each row of `client-errors.md`, and the behavior against unreachable nodes.

use labrys_raft::{Defects, LogIndex};
use labrys_store::client::AttemptError;
use labrys_store::machine::Revision;
use tokio::io::AsyncReadExt;

use super::*;
use crate::clients::loopback::{endpoints, format_outcome, node, unused_address};
use crate::clients::reference_store::one_replica::Store;

const TABLE: &str = include_str!("../../../../../systems/labrys-store/client-errors.md");

/// Returns each error in the table, and whether it is definite.
fn rows() -> Vec<(String, bool)> {
    let section =
        TABLE.split("## ").find(|section| section.starts_with("labrys-store")).expect("a section");
    let rows = section.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let definite = match cells[2] {
            "`fail`" => true,
            "`info`" => false,
            other => panic!("neither fail nor info: {other}"),
        };
        (cells[1].trim_matches('`').to_owned(), definite)
    })
    .collect()
}

fn failed(error: AttemptError) -> ClientError {
    ClientError { definite: error.is_definite(), error, detail: "why".to_owned(), attempts: 1 }
}

#[test]
fn library_errors_map_to_the_documented_outcomes() {
    let rows = rows();
    for error in AttemptError::ALL {
        let name = format!(":{}", error.name());
        let (_, definite) =
            rows.iter().find(|(row, _)| *row == name).unwrap_or_else(|| panic!("no row {name}"));
        let expected = Value::vector(vec![Value::keyword(error.name()), Value::from("why")]);
        match error_outcome(&failed(*error)) {
            Outcome::Fail { error } => assert!(*definite && error == expected, "{name}: {error}"),
            Outcome::Info { error } => assert!(!definite && error == expected, "{name}: {error}"),
            other => panic!("{name}: {other}"),
        }
    }
    let client_errors = [
        ":precondition-failed",
        ":conflict",
        ":snapshot-lost",
        ":aborted",
        ":not-empty",
        ":held",
        ":not-holder",
        ":lease-unknown",
        ":too-many-leases",
        ":watch-ended",
        ":unsupported-operation",
        ":unsupported-value",
    ];
    assert_eq!(
        rows.len(),
        AttemptError::ALL.len() + client_errors.len(),
        "the table has an extra row"
    );
    assert!(client_errors.iter().all(|name| rows.contains(&((*name).to_owned(), true))));
}

#[test]
fn a_definite_last_error_after_an_indefinite_one_is_info() {
    let refused_at_last =
        ClientError { definite: false, attempts: 2, ..failed(AttemptError::NotLeader) };
    assert!(matches!(error_outcome(&refused_at_last), Outcome::Info { .. }));
}

#[test]
fn integers_round_trip_and_other_values_decode_as_text() {
    for number in [0, 4, -1, i64::MAX, i64::MIN] {
        assert_eq!(decode(&encode(&Value::Int(number)).expect("an integer")), Value::Int(number));
    }
    assert_eq!(decode(&Bytes::from_static(b"\xff4")), Value::from("\u{fffd}4"));
    let list =
        [1, -2].map(|number| encode_element(&Value::Int(number)).expect("an integer")).concat();
    assert_eq!(decode(&Bytes::from(list)), Value::vector(vec![Value::Int(1), Value::Int(-2)]));
    assert_eq!(
        decode(&Bytes::from_static(b"1 \0\0")),
        Value::vector(vec![Value::Int(1), Value::from("\0\0")])
    );
    let nothing = Reading {
        applied: LogIndex(0),
        revision: Revision(0),
        compacted: Revision(0),
        found: Found::Value(None),
    };
    let read = Op::new("read", Value::Nil);
    assert_eq!(outcome_of(&read, &Success::Read(nothing)), Outcome::Ok(Value::Nil));
}

#[test]
fn additions_are_steps_of_the_store() {
    let mut store = Store::new(Defects::NONE);
    let mut run = |f: &str, value: Value, key| {
        let op = Op::new(f, value).on_key(Value::Int(key));
        match store.run(op, TransactionMode::OneShot) {
            Outcome::Ok(value) => value.to_string(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(run("read", Value::Int(0), 1), "0", "the key does not exist yet");
    for number in [1, 2] {
        assert_eq!(run("add", Value::Int(number), 0), number.to_string());
        assert_eq!(run("increment", Value::Int(number), 1), number.to_string());
    }
    assert_eq!(run("read", Value::Nil, 0), "[1 2]");
    assert_eq!(run("read", Value::Int(0), 1), "3");
    run("enqueue", Value::Int(3), 0);
    let dequeued = [(); 5].map(|()| run("dequeue", Value::Nil, 0));
    assert_eq!(dequeued, ["1", "2", "3", "nil", "nil"]);
    let generated = [(); 3].map(|()| run("generate", Value::Nil, 2));
    assert_eq!(generated, ["1", "2", "3"]);
}

fn sessions_of(address: &str, seed: u64) -> Sessions {
    Sessions::new(&Endpoints { seed: Seed(seed), ..endpoints(address) }, ClientOptions::default())
}

#[test]
fn session_ids_are_deterministic_and_unique() {
    let sessions = |seed: u64, processes: &[u64]| -> Vec<u128> {
        let factory = sessions_of("127.0.0.1:1", seed);
        processes.iter().map(|process| factory.next_session(*process)).collect()
    };
    let order = [0, 1, 2, 1, 10, 0, 1, 1 << 40];
    assert_eq!(sessions(7, &order), sessions(7, &order));
    // The ID does not depend on which other processes were opened in between.
    assert_eq!(sessions(7, &[1, 1])[1], sessions(7, &order)[3]);
    let of_many: Vec<u64> = (0..3).flat_map(|_| 0..1000).collect();
    let all: std::collections::BTreeSet<u128> =
        [7, 8].into_iter().flat_map(|seed| sessions(seed, &of_many)).collect();
    assert_eq!(all.len(), 2 * of_many.len());
}

/// The fake server never replies, and reads until it has seen the expected session ID, encoded as a
/// little-endian varint.
#[tokio::test]
async fn the_seeded_session_id_is_sent() {
    let listener =
        tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("the loopback has free ports");
    let address = listener.local_addr().expect("it is bound").to_string();
    let session = sessions_of(&address, 7).next_session(3);
    let expected = [0, 7, 14, 21, 28, 35, 42, 49].map(|place| (session >> place) as u8 | 0x80);
    let seen = tokio::spawn(async move {
        let (mut connection, _) = listener.accept().await.expect("the client connects");
        let mut bytes = Vec::new();
        while !bytes.windows(expected.len()).any(|window| window == expected) {
            let count = connection.read_buf(&mut bytes).await.expect("a successful read");
            assert!(
                count > 0,
                "the client has hung up after {} bytes without the session",
                bytes.len()
            );
        }
    });
    let mut client =
        sessions_of(&address, 7).open(3, 0).await.expect("opening connects to nothing");
    let write = Op::new("write", Value::Int(1));
    tokio::select! {
        outcome = client.invoke(&write, Duration::from_secs(30)) => panic!("{outcome:?}"),
        seen = seen => seen.expect("the session was sent"),
    }
}

async fn outcome_at(address: &str, op: &Op) -> String {
    let mut client = sessions_of(address, 1).open(0, 0).await.expect("opening connects to nothing");
    format_outcome(&mut *client, op, Duration::from_millis(200)).await
}

#[tokio::test]
async fn unsent_operations_fail() {
    let unused_address = unused_address().await;
    for (op, expected) in [
        (Op::new("append", Value::Int(1)), "unsupported-operation"),
        (Op::new("cas", Value::Int(1)), "unsupported-operation"),
        (Op::new("write", Value::from("one")), "unsupported-value"),
        (Op::new("cas", Value::vector(vec![Value::Int(1), Value::Nil])), "unsupported-value"),
        (Op::new("write", Value::Int(1)), "cannot-connect"),
        (Op::new("read", Value::Nil), "cannot-connect"),
    ] {
        let end = outcome_at(&unused_address, &op).await;
        assert!(end.starts_with(&format!("fail [:{expected}")), "{op:?}: {end}");
    }
}

#[tokio::test]
async fn an_invalid_address_is_an_open_error() {
    let error = sessions_of("nowhere", 1).open(7, 0).await.err().expect("the address has no port");
    assert!(error.to_string().contains("nowhere"), "{error}");
}

#[tokio::test]
async fn a_write_to_a_node_that_does_not_reply_is_info_and_a_read_is_fail() {
    let silent = node(Vec::new()).await;
    for (op, expected) in
        [(Op::new("write", Value::Int(1)), "info "), (Op::new("read", Value::Nil), "fail ")]
    {
        let end = outcome_at(&silent, &op).await;
        assert!(end.starts_with(expected), "{end}");
    }
}
