//! Clock faults for daemons that run under libfaketime ([`crate::faketime`]).
//!
//! Verification checks that the daemon has mapped the library and that its environment names the
//! timestamp file. It then runs `date` under the same library and file, so that `date` sees the
//! same clock as the daemon. Each reading is bracketed by two readings of the machine's clock, and
//! must match the expected fake time (the `FakeTime`) at some moment in between. To verify a rate,
//! readings are taken until the drift between two of them exceeds their uncertainty.
//!
//! Like a machine's clock, the fake clock outlives the process: a restarted daemon sees the earlier
//! jumps.

use labrys_host::{FakeTime, Libfaketime, ProcessState, bypass_reason, is_go};

use super::control::{DaemonClock, Measurement};
use super::rate::{NORMAL_PERMILLE, change};
use crate::files;
use crate::inject::injector::{Node, StepError, StepResult};

/// Minimum time over which a rate is measured.
const MEASUREMENT_NS: i64 = 100_000_000;

/// Tolerance for the library's floating-point arithmetic.
const PRECISION_NS: i64 = 1_000;

/// Reads the machine's clock, the fake clock, and the machine's clock again. A busy machine may
/// delay a reading, so the script does this three times. The round in which the two readings of the
/// machine's clock are closest together is used.
const SAMPLE_SCRIPT: &str =
    "for again in 1 2 3; do date +%s%N && env \"$@\" date +%s%N && date +%s%N || exit; done";

pub(super) struct Clock<'a> {
    pub node: &'a Node<'a>,
    pub libfaketime: &'a Libfaketime,
}

/// A reading of the fake clock between two readings of the machine's.
#[derive(Clone, Copy)]
struct Sample {
    before_ns: i64,
    reading_ns: i64,
    after_ns: i64,
}

impl DaemonClock for Clock<'_> {
    fn is_read(&self) -> Result<bool, StepError> {
        let library = self.libfaketime.library.to_string_lossy();
        let variable = format!("FAKETIME_TIMESTAMP_FILE={}", self.libfaketime.file.display());
        let mut last = None;
        // A process that has just started has not loaded its libraries yet.
        let seen = self.node.run.timeouts.wait_for(|| {
            let Some((process, state)) = self.node.live_daemon()? else { return Ok(Some(false)) };
            last = Some(process.pid);
            let has = |what: &str, wanted: &str, separators: &[u8]| {
                let content =
                    self.node.host.read_file(format!("/proc/{}/{what}", process.pid).as_ref());
                // Fails if the process has died, which the next poll detects.
                content.is_ok_and(|content| {
                    let mut parts = content.split(|byte| separators.contains(byte));
                    parts.any(|part| String::from_utf8_lossy(part) == wanted)
                })
            };
            let is_loaded = has("maps", &library, b" \n") && has("environ", &variable, b"\0");
            Ok::<_, StepError>(is_loaded.then_some(state == ProcessState::Running))
        })?;
        let not_loaded = || {
            format!(
                "libfaketime ({library}) is not loaded in process {}, so its clock cannot be \
                 moved: is the program linked statically, setuid, or a script that resets its \
                 environment?",
                last.unwrap_or_default()
            )
        };
        let is_read = seen.ok_or_else(not_loaded)?;
        // Behind a script or in an image, the program is known only now.
        let head = last.and_then(|pid| {
            self.node.host.run("head", &["-c", "4096", &format!("/proc/{pid}/exe")]).ok()
        });
        if head.is_some_and(|head| is_go(head.as_bytes())) {
            return Err("its program is written in Go, so libfaketime cannot change its clock. \
                        Leave out the clock faults"
                .into());
        }
        Ok(is_read)
    }

    fn is_bypassed(&self) -> Result<bool, StepError> {
        let Some((daemon, _)) = self.node.live_daemon()? else { return Ok(false) };
        let others = self.node.host.other_processes(daemon);
        let mut pids: Vec<i32> = others.iter().map(|process| process.pid).collect();
        if !pids.iter().any(|pid| self.keeps_true_time(*pid)) {
            return Ok(false);
        }
        // The process with the true time may be only a helper of the server.
        pids.push(daemon.pid);
        let port = self.node.daemon()?.port;
        let mut servers = port.map(|port| self.node.host.listeners(port)).unwrap_or_default();
        servers.retain(|pid| pids.contains(pid));
        Ok(servers.iter().all(|pid| self.keeps_true_time(*pid)))
    }

    fn set(&self, rate_permille: u64, jump_ms: Option<i64>) -> StepResult {
        let setting = self.setting()?;
        let now_ns = number(&self.node.host.run("date", &["+%s%N"])?)?;
        let mut next = setting.at_rate(now_ns, rate_permille);
        match jump_ms {
            Some(by_ms) => next = next.jumped(self.node.fault_id(), by_ms),
            None => {
                if next.jumps.remove(&self.node.fault_id()).is_some() {
                    next.ahead_ns += change(&self.node.fault.resolved)
                        .map_or(0, |change| change.correction_ms() * 1_000_000);
                }
            }
        }
        Ok(self.node.host.write_file(&self.libfaketime.file, next.text().as_bytes())?)
    }

    fn check(&self, _: u64) -> StepResult {
        if self.setting()?.jumps.contains_key(&self.node.fault_id()) {
            Err("the clock file still contains this fault's jump".into())
        } else {
            // `watch` verifies the rate.
            Ok(())
        }
    }

    fn jumped(&self, _: i64) -> Result<Option<Measurement>, StepError> {
        let setting = self.setting()?;
        let jump = setting
            .jumps
            .get(&self.node.fault_id())
            .ok_or("the clock file does not contain this fault's jump")?;
        self.sample(&setting)?;
        Ok(Some(Measurement { from_ns: jump.from_ns, to_ns: jump.to_ns, within_ns: 0 }))
    }

    fn watch(&self, rate_permille: u64) -> Result<Option<Measurement>, StepError> {
        let setting = self.setting()?;
        if setting.rate_permille != rate_permille {
            let detail = format!(
                "its clock is set to run at {} per mille of the machine's rate instead of \
                 {rate_permille}",
                setting.rate_permille
            );
            return Err(detail.into());
        }
        let off_permille =
            i64::try_from(rate_permille.abs_diff(NORMAL_PERMILLE)).unwrap_or(i64::MAX);
        let mut samples = vec![self.sample(&setting)?];
        let watched = self.node.run.timeouts.wait_for(|| {
            let later = self.sample(&setting)?;
            let shows_drift = |first: &&Sample| {
                let passed_ns = later.before_ns - first.after_ns;
                // The combined uncertainty of both samples.
                let uncertainty_ns = first.uncertainty_ns() + later.uncertainty_ns();
                let is_measurable = passed_ns.saturating_mul(off_permille) / 1000 > uncertainty_ns
                    || off_permille == 0;
                passed_ns >= MEASUREMENT_NS && is_measurable
            };
            let pair = samples.iter().find(shows_drift).map(|first| (*first, later));
            samples.push(later);
            Ok::<_, StepError>(pair)
        })?;
        // If no pair of samples was far enough apart, the result is `None`: the samples match the
        // setting, but are too imprecise to show a drift.
        Ok(watched.map(|(first, later)| Measurement {
            from_ns: setting.ahead_ns(first.after_ns),
            to_ns: setting.ahead_ns(later.before_ns),
            within_ns: (later.before_ns - first.after_ns).unsigned_abs(),
        }))
    }
}

