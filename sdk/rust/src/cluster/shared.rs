//! [`Shared`]: one cluster for the tests of a module.

use std::collections::BTreeMap;
use std::env;
use std::panic::Location;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use serde_json::{Map, Value};

use super::inside::{Body, is_inside};
use super::outside::{self, Outcome};
use super::runner::current_test;
use super::{Cluster, Failure};

/// Hides libtest's exit code. Each test leaves the inner process as if it had failed.
const IGNORE_EXIT_CODE: [&str; 3] = ["sh", "-c", r#""$0" "$@" || true"#];

/// A cluster that tests share, one after another. Between them, Labrys heals and waits for it.
///
/// ```no_run
/// # use std::sync::LazyLock;
/// # use labrys_linearizability::cluster::{self, Shared};
/// static ETCD: LazyLock<Shared> = LazyLock::new(|| cluster::test("etcd").shared());
///
/// ETCD.run(|cluster| Ok(cluster.restart(&cluster.wait_for_leader()?)?));
/// ```
///
/// The first test to call [`Shared::run`] executes all selected tests of its module inside the run.
/// nextest selects only one for each process, so there each test has a cluster of its own.
pub struct Shared {
    settings: Map<String, Value>,
    /// Tells it from other clusters of the same module.
    line: u32,
    outcomes: Mutex<BTreeMap<String, Outcome>>,
}

impl Shared {
    pub(super) fn new(settings: Map<String, Value>, location: &Location<'_>) -> Shared {
        Shared { settings, line: location.line(), outcomes: Mutex::default() }
    }

    /// Like [`Test::run`](super::Test::run). A test can call it once.
    #[track_caller]
    pub fn run(&self, body: impl FnOnce(&Cluster) -> Result<(), Failure>) {
        if let Some(inside) = self.begin() {
            inside.execute(body)
        }
    }

    /// Like [`Test::run_async`](super::Test::run_async).
    pub async fn run_async(&self, body: impl AsyncFnOnce(&Cluster) -> Result<(), Failure>) {
        if let Some(inside) = self.begin() {
            inside.execute_async(body).await
        }
    }

    #[track_caller]
    fn begin(&self) -> Option<Body> {
        let test = current_test();
        let module = module_of(&test);
        let group = format!("{module} (line {})", self.line).trim_start().to_owned();
        if is_inside() {
            return Body::begin(&group, Some(&test));
        }
        // A test that fails has changed nothing.
        let mut outcomes = self.outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        let has_seen_output = !outcomes.contains_key(&group);
        let outcome = outcomes.entry(group).or_insert_with_key(|group| {
            outside::run(group, &selected_tests(module), &self.settings, &IGNORE_EXIT_CODE)
        });
        let own = outcome.tests.extract_if(.., |ended| ended.name == test).next();
        let ended = own.unwrap_or_else(|| outcome.whole.clone());
        if !ended.passed && !has_seen_output {
            outside::show(outcome.output.as_bytes());
        }
        drop(outcomes);
        ended.pass_on(&test);
        None
    }
}

fn module_of(test: &str) -> &str {
    test.rsplit_once("::").map_or("", |(module, _)| module)
}

/// Returns the tests of a module that the arguments of this process run.
fn selected_tests(module: &str) -> Vec<String> {
    let list = |more: &[&str]| -> Vec<String> {
        let mut program = Command::new(env::current_exe().expect("the test's program exists"));
        program.args(env::args().skip(1)).arg("--list").args(more).stdin(Stdio::null());
        let listed = program.output().expect("listing the tests").stdout;
        let listed = String::from_utf8_lossy(&listed);
        let tests = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        tests.filter(|test| module_of(test) == module).map(str::to_owned).collect()
    };
    let mut tests = list(&[]);
    // The list has the ignored tests, whether or not they run.
    if !env::args().any(|argument| argument == "--ignored" || argument == "--include-ignored") {
        let ignored = list(&["--ignored"]);
        tests.retain(|test| !ignored.contains(test));
    }
    tests
}
