//! White-box tests for races and states that cannot be provoked from outside the agent.

use std::io::ErrorKind;

use labrys_config::inventory::RunningProcess;
use labrys_faults::types::{Effect, Fault, ResourceFault, RestartData};
use labrys_host::{DaemonSpec, ProcessState, Signal};
use tempfile::TempDir;

use super::*;
use crate::agent::protocol::Bytes;
use crate::agent::test_support::{LONG_TIMEOUT_MS, eventually, setup, sleeper};
use crate::lifecycle::LIFECYCLE;

struct Fixture {
    directory: TempDir,
    agent: Arc<Agent>,
    setup: AgentSetup,
}

fn fixture(silence_ms: u64) -> Fixture {
    let directory = tempfile::tempdir().expect("a directory");
    let setup = setup(&directory.path().join("n1"), silence_ms);
    Fixture { directory, agent: Arc::new(Agent::new(Programs::default())), setup }
}

impl Fixture {
    fn session(&self) -> Arc<Session> {
        self.agent.session(self.setup.clone()).expect("handshake accepted")
    }

    fn sleeper(&self) -> DaemonSpec {
        sleeper(&self.setup.directory)
    }

    fn connect(&self, number: u64) -> (UnixStream, std::thread::JoinHandle<()>) {
        let (ours, theirs) = UnixStream::pair().expect("a pair");
        // A read timeout keeps a failing test from hanging.
        ours.set_read_timeout(Some(Duration::from_secs(20))).expect("set");
        let agent = Arc::clone(&self.agent);
        (ours, std::thread::spawn(move || agent.handle_connection(number, &theirs)))
    }

    fn hello(&self, number: u64) -> (BufReader<UnixStream>, std::thread::JoinHandle<()>) {
        let (stream, handler) = self.connect(number);
        send(&stream, &ToAgent::Hello(self.setup.clone()));
        let mut stream = BufReader::new(stream);
        let welcome = receive(&mut stream);
        assert!(matches!(welcome, FromAgent::Welcome { .. }), "{welcome:?}");
        (stream, handler)
    }
}

fn send(mut stream: &UnixStream, what: &ToAgent) {
    stream.write_all(line(what).expect("a line").as_bytes()).expect("the write succeeds");
}

fn receive(stream: &mut BufReader<UnixStream>) -> FromAgent {
    let text = read_line(stream, MAX_LINE_BYTES).expect("read").expect("connection open");
    serde_json::from_str(&text).expect("valid message")
}

fn process_in(answer: Response) -> ProcessIdentity {
    let Response::Host(Ok(process)) = answer else { panic!("{answer:?}") };
    serde_json::from_value(process).expect("a process")
}

#[labrys_prerequisites::capped(256)]
#[test]
fn a_response_above_the_limit_fails_only_its_request() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let (mut stream, _) = fixture.hello(1);
    // In JSON, each of these bytes takes six.
    let args = ["-c", "3000000", "/dev/zero"].map(str::to_owned).into();
    let work = Work::Host(HostWork::Run { program: "head".to_owned(), args, within_ms: None });
    send(stream.get_ref(), &ToAgent::Request { id: 1, work });
    let answer = refusal("(a request)", "its output is above the limit of 16 MiB");
    assert_eq!(receive(&mut stream), FromAgent::Response { id: 1, answer });
    send(stream.get_ref(), &ToAgent::Heartbeat { received: 1 });
    assert_eq!(receive(&mut stream), FromAgent::Heartbeat);
}