impl Clock<'_> {
    /// Returns whether a process is certain not to read the fake clock. One that has gone is not.
    fn keeps_true_time(&self, pid: i32) -> bool {
        let host = self.node.host;
        let head = host.read_part(format!("/proc/{pid}/exe").as_ref(), 0, 4096);
        if head.is_ok_and(|head| bypass_reason(&head).is_some()) {
            return true;
        }
        let Ok(maps) = host.read_file(format!("/proc/{pid}/maps").as_ref()) else { return false };
        let maps = String::from_utf8_lossy(&maps);
        // The loader maps what is preloaded before libc, so a process that is starting has neither.
        let has_libc = ["/libc.so", "/libc-"].iter().any(|name| maps.contains(name));
        has_libc && !maps.contains(&*self.libfaketime.library.to_string_lossy())
    }

    /// Reads the current setting. Without a file, the clock is unmodified.
    fn setting(&self) -> Result<FakeTime, StepError> {
        let file = &self.libfaketime.file;
        let Some(content) = files::read(self.node.host, file)? else {
            return Ok(FakeTime::accurate(0));
        };
        let malformed = || format!("{} is malformed. Remove it to reset the clock", file.display());
        Ok(FakeTime::read(&String::from_utf8_lossy(&content)).ok_or_else(malformed)?)
    }

    fn sample(&self, setting: &FakeTime) -> Result<Sample, StepError> {
        let pairs = self
            .libfaketime
            .environment()
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"));
        let pairs: Vec<String> = pairs.collect();
        let arguments =
            ["-c", SAMPLE_SCRIPT, "sh"].into_iter().chain(pairs.iter().map(String::as_str));
        let output = self.node.host.run("sh", &arguments.collect::<Vec<_>>())?;
        let numbers = output.lines().map(number).collect::<Result<Vec<_>, _>>()?;
        let samples = numbers
            .as_chunks()
            .0
            .iter()
            .map(|&[before_ns, reading_ns, after_ns]| Sample { before_ns, reading_ns, after_ns });
        let samples: Vec<Sample> = samples.collect();
        samples.iter().try_for_each(|sample| sample.check(setting))?;
        Ok(samples
            .into_iter()
            .min_by_key(Sample::uncertainty_ns)
            .ok_or("`date` printed nothing")?)
    }
}

impl Sample {
    fn uncertainty_ns(&self) -> i64 {
        self.after_ns - self.before_ns
    }

    fn check(&self, setting: &FakeTime) -> StepResult {
        let reading_ns = self.reading_ns;
        let earliest_ns = setting.reading_ns(self.before_ns).saturating_sub(PRECISION_NS);
        let latest_ns = setting.reading_ns(self.after_ns).saturating_add(PRECISION_NS);
        if (earliest_ns..=latest_ns).contains(&reading_ns) {
            return Ok(());
        }
        let detail = format!(
            "under libfaketime the clock reads {reading_ns} ns, which is not between \
             {earliest_ns} and {latest_ns}, as it should at {} thousandths of the machine's rate",
            setting.rate_permille
        );
        Err(detail.into())
    }
}

fn number(text: &str) -> Result<i64, StepError> {
    let text = text.trim();
    let other = |_| format!("`date +%s%N` printed `{text}`. GNU date is required for nanoseconds");
    Ok(text.parse().map_err(other)?)
}
