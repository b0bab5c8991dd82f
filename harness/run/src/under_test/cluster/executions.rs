//! Commands that run to their end beside the nodes: the jobs of the description, and the commands
//! of a workload.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use labrys_catalog::description::{RestartPolicy, Role, oracles};
use labrys_checker::observer::{AssertionOutcome, Observation};
use labrys_config::invalid;
use labrys_host::{CLIENTS, DaemonSpec, Host, countdown};
use labrys_sanitize::{output as collected, secrets};
use labrys_simulator::{control, places};
use labrys_testbed::image::{EXEC_FAILED, Image, Launcher};
use labrys_testbed::{HARNESS_ADDRESS, LocalHost};
use nix::libc::{O_NOFOLLOW, O_NONBLOCK, SIGKILL};
use walkdir::WalkDir;

use super::Cluster;
use super::clients::python_path;
use super::commands::{PREPARE_TIMEOUT, search_path};
use super::echo::Echo;
use super::traffic::Replies;
use crate::under_test::NodeProcess;
use crate::under_test::image::ImageNode;
use crate::under_test::node::{environment, shared_directory};
use crate::under_test::processes::last_lines;

/// The variable that names the directory in which our recorders leave a copy of each history.
pub const HISTORIES_VARIABLE: &str = "LABRYS_HISTORIES";

/// Maximum size of the test reports and assertions of one execution. A test takes a few hundred
/// bytes, or some kilobytes with its output.
const MAX_RESULT_BYTES: u64 = 64 << 20;
/// Maximum size of a history that a command records: millions of operations.
pub const MAX_HISTORY_BYTES: u64 = 512 << 20;

/// A directory that may contain the commands of a test template.
pub struct CommandDirectory {
    /// See [`Execution::node`].
    pub node: Option<usize>,
    /// The path as the node sees it.
    pub path: PathBuf,
    /// Its path on this machine.
    pub content: PathBuf,
}

/// One execution of a command of the workload.
pub struct Execution {
    /// The sequence number of this execution within the run.
    pub number: usize,
    /// Selects the node whose variables the command gets: an index modulo the number of nodes that
    /// serve clients.
    pub turn: usize,
    /// The program and its arguments.
    pub words: Vec<String>,
    /// The node on which it runs, and in whose image; `None` for the clients' machine.
    pub node: Option<usize>,
    /// The directory in which it starts.
    pub working_directory: PathBuf,
    /// Returns the time until it is killed. That may be put off.
    pub time_left: Box<dyn Fn() -> Duration + Send>,
    /// Further variables of its environment.
    pub variables: Vec<(String, String)>,
    /// A socket that is its standard input, and that gets its output as soon as it is printed.
    pub terminal: Option<PathBuf>,
}

/// The result of an [`Execution`].
pub struct Executed {
    /// The exit code, or `None` if the command timed out.
    pub exit_code: Option<i32>,
    /// Where its threads waited, if the simulator has ended it because of a deadlock.
    pub deadlock: Vec<String>,
    /// What it has printed.
    pub output: Vec<u8>,
    /// The end of its output.
    pub log: Vec<String>,
    /// The file with its whole output, relative to the run directory.
    pub log_file: String,
    /// Whether a node has sent data to the clients' machine meanwhile.
    pub has_replies: bool,
    /// What it has written to `{results}`.
    pub results: Results,
}

/// What a command has written to `{results}`.
#[derive(Default)]
pub struct Results {
    /// The outcomes of its assertions, without those that were already reported.
    pub assertions: Vec<Observation>,
    /// Whether it has evaluated an assertion.
    pub has_asserted: bool,
    /// The histories that it has recorded.
    pub histories: Vec<PathBuf>,
    /// The content of each file of JUnit XML.
    pub test_reports: Vec<String>,
    /// Why files were not read whole. Each text completes a sentence that begins with the command.
    pub excesses: Vec<String>,
}

impl Cluster {
    /// Returns a host on the clients' machine, with a directory beside those of the nodes.
    fn beside_nodes(&self, name: &str) -> Result<(Arc<dyn Host>, PathBuf)> {
        let directory = self.processes.nodes[0].directory.with_file_name(name);
        Ok((
            Arc::new(LocalHost::of_this_machine(name, HARNESS_ADDRESS.into(), &directory)?),
            directory,
        ))
    }

    /// Creates and returns `{shared}`. A container can put setuid files there, so it is closed to
    /// other users.
    pub fn shared_directory(&self) -> Result<PathBuf> {
        let directory = shared_directory(&self.processes.nodes[0].directory);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .with_context(|| directory.display().to_string())?;
        Ok(directory)
    }