#[test]
fn requests_scheduled_after_shutdown_are_rejected() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let session = fixture.session();
    let daemon = session.host.start_daemon(&fixture.sleeper()).expect("started");
    let report = fixture.agent.end("the test is over", false);
    assert_eq!((report.left.len(), report.ended.len()), (0, 1), "{report:?}");
    // Two requests that obtained the session before shutdown, and resume only now.
    let late =
        fixture.agent.on_machine(&session, HostWork::StartDaemon(Box::new(fixture.sleeper())));
    assert!(matches!(late, Response::Host(Err(_))), "{late:?}");
    assert_eq!(
        session.host.daemon().expect("the query succeeds"),
        Some(daemon),
        "no other daemon was started"
    );
    let resolved = Fault::Pause { target: vec!["n1".to_owned()] };
    let late = faults(&session, Request::Apply { fault_id: 1, resolved }).expect_err("too late");
    assert!(late.left_behind.is_empty(), "{late:?}");
    assert!(
        fixture.agent.session(fixture.setup.clone()).is_err(),
        "a new handshake is rejected too"
    );
    let found = fixture.agent.on_machine(&session, HostWork::FindDaemon);
    assert!(matches!(found, Response::Host(Ok(_))), "reads are still allowed: {found:?}");
}

#[test]
fn a_daemon_started_during_shutdown_is_stopped() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let session = fixture.session();
    // Hold the lock as a concurrent start would, so that our start blocks.
    let held = std::fs::File::create(fixture.setup.directory.join("daemon.lock")).expect("a file");
    held.lock().expect("locked");
    std::thread::scope(|threads| {
        let start = HostWork::StartDaemon(Box::new(fixture.sleeper()));
        let agent = &fixture.agent;
        let session = &session;
        let starting = threads.spawn(move || agent.on_machine(session, start));
        // The blocked starter has the lock file open.
        let is_open_twice = || {
            let files = std::fs::read_dir("/proc/self/fd").expect("listed").flatten();
            let paths = files.filter_map(|file| std::fs::read_link(file.path()).ok());
            paths
                .filter(|path| {
                    path.starts_with(fixture.directory.path()) && path.ends_with("daemon.lock")
                })
                .count()
                == 2
        };
        eventually("both starters have the lock file open", is_open_twice);
        let report = threads.spawn(|| fixture.agent.end("the test is over", false));
        let ended = fixture.setup.directory.join(EXIT_REASON);
        eventually("shutdown has begun", || ended.exists());
        // An agent that did not wait for the start would have finished by now.
        let since = Instant::now();
        eventually("shutdown has had time to finish", || {
            report.is_finished() || since.elapsed() > Duration::from_millis(300)
        });
        held.unlock().expect("unlocked");
        let started = starting.join().expect("no panic");
        let daemon = process_in(started);
        let report = report.join().expect("no panic");
        assert_eq!((report.left.len(), report.ended.len()), (0, 1), "{report:?}");
        assert_eq!(session.host.process_state(daemon).expect("state"), ProcessState::Gone);
    });
}

#[test]
fn a_newer_connection_closes_the_older_one() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let (mut first, first_handler) = fixture.hello(1);
    let (mut second, _) = fixture.hello(2);
    let mut text = String::new();
    assert_eq!(first.read_line(&mut text).expect("end of input"), 0, "{text}");
    first_handler.join().expect("no panic");
    send(second.get_ref(), &ToAgent::Heartbeat { received: 0 });
    assert_eq!(receive(&mut second), FromAgent::Heartbeat);
    // An older connection whose handshake arrives late is dropped.
    let (late, handler) = fixture.connect(1);
    send(&late, &ToAgent::Hello(fixture.setup.clone()));
    handler.join().expect("no panic");
    send(second.get_ref(), &ToAgent::Heartbeat { received: 0 });
    assert_eq!(receive(&mut second), FromAgent::Heartbeat);
    fixture.agent.end("the test is over", false);
}

#[test]
fn an_acknowledged_request_is_not_executed_again() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let (mut stream, _) = fixture.hello(1);
    let lines = fixture.setup.directory.join("lines");
    let content = Bytes(b"x\n".to_vec());
    std::fs::write(&lines, "").expect("written");
    let work = Work::Host(HostWork::WriteFile { path: lines.clone(), append: true, content });
    let request = ToAgent::Request { id: 1, work };
    for _ in 0..2 {
        send(stream.get_ref(), &request);
        let answer = Response::Host(Ok(serde_json::Value::Null));
        assert_eq!(receive(&mut stream), FromAgent::Response { id: 1, answer });
    }
    send(stream.get_ref(), &ToAgent::Heartbeat { received: 1 });
    assert_eq!(receive(&mut stream), FromAgent::Heartbeat);
    send(stream.get_ref(), &request);
    let refused = receive(&mut stream);
    let FromAgent::Response { id: 1, answer: Response::Host(Err(failure)) } = &refused else {
        panic!("{refused:?}")
    };
    assert!(
        failure.clone().into_host_error("n1").to_string().contains("was already executed"),
        "{failure:?}"
    );
    assert_eq!(std::fs::read(&lines).expect("read"), b"x\n");
    fixture.agent.end("the test is over", false);
}

