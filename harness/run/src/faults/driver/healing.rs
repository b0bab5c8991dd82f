//! Ends all faults that are still active when the clients have stopped.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use labrys_faults::types::{Failure, Family, FaultReport, Request};
use labrys_history::faults::{Action, FaultEvent, Phase};
use labrys_nemesis::ClientError;
use labrys_testbed::process::lock;

use super::steps::nodes_of_command;
use super::{Active, FaultDriver};
use crate::under_test::Readiness;

/// The pause before another attempt to end a user's fault. The cluster may need an election first.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

type Response = Result<Vec<FaultReport>, ClientError>;

impl FaultDriver {
    /// Undoes all faults that are still active because the run was stopped or an undo failed.
    ///
    /// Returns `Ok(Err(reason))` if the cluster did not re-add its removed members before the
    /// timeout `within` expired. The system is to blame for that, not the harness.
    ///
    /// # Errors
    /// Fails if any other fault of ours cannot be undone.
    pub fn heal(&self, within: Duration) -> Result<Readiness> {
        self.end_user_faults(within)?;
        let _alone = self.0.steps.write().unwrap_or_else(PoisonError::into_inner);
        let mut left = self.all_active();
        for active in &left {
            let family = active.injected.resolved.family();
            let event = FaultEvent::new(active.injected.id, Action::Undo, Phase::Invoke, family);
            self.0.history.record(active.introduced(event).draft())?;
        }
        let began = Instant::now();
        loop {
            let response = self.0.nemesis.request(Request::UndoAll);
            let missing = missing_members(&left, &response);
            let is_last = missing.is_none() || began.elapsed() >= within;
            let has_ended = |it: &mut Active| is_last || outcome_of(it, &response).is_ok();
            for active in left.extract_if(.., has_ended) {
                let end = outcome_of(&active, &response);
                self.record_end(active.injected.id, end.clone())?;
                self.0.history.record(active.completion(Action::Undo, end).draft())?;
            }
            match (response, missing) {
                (Ok(_), _) => return Ok(Ok(())),
                (Err(error), None) => bail!("the nemesis could not undo all faults: {error}"),
                (_, Some(why)) if is_last => return Ok(Err(why)),
                _ => {}
            }
        }
    }

    fn all_active(&self) -> Vec<Active> {
        lock(&self.0.state).active.values().cloned().collect()
    }

    /// Ends the user's faults and commands, with retries. They may need a working cluster, so the
    /// other faults end first.
    pub(crate) fn end_user_faults(&self, within: Duration) -> Result<()> {
        let is_users = |active: &Active| {
            let fault = &active.injected.resolved;
            fault.family() == Family::Own || nodes_of_command(fault).is_some()
        };
        let began = Instant::now();
        while self.all_active().iter().any(is_users) && !self.user_faults()?.is_abandoned() {
            let mut faults = self.all_active();
            faults.retain(|active| active.within.is_none());
            faults.sort_by_key(is_users);
            let mut is_done = true;
            for active in &faults {
                // The history has the error.
                is_done &= self.end(active.injected.id).is_ok() || !is_users(active);
            }
            if is_done {
                break;
            }
            let user_faults = self.user_faults()?;
            if user_faults.is_stopping() || began.elapsed() >= within {
                user_faults.abandon();
                break;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        Ok(())
    }
}

/// If some faults could not be undone and all of them are membership faults, returns a message with
/// the reason.
fn missing_members(active: &[Active], response: &Response) -> Option<String> {
    let Err(ClientError::Refused(Failure { faults, left_behind, .. })) = response else {
        return None;
    };
    let left = faults.iter().filter(|report| left_behind.contains(&report.fault_id));
    let why = left.flat_map(|report| &report.failures).next_back();
    let why = why.map(|failure| format!(": {}", failure.detail)).unwrap_or_default();
    let is_membership = |id: &u64| {
        let mut faults = active.iter().map(|active| &active.injected);
        faults.any(|fault| fault.id == *id && fault.resolved.family() == Family::Membership)
    };
    let are_only_members_missing = !left_behind.is_empty() && left_behind.iter().all(is_membership);
    are_only_members_missing.then(|| format!("the cluster did not re-add its removed members{why}"))
}

/// Extracts one fault's outcome, and its report if there is one, from the response to `UndoAll`.
fn outcome_of<'r>(
    active: &Active,
    response: &'r Response,
) -> Result<Option<&'r FaultReport>, String> {
    let id = active.injected.id;
    if active.injected.resolved.family() == Family::Own {
        return Err("its program has not ended it".to_owned());
    }
    let reports = match response {
        Ok(reports) => reports,
        Err(ClientError::Refused(failure)) if !failure.left_behind.contains(&id) => &failure.faults,
        Err(error) => return Err(error.to_string()),
    };
    Ok(reports.iter().find(|report| report.fault_id == id))
}
