//! [`SshTransport`]: opens a channel to an agent over `ssh`, after uploading any missing programs.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use labrys_config::inventory::{Inventory, Login, Machine};

use super::awaited::Awaited;
use super::command::{Patience, SSH, START, arguments, explain, script};
use super::configuration::Configuration;
use super::programs::Program;
use crate::agent::{CONNECT_TIMEOUT, Channel, ConnectError, Transport, Watchdog};
use crate::process::lock;

/// Only this many bytes of ssh's standard error are kept, counted from the end.
const STDERR_TAIL_BYTES: usize = 16 * 1024;

/// Maximum output of the remote shell before it executes the program, including any login banner.
const GREETING_BYTES: u64 = 1 << 20;

/// Time to wait for ssh's standard error after it exits. A child of ssh may keep the pipe open.
const STDERR_TIMEOUT: Duration = Duration::from_secs(5);

/// A busy emulated machine can take a minute for the checksum of an upload. If it dies meanwhile,
/// ssh notices.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(180);

/// Upload chunk size. Each chunk resets the watchdog.
const UPLOAD_CHUNK_BYTES: usize = 64 << 10;

/// Runs a `labrys agent` subcommand on a machine over ssh.
pub(super) struct SshTransport {
    login: Login,
    configuration: Configuration,
    /// Labrys's working directory on the machine.
    directory: PathBuf,
    /// The programs to upload. The first one is executed.
    programs: Arc<Vec<Program>>,
    arguments: Vec<String>,
    /// Whether an earlier connection has verified the programs' checksums.
    is_verified: AtomicBool,
    greeting: OnceLock<Greeting>,
}

/// What a machine says about itself.
pub(super) struct Greeting {
    pub architecture: String,
    /// The address from which it sees us connect, which may be that of a jump host or of NAT.
    pub client: Option<IpAddr>,
    pub ssh_port: Option<u16>,
}

impl SshTransport {
    pub fn new(
        inventory: &Inventory,
        machine: &Machine,
        programs: &Arc<Vec<Program>>,
        arguments: Vec<String>,
    ) -> Arc<SshTransport> {
        let login = inventory.login(machine);
        let directory = inventory.directory().to_owned();
        Arc::new(SshTransport {
            configuration: Configuration::of(&login),
            login,
            directory,
            programs: Arc::clone(programs),
            arguments,
            is_verified: AtomicBool::new(false),
            greeting: OnceLock::new(),
        })
    }

    /// Returns whether Labrys has ever been started on the machine, and may have left something
    /// there.
    pub fn has_started(&self) -> bool {
        self.is_verified.load(Ordering::Relaxed)
    }

    pub fn greeting(&self) -> Option<&Greeting> {
        self.greeting.get()
    }

    /// Returns the programs for the machine's architecture.
    pub fn programs(&self) -> impl Iterator<Item = &Program> {
        self.programs.iter().filter(|program| {
            self.greeting().is_some_and(|machine| machine.architecture == program.architecture)
        })
    }

    fn fatal_error(&self, problem: &str) -> ConnectError {
        ConnectError { reason: format!("{}: {problem}", self.login.name), is_final: true }
    }