/// Runs an agent on its own thread, and completes the handshake.
fn served(fixture: &Fixture) -> (BufReader<UnixStream>, std::thread::JoinHandle<Result<()>>) {
    std::fs::create_dir_all(&fixture.setup.directory).expect("a directory");
    let socket = fixture.setup.directory.join("agent.sock");
    let listener = UnixListener::bind(&socket).expect("a socket");
    let serving = std::thread::spawn(move || serve(&listener, Programs::default()));
    let stream = UnixStream::connect(&socket).expect("the agent is listening");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("set");
    send(&stream, &ToAgent::Hello(fixture.setup.clone()));
    let mut stream = BufReader::new(stream);
    receive(&mut stream);
    (stream, serving)
}

#[test]
fn a_blocked_writer_stops_neither_heartbeats_nor_the_timeout() {
    let fixture = fixture(1_500);
    let (mut stream, serving) = served(&fixture);
    send(
        stream.get_ref(),
        &ToAgent::Request {
            id: 1,
            work: Work::Host(HostWork::StartDaemon(Box::new(fixture.sleeper()))),
        },
    );
    let started = receive(&mut stream);
    let FromAgent::Response { answer, .. } = started else { panic!("{started:?}") };
    let daemon = process_in(answer);
    // Overflow the socket buffer, so that the agent blocks in the middle of a line.
    let large = fixture.setup.directory.join("large");
    std::fs::write(&large, vec![b'x'; 1 << 20]).expect("written");
    for id in 2..=4 {
        let work = HostWork::ReadFile { path: large.clone(), offset: 0 };
        send(stream.get_ref(), &ToAgent::Request { id, work: Work::Host(work) });
    }
    let since = Instant::now();
    while since.elapsed() < Duration::from_millis(2_500) {
        send(stream.get_ref(), &ToAgent::Heartbeat { received: 0 });
        std::thread::sleep(Duration::from_millis(20));
    }
    let mut answered = 0;
    while answered < 3 {
        answered += usize::from(matches!(receive(&mut stream), FromAgent::Response { .. }));
    }
    // Block the writer again, this time without heartbeats: the agent must time out and clean up.
    for id in 5..=7 {
        let work = HostWork::ReadFile { path: large.clone(), offset: 0 };
        send(stream.get_ref(), &ToAgent::Request { id, work: Work::Host(work) });
    }
    serving.join().expect("no panic").expect("the agent exits cleanly");
    let state = process::state_and_start(daemon.pid);
    assert!(
        state.is_none_or(|(state, start)| start != daemon.start_ticks || state == 'Z'),
        "{state:?}"
    );
    let why = std::fs::read_to_string(fixture.setup.directory.join(EXIT_REASON))
        .expect("the exit reason is recorded");
    assert!(why.contains("it had received nothing for 1.5 s"), "{why}");
}

#[test]
fn a_slow_line_does_not_time_out() {
    let fixture = fixture(1_500);
    let (mut stream, serving) = served(&fixture);
    let request =
        line(&ToAgent::Request { id: 1, work: Work::Host(HostWork::FindDaemon) }).expect("a line");
    for part in request.as_bytes().chunks(request.len() / 25) {
        std::thread::sleep(Duration::from_millis(100));
        stream.get_ref().write_all(part).expect("the write succeeds");
    }
    let answer = Response::Host(Ok(serde_json::Value::Null));
    assert_eq!(receive(&mut stream), FromAgent::Response { id: 1, answer });
    send(stream.get_ref(), &ToAgent::Request { id: 2, work: Work::ShutDown { remove: false } });
    let finished = receive(&mut stream);
    assert!(
        matches!(finished, FromAgent::Response { id: 2, answer: Response::CleanedUp(_) }),
        "{finished:?}"
    );
    serving.join().expect("no panic").expect("the agent exits cleanly");
}

