//! Executes the body of a test inside its run.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;
use std::{env, future, thread};

use serde_json::json;

use super::{Cluster, Failure, place, watchdog};

/// Ends the inner process with the test's thread, once the test has dropped its fixtures. libtest
/// would go on to print a second summary, and to apply `#[should_panic]` a second time.
struct ExitWithThread;

impl Drop for ExitWithThread {
    fn drop(&mut self) {
        std::process::exit(0);
    }
}

/// Whether this process executes the body of a test.
static IS_IN_BODY: AtomicBool = AtomicBool::new(false);

thread_local! {
    static EXIT: ExitWithThread = const { ExitWithThread };
    /// The place of this thread's last panic.
    static PANICKED_AT: RefCell<Option<String>> = const { RefCell::new(None) };
}

pub(super) fn is_inside() -> bool {
    env::var_os("LABRYS_CONTROL").is_some()
}

/// A body that is about to be executed.
pub(super) struct Body {
    cluster: Cluster,
    is_member: bool,
}

impl Body {
    /// Returns `None` if the run is for another test or group than `name`. `member` is the name of
    /// a test that shares the cluster.
    pub fn begin(name: &str, member: Option<&str>) -> Option<Body> {
        // The outer process never sees such a call, so no run would be for it.
        assert!(
            !IS_IN_BODY.load(Ordering::Relaxed),
            "labrys: `run` cannot be called inside another"
        );
        let cluster = expect(Cluster::connect(env::var_os("LABRYS_CONTROL")?.into()));
        if cluster.greeting.test != name {
            return None;
        }
        let mut time_left_ms = cluster.greeting.time_left_ms;
        if let Some(member) = member {
            if !expect::<bool>(cluster.call(json!({"call": "begin-test", "name": member}))) {
                leave_test();
            }
            time_left_ms = cluster.greeting.time_limit_ms;
        }
        watchdog::watch_this_thread(Duration::from_millis(time_left_ms));
        note_places_of_panics();
        IS_IN_BODY.store(true, Ordering::Relaxed);
        Some(Body { cluster, is_member: member.is_some() })
    }

    pub fn execute(self, body: impl FnOnce(&Cluster) -> Result<(), Failure>) -> ! {
        let ended = panic::catch_unwind(AssertUnwindSafe(|| body(&self.cluster)));
        self.end(ended)
    }

    pub async fn execute_async(self, body: impl AsyncFnOnce(&Cluster) -> Result<(), Failure>) -> ! {
        let mut future = pin!(async { body(&self.cluster).await });
        let ended = future::poll_fn(|context| {
            match panic::catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
                Ok(polled) => polled.map(Ok),
                Err(payload) => Poll::Ready(Err(payload)),
            }
        });
        self.end(ended.await)
    }

    fn end(&self, ended: thread::Result<Result<(), Failure>>) -> ! {
        let failure = match ended {
            Ok(Ok(())) => None,
            Ok(Err(Failure { at, message })) => {
                let message = format!("error at {at}:\n{message}");
                eprintln!("{message}");
                Some(("error", message, Some(at)))
            }
            Err(payload) => {
                let text = payload.downcast_ref::<String>().map(String::as_str);
                let text = text.or(payload.downcast_ref::<&str>().copied());
                let message = text.unwrap_or("a value that is no text").to_owned();
                Some(("panic", message, PANICKED_AT.take()))
            }
        };
        let mut finish = json!({"call": "finish", "report": {}});
        if let Some((error, message, at)) = &failure {
            finish["failure"] = json!({"error": error, "message": message, "stack": at.as_slice()});
            finish["report"]["failure"] = json!(message);
        }
        expect::<()>(self.cluster.call(finish));
        if self.is_member {
            expect::<()>(self.cluster.call(json!({"call": "end-test"})));
            IS_IN_BODY.store(false, Ordering::Relaxed);
        } else {
            EXIT.with(|_| ());
        }
        leave_test()
    }
}

/// The rest of the test belongs to the outer process.
fn leave_test() -> ! {
    panic::resume_unwind(Box::new(()))
}

fn expect<T>(result: super::Result<T>) -> T {
    result.unwrap_or_else(|error| panic!("labrys: {error}"))
}

fn note_places_of_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let earlier = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            // It is gone if the thread is ending.
            let _ = PANICKED_AT.try_with(|at| at.replace(panic.location().map(place)));
            earlier(panic);
        }));
    });
}
