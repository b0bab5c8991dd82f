//! Clock faults that change the machine's own clock ([`crate::machine_clock`]). They are used if
//! the engine is configured with a clock program.
//!
//! When faults overlap, jumps add up and the largest drift wins, so the clock's state is a function
//! of the set of active faults. Undoing the last active fault restores both the clock's rate and
//! its offset.
//!
//! Verification compares the clock with `CLOCK_MONOTONIC_RAW`. A jump must have the requested size
//! to within about a millisecond. The rate is measured over [`MEASUREMENT_NS`], and must be right
//! to within [`RATE_PRECISION_PPM`].

use std::time::Duration;

use labrys_faults::types::{ClockChange, Effect, why_unsupported_by_machine_clock};
use serde::de::DeserializeOwned;

use super::rate::{change, max_deviation_permille, others};
use crate::inject::injector::{Injector, Node, StepError, StepResult};
use crate::machine_clock::{ClockCommand, ClockStatus};

/// Time for the clock program, which may have to stop or start a time service.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(40);

/// Minimum time over which a rate is measured. The smallest drift, 1 %, amounts to 0.5 ms over that
/// time.
const MEASUREMENT_NS: i64 = 50_000_000;

/// Tolerance of the rate. It is above the 500 ppm by which a time service can adjust the frequency
/// with `adjtimex`, and well below the smallest drift, 10 000 ppm.
const RATE_PRECISION_PPM: i64 = 2_000;
const READING_PRECISION_NS: i64 = 50_000;
const JUMP_PRECISION_NS: i64 = 1_000_000;

pub(in crate::inject) struct MachineClock;

impl Injector for MachineClock {
    fn check(&self, node: &Node<'_>) -> StepResult {
        let reason = change(&node.fault.resolved).and_then(why_unsupported_by_machine_clock);
        reason.map_or(Ok(()), |reason| Err(reason.into()))
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let this = change(&node.fault.resolved);
        let (before, after) = hold(node, command(node, this))?;
        let Some(ms) = this.and_then(ClockChange::jump_ms) else { return Ok(()) };
        let from_ns = off_ns(&before)?;
        let to_ns = off_ns(&after)?;
        let wanted_ns = ms.saturating_mul(1_000_000);
        let passed_ns = after.reading.raw_ns.saturating_sub(before.reading.raw_ns);
        // Allow for a drift that is active at the same time.
        let tolerated_ns = JUMP_PRECISION_NS + passed_ns / 5;
        if to_ns.saturating_sub(from_ns).saturating_sub(wanted_ns).abs() > tolerated_ns {
            let jumped_ns = to_ns - from_ns;
            return Err(
                format!("the machine's clock jumped by {jumped_ns} ns instead of {ms} ms").into()
            );
        }
        node.record(Effect::ClockWrong {
            from_us: from_ns / 1_000,
            to_us: to_ns / 1_000,
            within_us: 0,
        });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let this = change(&node.fault.resolved);
        let held = command(node, this);
        let (first, later) = watch(node, held.drift_percent)?;
        let from_us = off_ns(&first)? / 1_000;
        let to_us = off_ns(&later)? / 1_000;
        let own = percent(max_deviation_permille(this.into_iter()));
        // A jump was already recorded in `apply`.
        if own == held.drift_percent && own != 0 {
            let within_us = later.reading.raw_ns.abs_diff(first.reading.raw_ns) / 1_000;
            node.record(Effect::ClockWrong { from_us, to_us, within_us });
        } else if own != 0 {
            node.record(Effect::ClockStillWrong { offset_us: to_us });
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        if others(node).next().is_some() {
            hold(node, command(node, None))?;
        } else {
            let _: Option<i64> = run_clock_program(node, &["restore"])?;
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        // Restoring has checked the rate. Since then the time services have been running again, and
        // they may change it.
        let later: ClockStatus = match others(node).next() {
            Some(_) => watch(node, command(node, None).drift_percent)?.1,
            None => run_clock_program(node, &["read"])?,
        };
        node.record(match (later.off_ns, others(node).next()) {
            (None, None) => Effect::ClockRight { offset_us: 0 },
            (Some(off_ns), Some(_)) => Effect::ClockStillWrong { offset_us: off_ns / 1_000 },
            _ => {
                return Err(
                    "the state file of the machine's clock does not match the active faults".into(),
                );
            }
        });
        Ok(())
    }
}

fn off_ns(seen: &ClockStatus) -> Result<i64, StepError> {
    Ok(seen.off_ns.ok_or("no fault is active on the machine's clock")?)
}

fn percent(permille: i64) -> i32 {
    i32::try_from(permille / 10).unwrap_or(i32::MAX)
}

/// Returns the command that combines `this` with the node's other clock faults.
fn command(node: &Node<'_>, this: Option<ClockChange>) -> ClockCommand {
    let all = || others(node).chain(this);
    ClockCommand {
        ahead_ms: all().filter_map(ClockChange::jump_ms).fold(0, u64::saturating_add_signed),
        drift_percent: percent(max_deviation_permille(all())),
    }
}

/// Verifies the drift, and returns the two readings.
fn watch(node: &Node<'_>, drift_percent: i32) -> Result<(ClockStatus, ClockStatus), StepError> {
    let first: ClockStatus = run_clock_program(node, &["read"])?;
    let watched = node.run.timeouts.wait_for(|| {
        let later: ClockStatus = run_clock_program(node, &["read"])?;
        let is_enough = later.reading.raw_ns - first.reading.raw_ns >= MEASUREMENT_NS;
        Ok::<_, StepError>(is_enough.then_some(later))
    })?;
    let later = watched.ok_or("timed out measuring the rate of the machine's clock")?;
    let passed_ns = later.reading.raw_ns - first.reading.raw_ns;
    let gained_ns = (later.reading.real_ns - first.reading.real_ns) - passed_ns;
    let expected_ns = passed_ns / 100 * i64::from(drift_percent);
    if (gained_ns - expected_ns).abs()
        > passed_ns / 1_000_000 * RATE_PRECISION_PPM + READING_PRECISION_NS
    {
        let detail = format!(
            "the machine's clock gained {gained_ns} ns in {passed_ns} ns, which is not \
             {drift_percent} percent of that: is an unknown time service adjusting it?"
        );
        return Err(detail.into());
    }
    Ok((first, later))
}

/// Applies the command, and returns the readings just before and after.
fn hold(node: &Node<'_>, command: ClockCommand) -> Result<(ClockStatus, ClockStatus), StepError> {
    run_clock_program(
        node,
        &["hold", &command.ahead_ms.to_string(), &command.drift_percent.to_string()],
    )
}

fn run_clock_program<T: DeserializeOwned>(node: &Node<'_>, words: &[&str]) -> Result<T, StepError> {
    let [program, first @ ..] = &node.run.programs.clock[..] else {
        return Err("no program for changing the machine's clock is configured".into());
    };
    let arguments: Vec<&str> =
        first.iter().map(String::as_str).chain(words.iter().copied()).collect();
    let output = node.host.run_within(PROGRAM_TIMEOUT, program, &arguments)?;
    let response = output.trim();
    Ok(serde_json::from_slice(response.as_bytes())
        .map_err(|error| format!("`{program}` printed `{response}`: {error}"))?)
}