#[test]
fn an_overlong_line_closes_the_connection() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let (mut stream, handler) = fixture.hello(1);
    let chunk = [b'x'; 1 << 16];
    let mut written = 0_u64;
    let error = loop {
        match stream.get_ref().write(&chunk) {
            Ok(length) => written += length as u64,
            Err(error) => break error,
        }
        assert!(written < 3 * MAX_LINE_BYTES, "the line limit is not enforced");
    };
    assert!(matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset), "{error}");
    handler.join().expect("no panic");
    assert!(stream.fill_buf().map_or(true, <[u8]>::is_empty));
    fixture.agent.end("the test is over", false);
}

/// The saved state has another boot ID, so the real clock is not touched.
#[test]
fn shutdown_and_heal_restore_the_machine_clock() {
    let saved_state =
        r#"{"boot_id":"another","offset_ns":0,"tick_us":10000,"stopped":[],"ahead_ms":5}"#;
    for by_heal in [false, true] {
        let fixture = fixture(LONG_TIMEOUT_MS);
        drop(fixture.session());
        let file = fixture.setup.directory.join("machine-clock.json");
        std::fs::write(&file, saved_state).expect("written");
        let report = if by_heal {
            // The agent dies first.
            drop(fixture.agent);
            crate::agent::heal(&fixture.setup.directory, false).expect("healed")
        } else {
            fixture.agent.end("the test is over", false)
        };
        assert_eq!(report.undone, ["the machine's clock, which was off by 0.0 ms"]);
        assert!(report.left.is_empty() && !file.exists(), "{report:?}");
        std::fs::write(&file, "nonsense").expect("written");
        let healed = crate::agent::heal(&fixture.setup.directory, false).expect("healed");
        assert!(healed.left[0].starts_with("cannot restore the machine's clock: "), "{healed:?}");
    }
}

#[test]
fn an_agent_reports_the_faults_of_its_predecessor_that_it_has_undone() {
    let mut fixture = fixture(LONG_TIMEOUT_MS);
    let session = fixture.session();
    let daemon = session.host.start_daemon(&fixture.sleeper()).expect("started");
    let resolved = Fault::Pause { target: vec!["n1".to_owned()] };
    faults(&session, Request::Apply { fault_id: 7, resolved }).expect("applied");
    // Simulate a crash: no cleanup runs.
    drop(session);
    fixture.agent = Arc::new(Agent::new(Programs::default()));
    let (stream, _) = fixture.connect(1);
    send(&stream, &ToAgent::Hello(fixture.setup.clone()));
    let welcome = receive(&mut BufReader::new(stream));
    let FromAgent::Welcome { undone, .. } = welcome else { panic!("{welcome:?}") };
    let [report] = &undone[..] else { panic!("{undone:?}") };
    let stopped = Effect::ProcessStopped { process: daemon };
    assert!(report.evidence.details.iter().any(|seen| seen.effect == stopped), "{report:?}");
    assert_eq!((report.fault_id, report.evidence.took_effect), (7, true));
    fixture.agent.end("the test is over", false);
}

