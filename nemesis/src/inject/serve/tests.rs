//! Tests of the request loop, with in-memory connections and fake hosts.

use std::io::{self, Cursor};
use std::path::Path;

use labrys_faults::types::Outcome;
use labrys_host::ProcessState;

use super::*;
use crate::fake::{FakeHost, as_hosts, daemon_spec, fake_host};
use crate::inject::client::{ClientError, NemesisClient};
use crate::inject::engine::tests::{SHORT_TIMEOUTS, cut, pause};
use crate::inject::journal::read_journal;

fn config(directory: &Path) -> ServeConfig {
    ServeConfig {
        run_tag: "test".parse().unwrap(),
        journal: directory.join("journal.jsonl"),
        testbed: serde_json::Value::Null,
        daemons: BTreeMap::from([
            ("n1".to_owned(), daemon_spec()),
            ("n2".to_owned(), daemon_spec()),
        ]),
        programs: Programs::default(),
        timeouts: SHORT_TIMEOUTS,
    }
}

fn lines_of(requests: &[Request]) -> String {
    requests.iter().map(|request| lines::render(request).unwrap()).collect()
}

fn assert_clean(hosts: &[Arc<FakeHost>]) {
    for host in hosts {
        assert_eq!(host.daemon_state(), ProcessState::Running, "{}", host.name());
        assert!(host.filter_lines().is_empty(), "{}", host.name());
    }
}

/// Runs the loop on `input`, and returns its result and its responses.
fn run_over(hosts: &[Arc<FakeHost>], input: impl Read) -> (Result<(), ServeError>, Vec<Outcome>) {
    let directory = tempfile::tempdir().unwrap();
    let mut output = Vec::new();
    let result = serve(config(directory.path()), as_hosts(hosts), input, &mut output);
    let outstanding = read_journal(&directory.path().join("journal.jsonl")).unwrap().outstanding;
    assert_eq!(outstanding.is_empty(), !matches!(result, Err(ServeError::LeftBehind { .. })));
    (result, lines::parse_whole(Path::new("output"), &output).unwrap())
}

fn two_faults() -> String {
    lines_of(&[
        Request::Apply { fault_id: 0, resolved: pause(&[1]) },
        Request::Apply { fault_id: 1, resolved: cut(&[(1, 2)]) },
    ])
}

/// A reader that asserts that the faults are active when it is reached.
struct AssertFaulty<'a>(&'a [Arc<FakeHost>]);

impl Read for AssertFaulty<'_> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        assert_eq!(self.0[0].daemon_state(), ProcessState::Stopped);
        assert!(!self.0[1].filter_lines().is_empty());
        Ok(0)
    }
}

#[test]
fn the_end_of_the_input_undoes_everything() {
    let hosts = [fake_host(1), fake_host(2)];
    let (result, responses) =
        run_over(&hosts, Cursor::new(two_faults()).chain(AssertFaulty(&hosts)));
    result.unwrap();
    assert_eq!(responses.len(), 2);
    assert!(responses.iter().all(|response| matches!(response, Ok(faults) if faults.len() == 1)));
    assert_clean(&hosts);
}

#[test]
fn a_malformed_truncated_or_endless_line_undoes_everything() {
    let whole = lines_of(&[Request::UndoAll]);
    let endless = "x".repeat(usize::try_from(MAXIMUM_LINE_BYTES).unwrap() + 1);
    let cut_off = &whole[..whole.len() - 1];
    for malformed in
        ["nonsense\n", "{\"undo\":1}\n", "\n", "\u{0}\n", cut_off, &whole[..5], &endless]
    {
        let hosts = [fake_host(1), fake_host(2)];
        let (result, responses) = run_over(&hosts, Cursor::new(two_faults() + malformed));
        assert!(matches!(result, Err(ServeError::Malformed { line: 3, .. })), "{result:?}");
        assert_eq!(responses.len(), 2);
        assert_clean(&hosts);
    }
}

/// A reader and writer that always fails.
struct Broken;

impl Read for Broken {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::ConnectionReset.into())
    }
}

impl Write for Broken {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that panics, to simulate a bug in the nemesis.
struct Panicking;

impl Read for Panicking {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        panic!("on purpose")
    }
}

#[test]
fn a_broken_connection_undoes_everything() {
    let hosts = [fake_host(1), fake_host(2)];
    let (result, _) = run_over(&hosts, Cursor::new(two_faults()).chain(Broken));
    assert!(matches!(result, Err(ServeError::Connection(_))), "{result:?}");
    assert_clean(&hosts);

    let directory = tempfile::tempdir().unwrap();
    let result =
        serve(config(directory.path()), as_hosts(&hosts), Cursor::new(two_faults()), Broken);
    assert!(matches!(result, Err(ServeError::Connection(_))), "{result:?}");
    assert!(hosts[0].done().iter().any(|done| done == "signal Stop 100"), "the fault was applied");
    assert_clean(&hosts);
}

#[test]
fn a_panic_undoes_everything() {
    let hosts = [fake_host(1), fake_host(2)];
    let (result, _) = run_over(&hosts, Cursor::new(two_faults()).chain(Panicking));
    assert!(matches!(result, Err(ServeError::Panicked)), "{result:?}");
    assert_clean(&hosts);
}

#[test]
fn a_fault_that_cannot_be_undone_at_the_end_is_reported_and_stays_in_the_journal() {
    let hosts = [fake_host(1), fake_host(2)];
    let directory = tempfile::tempdir().unwrap();
    hosts[0].state().ignored_signals.push(labrys_host::Signal::Continue);
    let result = serve(
        config(directory.path()),
        as_hosts(&hosts),
        Cursor::new(two_faults() + "?\n"),
        Vec::new(),
    );
    let Err(ServeError::LeftBehind { failure, cause }) = result else { panic!("{result:?}") };
    assert_eq!(failure.left_behind, [0]);
    assert!(matches!(cause.as_deref(), Some(ServeError::Malformed { .. })));
    assert!(hosts[1].filter_lines().is_empty());
    hosts[0].repair();
    serve(config(directory.path()), as_hosts(&hosts), io::empty(), Vec::new()).unwrap();
    assert_clean(&hosts);
}

#[test]
fn the_client_reports_an_exited_nemesis_and_malformed_responses() {
    let mut exited = NemesisClient::new(io::empty(), Vec::new());
    assert!(matches!(exited.call(&Request::UndoAll), Err(ClientError::NemesisExited)));
    let mut garbled = NemesisClient::new(Cursor::new("running 1 test\n"), Vec::new());
    assert!(matches!(garbled.call(&Request::UndoAll), Err(ClientError::MalformedResponse(_))));
    let mut without_report = NemesisClient::new(Cursor::new("{\"Ok\":[]}\n"), Vec::new());
    assert!(matches!(without_report.undo(0), Err(ClientError::MalformedResponse(_))));
}
