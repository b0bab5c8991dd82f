//! [`Progress`]: shows that a long simulated test is still running, and how far it has got. The
//! test's own output appears only afterwards.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use labrys_testbed::process::lock;

/// The time until the first line. Most tests end sooner, and leave their runner's output as it is.
const FIRST_LINE: Duration = Duration::from_secs(10);
/// The time between further lines, which does not flood the log of a CI job.
const INTERVAL: Duration = Duration::from_secs(30);

/// The progress of one test, with all its seeds.
pub struct Progress {
    name: String,
    began: Instant,
    /// The time from `began` at which the next line is due.
    due: Mutex<Duration>,
}

impl Progress {
    /// Starts the clock of the test with this name.
    pub fn start(name: &str) -> Progress {
        Progress { name: name.to_owned(), began: Instant::now(), due: Mutex::new(FIRST_LINE) }
    }

    /// Prints the `activity` of the run with this seed, if a line is due.
    ///
    /// `cargo test`, `go test ./...` and pytest's workers hold a test's output back until it has
    /// ended. So the line goes to the user's terminal, and only without one to standard error.
    pub fn show(&self, seed: u64, activity: &str) {
        let Some(line) = self.line(self.began.elapsed(), seed, activity) else { return };
        let terminal = File::options().write(true).open("/dev/tty");
        if terminal.and_then(|mut terminal| terminal.write_all(line.as_bytes())).is_err() {
            // An error means that the runner has gone.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }

    fn line(&self, elapsed: Duration, seed: u64, activity: &str) -> Option<String> {
        let mut due = lock(&self.due);
        if elapsed < *due {
            return None;
        }
        *due = elapsed + INTERVAL;
        let name = labrys_sanitize::secrets::mask(&self.name);
        let seconds = elapsed.as_secs();
        Some(format!("labrys: {name}, seed {seed}, after {seconds} s: {activity}\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_test_prints_nothing_and_the_seeds_of_a_long_one_share_its_lines() {
        let progress = Progress::start("test_a");
        let line = |second| progress.line(Duration::from_secs(second), second % 3, "simulating");
        assert_eq!(
            (0..60).filter_map(line).collect::<Vec<_>>(),
            [
                "labrys: test_a, seed 1, after 10 s: simulating\n",
                "labrys: test_a, seed 1, after 40 s: simulating\n"
            ]
        );
    }
}