    fn start(&self, patience: Patience) -> Result<Connection, ConnectError> {
        let mut command = Command::new(if self.login.is_local { "sh" } else { SSH });
        if self.login.is_local {
            command.arg("-s").env_remove("SSH_CONNECTION");
        } else {
            command.args(arguments(&self.login, patience));
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        // Use a separate process group: Ctrl-C is meant for the harness, which needs the connection
        // to clean up.
        let spawned = command.stderr(Stdio::piped()).process_group(0).spawn();
        let mut child = spawned.map_err(|error| {
            self.fatal_error(&format!(
                "`ssh` cannot be started ({error}): install it (sudo apt-get install \
                 openssh-client)"
            ))
        })?;
        let (Some(input), Some(output), Some(errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three streams are piped")
        };
        let (sender, stderr) = channel();
        // The result of `send` is ignored, because the receiver may be gone.
        std::thread::spawn(move || sender.send(final_output(errors)));
        Ok(Connection {
            child: Arc::new(Mutex::new(child)),
            input,
            output: BufReader::new(output),
            stderr,
        })
    }

    fn upload_programs(
        &self,
        connection: &mut Connection,
        watchdog: &Watchdog,
    ) -> Result<(), ConnectError> {
        let awaited = Awaited::login(&self.login.name);
        let mut remaining_bytes = GREETING_BYTES;
        let mut has_started = false;
        loop {
            let mut line = Vec::new();
            let read = (&mut connection.output).take(remaining_bytes).read_until(b'\n', &mut line);
            remaining_bytes -= line.len() as u64;
            if remaining_bytes == 0 {
                return Err(self.fatal_error(&format!(
                    "the remote shell printed more than {GREETING_BYTES} bytes of unexpected \
                     output. Check what `ssh` prints there (~/.bashrc and the like)"
                )));
            }
            if read.is_err() || !line.ends_with(b"\n") {
                // Read the error output before the caller kills `ssh`, which may not have written
                // all of it yet.
                let stderr = connection.stderr.recv_timeout(STDERR_TIMEOUT).unwrap_or_default();
                let login = self.configuration.applied_to(&self.login);
                let (reason, is_final) = explain(&login, &stderr);
                return Err(ConnectError { reason, is_final });
            }
            watchdog.record_activity();
            let line = String::from_utf8_lossy(&line);
            if !has_started {
                has_started = line.trim_end() == START;
                continue;
            }
            let words: Vec<&str> = line.split_ascii_whitespace().collect();
            match words[..] {
                ["machine", system, architecture, ref ends @ ..] => {
                    self.check_machine(system, architecture, ends)?
                }
                ["noexec"] => {
                    let directory = self.directory.display();
                    let problem = format!(
                        "programs cannot be executed in {directory}, which is mounted with \
                         `noexec`. Set another `directory` in hosts.toml"
                    );
                    return Err(self.fatal_error(&problem));
                }
                ["need", name] => {
                    awaited.upload();
                    self.send(name, connection, watchdog)?;
                    watchdog.set_timeout(CHECKSUM_TIMEOUT);
                }
                ["corrupt", name] => {
                    return Err(
                        self.fatal_error(&format!("{name} was corrupted during the upload"))
                    );
                }
                ["ready"] if self.greeting().is_some() => return Ok(()),
                // `have` or `stored`.
                _ => {}
            }
        }
    }

    /// `ends` are the words of `SSH_CONNECTION`.
    fn check_machine(
        &self,
        system: &str,
        architecture: &str,
        ends: &[&str],
    ) -> Result<(), ConnectError> {
        self.greeting.get_or_init(|| Greeting {
            architecture: architecture.to_owned(),
            client: ends.first().and_then(|address| address.parse().ok()),
            ssh_port: ends.get(3).and_then(|port| port.parse().ok()),
        });
        if system != "Linux" {
            return Err(
                self.fatal_error(&format!("the machine runs {system}, and Labrys needs Linux"))
            );
        }
        if self.programs().next().is_none() {
            let release = format!("labrys-{}-{architecture}-linux", env!("CARGO_PKG_VERSION"));
            return Err(self.fatal_error(&format!(
                "the machine has the architecture {architecture}. Unpack {release}.tar.gz beside \
                 hosts.toml, and add `release = \"{release}\"`"
            )));
        }
        Ok(())
    }

    fn send(
        &self,
        name: &str,
        connection: &mut Connection,
        watchdog: &Watchdog,
    ) -> Result<(), ConnectError> {
        let Some(program) = self.programs().find(|program| program.name == name) else {
            return Err(
                self.fatal_error(&format!("the machine requested the unknown program `{name}`"))
            );
        };
        tracing::info!(node = self.login.name, bytes = program.length_bytes, "uploading {name}");
        let failed = |error: std::io::Error| {
            self.fatal_error(&format!("{} cannot be read: {error}", program.path.display()))
        };
        let file = File::open(&program.path).map_err(failed)?;
        let mut file = file.take(program.length_bytes);
        let mut part = vec![0; UPLOAD_CHUNK_BYTES];
        loop {
            let length = file.read(&mut part).map_err(failed)?;
            // If the write fails, the remote shell prints the reason and exits.
            if length == 0 || connection.input.write_all(&part[..length]).is_err() {
                return Ok(());
            }
            watchdog.record_activity();
        }
    }
}

impl Transport for Arc<SshTransport> {
    /// The first connection verifies the checksums, and uploads corrupted programs again. Later
    /// ones do not, because on a slow machine that takes longer than an agent waits for its
    /// harness.
    fn open(&self, watchdog: &Watchdog) -> Result<Channel, ConnectError> {
        let is_verified = self.is_verified.load(Ordering::Relaxed);
        let script =
            script(&self.directory, &self.programs, is_verified, self.login.sudo, &self.arguments);
        let patience = if is_verified {
            self.configuration.later_patience()
        } else {
            let patience = self.configuration.first_patience();
            // ssh should give up first, because it knows why.
            watchdog.set_timeout(patience.connect + CONNECT_TIMEOUT);
            patience
        };
        let mut connection = self.start(patience)?;
        let child = Arc::clone(&connection.child);
        watchdog.on_close(move || end(&child));
        // If this fails, ssh has exited, and its output says why.
        let _ = connection.input.write_all(script.as_bytes());
        self.upload_programs(&mut connection, watchdog).inspect_err(|_| end(&connection.child))?;
        self.is_verified.store(true, Ordering::Relaxed);
        let Connection { child, input, output, stderr } = connection;
        let login = self.configuration.applied_to(&self.login);
        Ok(Channel {
            writer: Box::new(input),
            reader: Box::new(output),
            close_reason: Box::new(move || {
                end(&child);
                explain(&login, &stderr.recv_timeout(STDERR_TIMEOUT).unwrap_or_default()).0
            }),
        })
    }
}

struct Connection {
    child: Arc<Mutex<Child>>,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    stderr: Receiver<String>,
}

fn end(child: &Mutex<Child>) {
    let mut child = lock(child);
    // The process may have been killed and reaped already.
    let _ = child.kill();
    let _ = child.wait();
}

fn final_output(mut errors: ChildStderr) -> String {
    let mut kept = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(length) = errors.read(&mut buffer)
        && length > 0
    {
        kept.extend_from_slice(&buffer[..length]);
        let surplus = kept.len().saturating_sub(STDERR_TAIL_BYTES);
        kept.drain(..surplus);
    }
    String::from_utf8_lossy(&kept).into_owned()
}