/// If shutdown restarted the daemon to undo a fault, it would have to stop it again, and the
/// restart would fail on a full disk.
#[test]
fn shutdown_undoes_faults_without_starting_a_daemon() {
    let nodes = || vec!["n1".to_owned()];
    let old = Fault::Restart { target: nodes(), data: RestartData::Stale };
    let empty = Fault::Restart { target: nodes(), data: RestartData::Empty };
    let memory = Fault::Resource { target: nodes(), fault: ResourceFault::MemoryMarginKib(1024) };
    for resolved in [old, empty, memory] {
        let fixture = fixture(LONG_TIMEOUT_MS);
        let session = fixture.session();
        let data = fixture.setup.directory.join("data");
        std::fs::create_dir_all(&data).expect("a directory");
        std::fs::write(data.join("log"), "1").expect("written");
        let spec = DaemonSpec { data_directory: Some(data.clone()), ..fixture.sleeper() };
        session.host.start_daemon(&spec).expect("started");
        let daemons = [("n1".to_owned(), spec)].into();
        faults(&session, Request::SetDaemons { daemons }).expect("the specifications are accepted");
        let is_empty = matches!(resolved, Fault::Restart { data: RestartData::Empty, .. });
        faults(&session, Request::Apply { fault_id: 1, resolved: resolved.clone() })
            .expect("applied");
        if !is_empty {
            std::fs::write(data.join("log"), "2").expect("written");
        }
        let report = fixture.agent.end("the test is over", false);
        assert!(report.left.is_empty(), "{resolved}: {report:?}");
        assert_eq!(report.undone, [resolved.to_string()]);
        let lifecycle = std::fs::read_to_string(fixture.setup.directory.join(LIFECYCLE))
            .expect("the lifecycle log exists");
        assert_eq!(lifecycle.matches("\"start\"").count(), 1, "{resolved}: {lifecycle}");
        let log = std::fs::read_to_string(data.join("log")).ok();
        assert_eq!(
            log.as_deref(),
            (!is_empty).then_some("2"),
            "{resolved}: old data is not restored"
        );
        let names = std::fs::read_dir(&fixture.setup.directory).expect("a directory").flatten();
        let mut names = names.map(|entry| entry.file_name().to_string_lossy().into_owned());
        assert!(names.all(|name| !name.contains(".labrys-")), "{resolved}: a copy is left");
    }
}

#[test]
fn an_external_process_is_left_running_after_a_kill() {
    for has_service_manager in [false, true] {
        let mut fixture = fixture(LONG_TIMEOUT_MS);
        let file = fixture.directory.path().join("pid").display().to_string();
        let start = format!("sleep 600 < /dev/null > /dev/null 2>&1 & echo $! > {file}");
        // With `has_service_manager`, the command that looks up the PID also plays the role of a
        // service manager: if the process is dead, it restarts it, without the agent's marker.
        let supervise = format!(
            "exec 9> {file}.lock; flock 9; grep -q '^State:.[RSDT]' /proc/$(cat {file})/status || \
             env -u {} sh -c '{start}' 9>&-; ",
            crate::agent::AGENT_MARKER
        );
        let pid = format!("{}cat {file}", if has_service_manager { &*supervise } else { "" });
        fixture.setup.process = Some(RunningProcess { pid, restart: Some(start), output: None });
        let session = fixture.session();
        let first = session.host.start_daemon(&fixture.sleeper()).expect("started");
        let spec =
            labrys_host::DaemonSpec { network: Some(Default::default()), ..fixture.sleeper() };
        let daemons = [("n1".to_owned(), spec)].into();
        faults(&session, Request::SetDaemons { daemons }).expect("the specifications are accepted");
        let resolved = Fault::Kill { target: vec!["n1".to_owned()] };
        let applied = faults(&session, Request::Apply { fault_id: 1, resolved }).expect("applied");
        let [report] = &applied[..] else { panic!("{applied:?}") };
        let is_already_running = |effect: &Effect| matches!(effect, Effect::AlreadyRunning { .. });
        let is_started =
            report.evidence.details.iter().any(|seen| is_already_running(&seen.effect));
        assert_eq!(
            (report.evidence.took_effect, is_started),
            (true, has_service_manager),
            "{report:?}"
        );
        assert_eq!(
            session.host.process_state(first).expect("the query succeeds"),
            ProcessState::Gone
        );
        let report = fixture.agent.end("the test is over", false);
        assert!(report.left.is_empty() && report.ended.is_empty(), "{report:?}");
        let second =
            session.host.daemon().expect("the query succeeds").expect("the process is running");
        assert_ne!(second, first);
        assert_eq!(
            session.host.process_state(second).expect("the query succeeds"),
            ProcessState::Running
        );
        session.host.signal(second, Signal::Kill).expect("killed");
    }
}
