//! Tasks for developing Labrys: `cargo xtask TASK`.
//!
//! This package has few dependencies, so that it builds quickly. Tasks that need the Labrys
//! libraries are in `tools/`.

mod book;
mod demo;
mod dist;
mod filters;
mod java;
mod languages;
mod packages;
mod tests;
mod tools;
mod width;

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, ensure};

const HELP: &str = "Usage: cargo xtask TASK [ARGS]

  demo       Test a correct Raft store and a buggy one under faults, and replay the violation
  test       Run `cargo test`, then install servers and a browser (uses sudo apt-get) and run the \
    tests that need them
  test NAME  Run those of these tests whose names contain NAME
  test --all Also run the variations, the benchmarks and the slow tests, and fail if a \
    prerequisite is missing
  lint       Check the code in each language, the workflows and the book
  book       Build the documentation in target/book, and check its links
  dist       Build the files of a release in target/dist
  jar        Build only the jar for JUnit there
  setup      Install the system packages for Labrys, its tests and its lints (uses sudo apt-get)
  yardstick  Measure the CPU time in which default runs find published bugs (about an hour)
  store      Test the reference store in its own simulator: random runs, scenarios, model checking
  defects    Check that Labrys finds the known defects of the reference store
  bench      Measure the checker, the simulator or the reference store
  docs       Regenerate tables and pictures in docs/

The last four accept --help.
";

fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        eprintln!("xtask: {error:#}");
        ExitCode::from(255)
    })
}

fn run() -> Result<ExitCode> {
    let manifest_directory =
        env::var_os("CARGO_MANIFEST_DIR").context("run this as `cargo xtask`")?;
    env::set_current_dir(Path::new(&manifest_directory).join(".."))
        .context("entering the workspace")?;
    let task = env::args().nth(1).unwrap_or_default();
    let args: Vec<String> = env::args().skip(2).collect();
    match task.as_str() {
        "defects" | "bench" | "docs" => return run_tool(&task, &args),
        "store" => return run_store_simulator(&args),
        "test" => tests::run(&args)?,
        "yardstick" => {
            return exit_code_of(
                cargo(&["run", "--quiet", "-p", "labrys-yardstick", "--"]).args(args),
            );
        }
        "demo" if args.is_empty() => demo::run()?,
        "setup" if args.is_empty() => {
            packages::install_for_tests(false)?;
            packages::install_for_lints()?;
        }
        "book" if args.is_empty() => book::build()?,
        "jar" if args.is_empty() => java::build_jar()?,
        "dist" if args.is_empty() => dist::build()?,
        "lint" if args.is_empty() => lint()?,
        "" | "help" | "--help" | "-h" => print!("{HELP}"),
        _ => {
            eprint!("xtask: unknown task `{}`\n\n{HELP}", [vec![task], args].concat().join(" "));
            return Ok(ExitCode::from(254));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn lint() -> Result<()> {
    succeed(&mut cargo(&["fmt", "--all", "--check"]))?;
    width::check()?;
    book::build()?;
    succeed(
        tools::actionlint()?
            .args(["ci", "nightly", "release"].map(|name| format!(".github/workflows/{name}.yml"))),
    )?;
    let sources = languages::Sources::find()?;
    packages::install_for_lints()?;
    languages::lint_python()?;
    sources.lint_go()?;
    sources.lint_shell()?;
    sources.lint_c_and_java()?;
    tools::require_node()?;
    for npm in [&["ci", "--silent"][..], &["run", "--silent", "check"]] {
        succeed(Command::new("npm").args(npm).current_dir("reports"))?;
    }
    sources.lint_javascript()?;
    // `--all-targets` leaves out those with `test = false`.
    for targets in ["--all-targets", "--test=*"] {
        succeed(&mut cargo(&["clippy", "--workspace", targets, "--", "-D", "warnings"]))?;
    }
    sources.lint_other_rust()?;
    succeed(cargo(&["doc", "--workspace", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings"))
}

/// Builds `labrys-tools` and the `labrys` binary that it starts, runs the task, and returns its
/// exit code.
fn run_tool(task: &str, args: &[String]) -> Result<ExitCode> {
    succeed(&mut cargo(&["build", "--release", "-p", "labrys", "-p", "labrys-tools"]))?;
    exit_code_of(Command::new(built("release/labrys-tools")).arg(task).args(args))
}

fn run_store_simulator(args: &[String]) -> Result<ExitCode> {
    succeed(&mut cargo(&["build", "--profile=long", "-p", "labrys-store-simulator"]))?;
    exit_code_of(Command::new(built("long/store-simulator")).args(args))
}

fn exit_code_of(command: &mut Command) -> Result<ExitCode> {
    let status = command
        .status()
        .with_context(|| format!("starting {}", command.get_program().display()))?;
    Ok(ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(255)))
}

/// Returns the path of a file in Cargo's target directory.
fn built(file: &str) -> PathBuf {
    env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| PathBuf::from("target"), PathBuf::from)
        .join(file)
}

fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    forget_this_package(&mut command);
    command.args(args);
    command
}

/// Removes the variables that Cargo has set to describe the xtask package. The build script of
/// `ring` reruns when they change, so passing them on would rebuild half of the workspace.
fn forget_this_package(command: &mut Command) {
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
}

/// Runs a command and fails unless it exits with 0.
fn succeed(command: &mut Command) -> Result<()> {
    let status = command.status();
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let status = status.with_context(|| format!("starting `{line}`"))?;
    ensure!(status.success(), "`{line}` failed with {status}");
    Ok(())
}
