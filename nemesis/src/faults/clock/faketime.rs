//! The clocks of daemons that were started under libfaketime ([`crate::faketime`]).
//!
//! What is verified: that the daemon has the library in its memory and the file's name in its environment, and that the clock reads what it
//! should. The latter is seen by another process, a `date` under the same library and file, whose clock is by construction the daemon's: between two
//! readings of the machine's clock it must read what the course says of some moment between them. A rate is watched for so long that
//! the right one could not have passed for it.
//!
//! This clock is as a machine's, and goes on while no process lives. So a process that is started again finds the jumps of its predecessors in it.

use super::{DaemonClock, RIGHT_PERMILLE, Watched};
use crate::faketime::{Course, Libfaketime};
use crate::faults::injector::{Done, Node, Problem};
use crate::files;
use crate::host::ProcessState;

/// A rate is watched for so long at least, by the machine's clock.
const WATCHED_NS: i64 = 100_000_000;

/// The library rounds, and counts in floating point.
const PRECISION_NS: i64 = 1_000;

/// Reads the machine's clock, that of the library, and the machine's again; several times, as a busy machine may take long between two of them.
const SANDWICHES: &str =
    "for again in 1 2 3; do date +%s%N && env \"$@\" date +%s%N && date +%s%N || exit; done";

pub(super) struct Clock<'a> {
    pub node: &'a Node<'a>,
    pub means: &'a Libfaketime,
}

/// What the clock read between two readings of the machine's.
#[derive(Clone, Copy)]
struct Sample {
    before_ns: i64,
    reading_ns: i64,
    after_ns: i64,
}

impl DaemonClock for Clock<'_> {
    fn is_read(&self) -> Result<bool, Problem> {
        let library = self.means.library.to_string_lossy();
        let variable = format!("FAKETIME_TIMESTAMP_FILE={}", self.means.file.display());
        let mut last = None;
        // One that has just been started has nothing loaded yet.
        let seen = self.node.engine.patience.wait_for(|| {
            let Some((process, state)) = self.node.living()? else { return Ok(Some(false)) };
            last = Some(process.pid);
            let has = |what: &str, wanted: &str, separators: &[u8]| {
                let content = self.node.host.read_file(format!("/proc/{}/{what}", process.pid).as_ref());
                // That of one that has died meanwhile cannot be read, which the next look will say.
                content.is_ok_and(|content| {
                    let mut parts = content.split(|byte| separators.contains(byte));
                    parts.any(|part| String::from_utf8_lossy(part) == wanted)
                })
            };
            let is_loaded = has("maps", &library, b" \n") && has("environ", &variable, b"\0");
            Ok::<_, Problem>(is_loaded.then_some(state == ProcessState::Running))
        })?;
        let not_loaded = || {
            format!(
                "libfaketime ({library}) is not loaded in process {}, so its clock cannot be moved: is the program linked statically, setuid, or a \
                 script that resets its environment?",
                last.unwrap_or_default()
            )
        };
        Ok(seen.ok_or_else(not_loaded)?)
    }

    fn set(&self, rate_permille: u64, jump_ms: Option<u64>) -> Done {
        let course = self.course()?;
        let now_ns = number(&self.node.host.run("date", &["+%s%N"])?)?;
        let mut next = course.at_rate(now_ns, rate_permille);
        match jump_ms {
            Some(by_ms) => next = next.jumped(self.node.fault_id(), by_ms),
            None => {
                next.jumps.remove(&self.node.fault_id());
            }
        }
        Ok(self.node.host.write_file(&self.means.file, next.text().as_bytes())?)
    }

    fn check(&self, _: u64) -> Done {
        match self.course()?.jumps.contains_key(&self.node.fault_id()) {
            true => Err("the jump of the fault is still among those of its clock".into()),
            // The rate is looked at where it is watched.
            false => Ok(()),
        }
    }

    fn jumped(&self, _: u64) -> Result<Option<Watched>, Problem> {
        let course = self.course()?;
        let jump = course.jumps.get(&self.node.fault_id()).ok_or("its clock has no command to jump")?;
        self.sample(&course)?;
        Ok(Some(Watched { from_ns: jump.from_ns, to_ns: jump.to_ns, within_ns: 0 }))
    }

    fn watch(&self, rate_permille: u64) -> Result<Option<Watched>, Problem> {
        let course = self.course()?;
        if course.rate_permille != rate_permille {
            let detail = format!(
                "its clock is set to run at {} thousandths of the machine's rate instead of {rate_permille}",
                course.rate_permille
            );
            return Err(detail.into());
        }
        let off_permille = i64::try_from(rate_permille.abs_diff(RIGHT_PERMILLE)).unwrap_or(i64::MAX);
        let mut samples = vec![self.sample(&course)?];
        let watched = self.node.engine.patience.wait_for(|| {
            let later = self.sample(&course)?;
            let shows = |first: &&Sample| {
                let passed_ns = later.before_ns - first.after_ns;
                // As much as the readings may be off together.
                let blur_ns = first.blur_ns() + later.blur_ns();
                let is_enough = passed_ns.saturating_mul(off_permille) / 1000 > blur_ns || off_permille == 0;
                passed_ns >= WATCHED_NS && is_enough
            };
            let pair = samples.iter().find(shows).map(|first| (*first, later));
            samples.push(later);
            Ok::<_, Problem>(pair)
        })?;
        // If there is no such pair, nothing that was read speaks against the course, but nothing tells it from a right one either.
        Ok(watched.map(|(first, later)| Watched {
            from_ns: course.ahead_ns(first.after_ns),
            to_ns: course.ahead_ns(later.before_ns),
            within_ns: (later.before_ns - first.after_ns).unsigned_abs(),
        }))
    }
}

