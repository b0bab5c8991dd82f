//! Tests a replicated register with turmoil and Labrys. Run it with `cargo test -- --nocapture`.
//!
//! A primary applies writes and forwards them to a backup, without waiting for it. The network
//! delays messages and loses some, so requests time out. Reading from the primary is linearizable.
//! Reading from the backup is not.

#![cfg(test)]

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use labrys_linearizability::{Model, Operation, Validity, Verdict, check};
use turmoil::net::UdpSocket;

const PORT: u16 = 7000;
/// A request is one byte: the value to write, or this.
const READ: u8 = 0;

#[derive(Debug, PartialEq, Eq, Hash)]
enum Op {
    Write(u8),
    Read(u8),
}

struct Register;

impl Model for Register {
    type State = u8;
    type Op = Op;

    fn init(&self) -> u8 {
        0
    }

    fn step(&self, &state: &u8, op: &Op) -> Option<u8> {
        match *op {
            Op::Write(value) => Some(value),
            Op::Read(value) => (value == state).then_some(state),
        }
    }
}

async fn server(backup: Option<&str>) -> turmoil::Result {
    let socket = UdpSocket::bind(("0.0.0.0", PORT)).await?;
    let forwarding = UdpSocket::bind(("0.0.0.0", 0)).await?;
    let mut value = 0;
    let mut request = [0];
    loop {
        let (_, client) = socket.recv_from(&mut request).await?;
        if request[0] != READ {
            value = request[0];
            if let Some(backup) = backup {
                forwarding.send_to(&request, (backup, PORT)).await?;
            }
        }
        socket.send_to(&[value], client).await?;
    }
}

/// Sends a request, and returns the register's value, or `None` after a timeout.
async fn call(server: &str, request: u8) -> turmoil::Result<Option<u8>> {
    // Each request has its own socket, so that a late response cannot answer the next one.
    let socket = UdpSocket::bind(("0.0.0.0", 0)).await?;
    socket.send_to(&[request], (server, PORT)).await?;
    let mut response = [0];
    let received =
        tokio::time::timeout(Duration::from_millis(100), socket.recv_from(&mut response)).await;
    Ok(received.ok().transpose()?.map(|_| response[0]))
}

/// Returns the simulated time, which all hosts share.
fn now() -> u64 {
    turmoil::sim_elapsed().expect("called inside the simulation").as_nanos() as u64
}

/// Runs three clients, and returns their history.
fn simulate(seed: u64, read_from: &'static str) -> Vec<Operation<Op>> {
    let mut builder = turmoil::Builder::new();
    builder.rng_seed(seed).fail_rate(0.02).simulation_duration(Duration::from_secs(60));
    let mut sim = builder.build();
    sim.host("primary", || server(Some("backup")));
    sim.host("backup", || server(None));
    let history = Rc::new(RefCell::new(Vec::new()));
    for client in 0..3 {
        let history = Rc::clone(&history);
        sim.client(format!("client-{client}"), async move {
            for value in (1..=50).map(|round| 50 * client as u8 + round) {
                let start = now();
                let write = match call("primary", value).await? {
                    Some(_) => Operation::completed(client, Op::Write(value), start, now()),
                    // It may have taken effect, or may still.
                    None => Operation::unknown(client, Op::Write(value), start),
                };
                history.borrow_mut().push(write);
                let start = now();
                // A read without a response says nothing, and is left out.
                if let Some(seen) = call(read_from, READ).await? {
                    history.borrow_mut().push(Operation::completed(
                        client,
                        Op::Read(seen),
                        start,
                        now(),
                    ));
                }
            }
            Ok(())
        });
    }
    sim.run().expect("the clients finish");
    history.take()
}

#[test]
fn reading_from_the_primary_is_linearizable() {
    for seed in 0..3 {
        let history = simulate(seed, "primary");
        assert!(
            history.iter().any(|operation| operation.end.is_none()),
            "seed {seed}: no write timed out"
        );
        let verdict = check(&Register, &history);
        assert_eq!(verdict.validity(), Validity::Valid, "seed {seed}: {verdict}");
    }
}

#[test]
fn reading_from_the_backup_is_not() {
    let verdict: Verdict = check(&Register, &simulate(0, "backup"));
    println!("{verdict}");
    assert_eq!(verdict.validity(), Validity::Invalid);
    // Two writes, a read of the later one, and then a read of the earlier one.
    assert!(verdict.counterexample().len() <= 4, "{verdict}");
}
