//! [`Test`]: the settings of a test, and the calls that run it.

use std::cell::Cell;
use std::fmt::Display;
use std::panic::Location;
use std::path::Path;
use std::thread;

use serde::Serialize;
use serde_json::{Map, Value, json};

use super::inside::{Body, is_inside};
use super::{Cluster, Shared, outside, place};

/// Prepares a test of `system`: the directory of a `system.toml`, or a built-in name.
pub fn test(system: impl AsRef<Path>) -> Test {
    Test { settings: Map::new(), options: Vec::new() }.set("system", system.as_ref())
}

/// The settings of a test.
#[must_use = "nothing is tested without `run`"]
#[derive(Clone, Debug)]
pub struct Test {
    settings: Map<String, Value>,
    options: Vec<String>,
}

/// An error that has ended a test. `?` makes one of any error, and notes the line.
pub struct Failure {
    pub(super) at: String,
    pub(super) message: String,
}

impl<E: Display> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Failure {
        Failure { at: place(Location::caller()), message: format!("{error:#}") }
    }
}

thread_local! {
    /// How often the test on this thread has called `run`.
    static RUNS: Cell<u32> = const { Cell::new(0) };
}

impl Test {
    /// Sets any key of a campaign, such as `workload`, `nemesis`, `needs` or `spare-nodes`.
    pub fn set(mut self, key: &str, value: impl Serialize) -> Test {
        self.settings.insert(key.to_owned(), json!(value));
        self
    }

    /// Sets the number of nodes.
    pub fn nodes(self, count: usize) -> Test {
        self.set("nodes", count)
    }

    /// Sets one of the system's own options.
    pub fn option(mut self, name: &str, value: impl Display) -> Test {
        self.options.push(format!("{name}={value}"));
        let options = self.options.clone();
        self.set("option", options)
    }

    /// Calls `body` with a new cluster. Call it on the thread of a `#[test]`.
    ///
    /// The nodes are in the namespaces of a run, so `body` runs in a second process, which executes
    /// this test again. The code after this call does not see what `body` assigns to variables.
    ///
    /// # Panics
    /// If `body` fails, or Labrys finds a violation. Also if `body` has not run, as when the
    /// cluster cannot be started, except in a `#[should_panic]` test, which fails by returning.
    #[track_caller]
    pub fn run(self, body: impl FnOnce(&Cluster) -> Result<(), Failure>) {
        if let Some(inside) = self.begin() {
            inside.execute(body)
        }
    }

    /// Like [`Test::run`], for an async test such as one with `#[tokio::test]`. The calls of the
    /// cluster block their thread.
    pub async fn run_async(self, body: impl AsyncFnOnce(&Cluster) -> Result<(), Failure>) {
        if let Some(inside) = self.begin() {
            inside.execute_async(body).await
        }
    }

    /// Returns a cluster that the tests of a module share. Keep it in a `static`.
    #[track_caller]
    pub fn shared(self) -> Shared {
        Shared::new(self.settings, Location::caller())
    }

    /// Inside a run, returns the body if the run is for it. Outside, makes the runs.
    #[track_caller]
    fn begin(self) -> Option<Body> {
        let test = current_test();
        RUNS.set(RUNS.get() + 1);
        let name = if RUNS.get() == 1 { test.clone() } else { format!("{test} ({})", RUNS.get()) };
        if is_inside() {
            return Body::begin(&name, None);
        }
        outside::run(&name, std::slice::from_ref(&test), &self.settings, &[]).whole.pass_on(&test);
        None
    }
}

#[track_caller]
pub(super) fn current_test() -> String {
    let thread = thread::current();
    let Some(test) = thread.name().filter(|name| *name != "main") else {
        panic!("labrys: call `run` on the thread of a #[test], whose name it needs");
    };
    test.to_owned()
}