impl Clock<'_> {
    /// How it runs; right if there is no file.
    fn course(&self) -> Result<Course, Problem> {
        let file = &self.means.file;
        let Some(content) = files::read(self.node.host, file)? else { return Ok(Course::right(0)) };
        let senseless = || {
            format!("{} does not say how the clock runs: remove it, and the clock is right", file.display())
        };
        Ok(Course::read(&String::from_utf8_lossy(&content)).ok_or_else(senseless)?)
    }

    fn sample(&self, course: &Course) -> Result<Sample, Problem> {
        let pairs = self.means.environment().into_iter().map(|(name, value)| format!("{name}={value}"));
        let pairs: Vec<String> = pairs.collect();
        let arguments = ["-c", SANDWICHES, "sh"].into_iter().chain(pairs.iter().map(String::as_str));
        let printed = self.node.host.run("sh", &arguments.collect::<Vec<_>>())?;
        let numbers = printed.lines().map(number).collect::<Result<Vec<_>, _>>()?;
        let samples = numbers.chunks_exact(3).map(|one| Sample {
            before_ns: one[0],
            reading_ns: one[1],
            after_ns: one[2],
        });
        let samples: Vec<Sample> = samples.collect();
        samples.iter().try_for_each(|sample| sample.check(course))?;
        Ok(samples.into_iter().min_by_key(Sample::blur_ns).ok_or("`date` says nothing")?)
    }
}

impl Sample {
    fn blur_ns(&self) -> i64 {
        self.after_ns - self.before_ns
    }

    fn check(&self, course: &Course) -> Done {
        let reading_ns = self.reading_ns;
        let earliest_ns = course.reading_ns(self.before_ns).saturating_sub(PRECISION_NS);
        let latest_ns = course.reading_ns(self.after_ns).saturating_add(PRECISION_NS);
        if (earliest_ns..=latest_ns).contains(&reading_ns) {
            return Ok(());
        }
        let detail = format!(
            "under libfaketime the clock reads {reading_ns} ns, which is not between {earliest_ns} and {latest_ns}, as it should at {} \
             thousandths of the machine's rate",
            course.rate_permille
        );
        Err(detail.into())
    }
}

fn number(text: &str) -> Result<i64, Problem> {
    let text = text.trim();
    let other = |_| format!("`date +%s%N` says `{text}`: GNU's, which knows nanoseconds, is needed");
    Ok(text.parse().map_err(other)?)
}
