//! The nemesis survives signals, and exits only when its input ends, as it does when its parent
//! dies.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Command;

use labrys_faults::types::{Fault, Request};
use labrys_host::ProcessState;
use labrys_nemesis::{NemesisClient, ignore_terminal_signals, serve};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::bench::{Bench, as_hosts, config};
use crate::local_host::{LocalHost, idle_daemon};
use crate::namespaces::role;

#[test]
fn the_nemesis_survives_signals_and_undoes_everything_at_eof() {
    let bench = Bench::running(idle_daemon);
    let (ours, theirs) = UnixStream::pair().unwrap();
    let words = role("nemesis");
    let mut command = Command::new(&words[0]);
    command
        .args(&words[1..])
        .arg(serde_json::to_string(&bench.host).unwrap())
        .stdin(OwnedFd::from(theirs));
    let mut nemesis = command.spawn().unwrap();
    // The command holds the other end of the socket pair.
    drop(command);
    let mut client = NemesisClient::new(BufReader::new(ours.try_clone().unwrap()), ours);
    client.apply(0, Fault::Pause { target: vec!["n1".to_owned()] }).unwrap();
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        kill(Pid::from_raw(i32::try_from(nemesis.id()).unwrap()), signal).unwrap();
        client.call(&Request::SetDaemons { daemons: BTreeMap::new() }).unwrap();
        assert_eq!(bench.state(), ProcessState::Stopped, "{signal} ended the fault");
    }
    drop(client);
    assert!(nemesis.wait().unwrap().success());
    assert_eq!(bench.state(), ProcessState::Running);
}

/// Runs a nemesis for one host. Its standard input is a socket.
pub fn run_nemesis(host: &str) {
    let host: LocalHost = serde_json::from_str(host).unwrap();
    let hosts = [host];
    ignore_terminal_signals().unwrap();
    let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned().unwrap());
    let config = config(hosts[0].directory.parent().unwrap(), &hosts);
    serve(config, as_hosts(&hosts), socket.try_clone().unwrap(), socket).unwrap();
}
