//! `labrys own-test`: runs one test for the library of its language. See docs/control.md.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use labrys_campaign::Tester;
use labrys_campaign::own_test::terminal::Terminal;
use labrys_campaign::own_test::{self, Switches, TestOutcome, TestRequest};
use labrys_config::interrupt;
use labrys_recorded::result::RunResult;
use labrys_suites::TERMINAL_VARIABLE;

use crate::exit::Outcome;
use crate::output::print_json;

/// Whether a run's verdict has been printed.
static HAS_VERDICT: AtomicBool = AtomicBool::new(false);

/// Prints the outcome, which also has any error, and so always exits with 0.
pub fn run(request: &str) -> Outcome {
    crate::output::keep_for_json();
    print_json(&perform(request).unwrap_or_else(|error| TestOutcome::of_error(&error)))?;
    Ok(0)
}

/// Prints what the repetitions of a run learn. Until then, the test runner shows the progress.
fn log_after_verdict(line: &str) {
    if HAS_VERDICT.load(Ordering::Relaxed) {
        eprintln!("{line}");
    }
}

fn perform(request: &str) -> Result<TestOutcome> {
    interrupt::install()?;
    labrys_testbed::process::terminate_with_parent()?;
    let request: TestRequest = serde_json::from_str(request)
        .context("the library's request is not understood. Install both from the same release")?;
    let switches = Switches::from_environment()?;
    let mut tester = Tester::new(std::env::current_exe()?, log_after_verdict);
    let name = &request.name;
    let announce = |run: &RunResult| {
        HAS_VERDICT.store(true, Ordering::Relaxed);
        eprintln!(
            "labrys: {name}, seed {}: {}. Repeating the run to learn more",
            run.seed,
            run.brief()
        );
    };
    let terminal = (request.is_live && !switches.is_simulated).then(Terminal::open).transpose()?;
    if let Some(terminal) = &terminal {
        tester.runner.variables.push((TERMINAL_VARIABLE, terminal.path()));
    }
    own_test::run(&tester, &request, &switches, &announce)
}