    /// Runs a job. One with a restart policy of its own is tried again, for as long as `within`.
    /// Blocks.
    pub(in crate::under_test) fn run_job(
        &self,
        name: &str,
        job: &Role,
        within: Duration,
    ) -> Result<()> {
        let (host, directory) = self.beside_nodes(name)?;
        let description = self.system.description.of_role(job);
        let restart = job.restart.unwrap_or(RestartPolicy::No);
        let data_directory = directory.join("data");
        let log = directory.join("job.log");
        fs::create_dir_all(&data_directory)?;
        let mut variables = self.variables[0].clone();
        variables.set("directory", directory.to_string_lossy());
        variables.set("data", data_directory.to_string_lossy());
        description.define_job_variables(&mut variables);
        for (name, text) in &job.files {
            host.write_file(
                &directory.join(variables.fill(name)),
                variables.fill(text).as_bytes(),
            )?;
        }
        let mut words = variables.fill_line(&description.start);
        let mut environment = environment(&description, &directory, &variables);
        // An image has a command of its own.
        if !words.is_empty() || description.image.is_none() {
            refuse_empty(&words).with_context(|| format!("the job `{name}`"))?;
        }
        if let Some(image) = description.image.clone() {
            let host_name = name.to_owned();
            let images = vec![(Launcher::Start, image)];
            let environment = std::mem::take(&mut environment);
            let process = NodeProcess {
                host: Arc::clone(&host),
                directory,
                data_directory,
                spec: DaemonSpec::default(),
                restart,
            };
            let search_path = search_path(&description);
            ImageNode { description, variables, host_name, environment, search_path, images }
                .install(&process)?;
            words.insert(0, Launcher::Start.path(name).to_string_lossy().into_owned());
        } else {
            words.splice(..0, labrys_host::as_user(description.user.as_deref()));
        }
        let began = Instant::now();
        loop {
            let mut command = self.command(&words, &environment, &self.system.directory, &log)?;
            // A job is a part of the system, like a node.
            let passed = &self.system.description.pass_environment;
            labrys_sanitize::environment::restrict_like_node(&mut command, passed);
            let code = exit_code(&mut command, host.as_ref(), &countdown(PREPARE_TIMEOUT));
            let printed = collected::close(&log)?;
            let how = match code.with_context(|| format!("the job `{name}`"))? {
                Some(0) => return Ok(()),
                Some(code) => format!("exited with code {code}"),
                None => "did not end".to_owned(),
            };
            if restart == RestartPolicy::No || began.elapsed() >= within {
                bail!(
                    "the job `{name}` {how}. Last lines of {}:\n    {}",
                    log.display(),
                    last_lines(&printed).join("\n    ")
                );
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Runs a command of the workload as it is given. It gets the description's `environment`, and
    /// the variables of each node that serves clients in turn. Blocks.
    pub fn execute(&self, execution: &Execution) -> Result<Executed> {
        crate::idle::end();
        let Execution { number, turn, node, .. } = *execution;
        let (host, directory) = match node.map(|node| &self.processes.nodes[node]) {
            Some(process) => (Arc::clone(&process.host), process.directory.clone()),
            None => self.beside_nodes(CLIENTS)?,
        };
        let output = directory.join(format!("command-{number}"));
        fs::create_dir(&output)?;
        let mut variables = self.endpoints.variables[turn % self.endpoints.variables.len()].clone();
        variables.set("results", output.to_string_lossy());
        let mut words = variables.fill_line(&execution.words);
        let mut environment = environment(&self.system.description, &output, &variables);
        refuse_empty(&words)?;
        set_home_for_java(&mut environment);
        if node.is_some_and(|node| self.members[node].description.image.is_some()) {
            words.insert(0, Launcher::Exec.path(host.name()).to_string_lossy().into_owned());
            environment.retain(|(_, value)| Path::new(value).starts_with(&output));
        } else if let Some(path) = python_path(&self.settings)? {
            environment.insert(0, ("PYTHONPATH".to_owned(), path.to_string_lossy().into_owned()));
        }
        environment.push((HISTORIES_VARIABLE.to_owned(), output.to_string_lossy().into_owned()));
        environment.extend(execution.variables.iter().cloned());
        let log = output.with_extension("log");
        let mut command = self.command(&words, &environment, &execution.working_directory, &log)?;
        let replies = Replies::watch().context("watching for replies to the command")?;
        let echo = execution.terminal.as_ref().map(|it| Echo::attach(&mut command, it, &log));
        let echo = echo.transpose().context("connecting the test to the terminal")?;
        let exit_code = exit_code(&mut command, host.as_ref(), &execution.time_left)?;
        drop(command);
        echo.into_iter().for_each(Echo::finish);
        let has_replies = replies.have_come()?;
        let deadlock = if exit_code == Some(128 + SIGKILL) && control::is_inside() {
            log_deadlock(&log)?
        } else {
            Vec::new()
        };
        let text = collected::close(&log)?;
        if output.join(EXEC_FAILED).is_file() {
            let error = last_lines(&text).join(" ");
            bail!(invalid("command", format!("cannot run `{}`: {error}", execution.words[0])));
        }
        // Reports show each log, so only a command that has failed keeps one of its own.
        if exit_code == Some(0) {
            collected::open(&directory.join("commands.log"))?.write_all(&text)?;
            fs::remove_file(&log)?;
        }
        let mut results = results_in(&output).with_context(|| output.display().to_string())?;
        results.has_asserted = results.assertions.iter().any(|seen| {
            matches!(
                seen,
                Observation::Assertion {
                    outcome: AssertionOutcome::Held | AssertionOutcome::Failed,
                    ..
                }
            )
        });
        results.assertions = self.deduplicate(results.assertions);
        let name =
            if exit_code == Some(0) { "commands".to_owned() } else { format!("command-{number}") };
        let log_file = format!("nodes/{}/{name}.log", host.name());
        Ok(Executed {
            exit_code,
            deadlock,
            log: last_lines(&text),
            output: text,
            log_file,
            has_replies,
            results,
        })
    }

    /// Returns the command that executes the first of `words` in `directory`, with its output in
    /// `log`. No other program interprets them.
    fn command(
        &self,
        words: &[String],
        environment: &[(String, String)],
        directory: &Path,
        log: &Path,
    ) -> Result<Command> {
        let (program, arguments) = words.split_first().expect("`refuse_empty` has seen them");
        let log = create_replacing(log)?;
        let mut command = Command::new(program);
        command.args(arguments).current_dir(directory).env("PWD", directory);
        secrets::withhold_private(&mut command);
        command.envs(search_path(&self.system.description).map(|path| ("PATH", path)));
        command.envs(environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }

    /// Returns the directories that the nodes' containers have at `path`, or have mounted right
    /// below it.
    pub fn directories_in_images(&self, path: &Path) -> Result<Vec<CommandDirectory>> {
        let mut places = Vec::new();
        for (node, member) in self.members.iter().enumerate() {
            let Some(image) = &member.description.image else { continue };
            let place = |path: &Path, content| CommandDirectory {
                node: Some(node),
                path: path.to_owned(),
                content,
            };
            let mut content =
                Image::open(image, &self.system.directory)?.root.join(path.strip_prefix("/")?);
            for (target, source) in &member.description.container.mounts {
                let source = self.system.directory.join(source);
                if let Ok(rest) = path.strip_prefix(target) {
                    content = source.join(rest);
                } else if Path::new(target).parent() == Some(path) {
                    places.push(place(target.as_ref(), source));
                }
            }
            places.push(place(path, content));
        }
        places.retain(|place| place.content.is_dir());
        Ok(places)
    }

    /// Returns whether some node has reported Antithesis's `setup_complete`, or all roles are
    /// built-in systems, which never report it. Blocks.
    pub fn is_setup_complete(&self) -> Result<bool> {
        let roles = &self.system.description.roles;
        let outputs: Result<String> =
            (0..self.members.len()).map(|node| self.processes.sdk_output(node)).collect();
        let has_only_shipped_roles =
            !roles.is_empty() && roles.values().all(|role| role.system.is_some());
        Ok(outputs?.contains("\"antithesis_setup\"") || has_only_shipped_roles)
    }
}

/// Returns the value that a command would get: the last in `environment`, or else ours.
fn value_of(name: &str, environment: &[(String, String)]) -> Option<String> {
    let described =
        environment.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.clone());
    described.or_else(|| std::env::var(name).ok())
}

/// Lets Gradle and Maven find their packages. In the sandbox every user is root, and Java takes the
/// home directory from `/etc/passwd`.
fn set_home_for_java(environment: &mut Vec<(String, String)>) {
    if !places::is_in_sandbox() {
        return;
    }
    let Ok(home) = std::env::var("HOME") else { return };
    if Path::new(&home).join(".gradle").exists() {
        environment.insert(0, ("GRADLE_USER_HOME".to_owned(), format!("{home}/.gradle")));
    }
    // Maven splits this variable at blanks.
    if Path::new(&home).join(".m2").exists() && !home.contains(' ') {
        let others = value_of("MAVEN_OPTS", environment).unwrap_or_default();
        environment.push(("MAVEN_OPTS".to_owned(), format!("-Duser.home={home} {others}")));
    }
}

/// Appends the stacks of the threads in a deadlock to a log, if there was one. Returns the distinct
/// places at which they waited.
fn log_deadlock(log: &Path) -> Result<Vec<String>> {
    let mut places = Vec::new();
    for stack in control::deadlock()? {
        let frames: String = stack.iter().map(|frame| format!("    {frame}\n")).collect();
        write!(
            File::options().append(true).open(log)?,
            "\nIn the deadlock, a thread waits in:\n{frames}"
        )?;
        let place = stack.iter().find(|frame| frame.is_of_user()).or(stack.first());
        let place = place.map_or("an unknown function".to_owned(), ToString::to_string);
        if !places.contains(&place) {
            places.push(place);
        }
    }
    Ok(places)
}

fn refuse_empty(words: &[String]) -> Result<()> {
    if words.is_empty() {
        bail!(invalid("command", "it is empty. Name a program"));
    }
    Ok(())
}

/// Begins an empty log. A link that a container has put at `path` is not followed.
fn create_replacing(path: &Path) -> Result<File> {
    // There is one only if a job is tried again.
    let _ = fs::remove_file(path);
    collected::open(path).with_context(|| path.display().to_string())
}

/// Runs a command, and returns its exit code, 128 plus the signal that has killed it, or `None` if
/// it timed out.
fn exit_code(
    command: &mut Command,
    host: &dyn Host,
    time_left: &dyn Fn() -> Duration,
) -> Result<Option<i32>> {
    let error = match host.execute(command, time_left) {
        Ok(status) => return Ok(status.code().or(status.signal().map(|signal| 128 + signal))),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => return Ok(None),
        Err(error) => error,
    };
    let program = command.get_program().to_string_lossy();
    let mut problem = format!("cannot run `{program}`: {error}");
    if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) {
        bail!(problem);
    }
    if program.contains([' ', '=']) {
        problem += ". No shell reads the command: give the program and each argument as separate \
                    words, or use `sh -c`";
    }
    bail!(invalid("command", problem))
}

/// Returns the results in a command's `output` directory, and moves its histories to where a
/// container cannot replace them.
fn results_in(output: &Path) -> Result<Results> {
    /// Enough to see whether a file is a report.
    const START_BYTES: u64 = 4096;
    let mut results = Results::default();
    let mut left_bytes = MAX_RESULT_BYTES;
    for entry in WalkDir::new(output).sort_by_file_name() {
        let file = entry.map_err(labrys_sanitize::walk::with_cause)?.into_path();
        let extension = file.extension().unwrap_or_default();
        if extension != "jsonl" && extension != "xml" {
            continue;
        }
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_history = extension == "jsonl" && name.starts_with("history");
        let opened =
            File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(&file)?;
        let size_bytes = opened.metadata()?.len();
        if is_history && size_bytes > MAX_HISTORY_BYTES {
            results.excesses.push(format!(
                "recorded {name}, which is larger than {} MiB. Run `labrys check` on it",
                MAX_HISTORY_BYTES >> 20
            ));
            continue;
        }
        // The start of a file that is too large may have a failed assertion.
        let is_whole = is_history || size_bytes <= left_bytes;
        let read_bytes = if is_whole { size_bytes } else { left_bytes.max(START_BYTES) };
        let mut content = Vec::new();
        opened.take(read_bytes).read_to_end(&mut content)?;
        let excess = || {
            format!(
                "wrote more than {} MiB of reports and assertions, so {name} is not read whole. \
                 Leave the output of tests out of them",
                MAX_RESULT_BYTES >> 20
            )
        };
        if extension == "xml" {
            let xml = String::from_utf8_lossy(&content);
            // Other tools write XML too. An empty file is a report that was never finished.
            if !xml.contains("<testsuite") && !xml.trim().is_empty() {
                continue;
            }
            if is_whole {
                left_bytes -= size_bytes;
                results.test_reports.push(xml.into_owned());
            } else {
                results.excesses.push(excess());
            }
            // Otherwise a CI job that collects all JUnit files would report this one too.
            fs::remove_file(file)?;
        } else if is_history {
            for part in labrys_history::split_parts(content) {
                let history =
                    output.with_extension(format!("history-{}.jsonl", results.histories.len() + 1));
                fs::write(&history, part)?;
                results.histories.push(history);
            }
            fs::remove_file(file)?;
        } else {
            left_bytes = left_bytes.saturating_sub(size_bytes);
            if !is_whole {
                results.excesses.push(excess());
            }
            results
                .assertions
                .extend(oracles::assertions("a command", &String::from_utf8_lossy(&content)));
        }
    }
    // This fails unless it is empty.
    let _ = fs::remove_dir(output);
    Ok(results)
}
