//! [`OwnFaults`]: begins and ends the user's own faults for the [`FaultDriver`].
//!
//! A fault may *give up*, because other faults keep the cluster from cooperating. It is then ended
//! as usual. An *error* means that the program is wrong. It stops the run at once, because the
//! cluster is in a state that nobody intended, and what follows would be blamed on the system.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Result, anyhow, bail};
use labrys_config::error::usage;
use labrys_testbed::process::lock;

use super::program::FaultProgram;
use super::protocol::{Request, Response, VERSION};
use super::{Control, Scope, Session};
use crate::faults::{FaultDriver, OwnEffect, OwnProgress, UserFaults};
use crate::under_test::Excused;

/// The longest text of a program that is kept. A traceback has a few thousand characters.
const MAX_TEXT_CHARS: usize = 20_000;

/// The programs of a run's own faults, and what each has done.
pub(crate) struct OwnFaults {
    control: Arc<Control>,
    /// The file for the standard error of all programs.
    log: PathBuf,
    /// By name. A lock is held while the program works.
    faults: BTreeMap<String, Mutex<OwnFault>>,
    /// The scopes of the active faults and commands, by id.
    scopes: Mutex<BTreeMap<u64, Arc<Scope>>>,
    error: Mutex<Option<String>>,
    is_abandoned: AtomicBool,
}

#[derive(Default)]
struct OwnFault {
    /// `None` until it is needed, and after it has broken the protocol.
    program: Option<FaultProgram>,
    /// The id of the occurrence that the program has yet to end.
    active: Option<u64>,
    has_ever_begun: bool,
    /// Why it has given up although no other fault was active.
    unexplained: Option<String>,
    /// Why the last attempt to end it has failed.
    not_ended: Option<String>,
}

impl OwnFaults {
    pub fn new(control: Arc<Control>, log: PathBuf) -> OwnFaults {
        let names = control.config.own_faults.0.keys();
        let faults = names.map(|name| (name.clone(), Mutex::default())).collect();
        OwnFaults {
            control,
            log,
            faults,
            scopes: Mutex::default(),
            error: Mutex::default(),
            is_abandoned: false.into(),
        }
    }

    /// Starts the programs of the faults that the run has planned, so that a mistake in one shows
    /// at once.
    pub fn load(&self, driver: &FaultDriver) -> Result<()> {
        for name in self.control.config.used_own_faults()? {
            self.start(&name, &mut lock(&self.faults[&name]), driver)
                .map_err(|error| usage(anyhow!(self.describe(&name, &format!("{error:#}")))))?;
        }
        Ok(())
    }

    fn start(&self, name: &str, fault: &mut OwnFault, driver: &FaultDriver) -> Result<()> {
        let file = self.control.cluster.system.locate(&self.control.config.own_faults.0[name].file);
        let mut program = FaultProgram::start(&self.control, Path::new(&file), &self.log)?;
        let session = Session { control: &self.control, driver, scope: &Scope::default() };
        match program.ask(&Request::Hello { protocol: VERSION, fault: name.to_owned() }, session)? {
            Response::Done { .. } => fault.program = Some(program),
            Response::Declined { reason: error }
            | Response::GaveUp { error }
            | Response::Error { error } => bail!(error),
        }
        Ok(())
    }

    /// Sends a request to a fault's program. Any breach of the protocol is an error of the fault.
    fn ask(
        &self,
        name: &str,
        fault: &mut OwnFault,
        request: &Request,
        session: Session<'_>,
    ) -> Response {
        let mut exchange = || {
            if fault.program.is_none() {
                self.start(name, fault, session.driver)?;
            }
            fault.program.as_mut().expect("it has just started").ask(request, session)
        };
        exchange().unwrap_or_else(|error| {
            // With the process, the knowledge of how to end the fault is gone.
            fault.program = None;
            fault.active = None;
            Response::Error { error: format!("{error:#}") }
        })
    }

    fn describe(&self, name: &str, problem: &str) -> String {
        let file = &self.control.config.own_faults.0[name].file;
        format!("your fault `{name}` ({file}) failed: {}", shortened(problem))
    }

    /// Notes an error of a fault, and stops the run.
    fn fail(&self, name: &str, problem: &str) -> anyhow::Error {
        let message = self.describe(name, problem);
        lock(&self.error).get_or_insert(message.clone());
        self.control.stop.request();
        self.control.cluster.excuse_all();
        anyhow!(message)
    }

    fn scope(&self, id: u64) -> Arc<Scope> {
        match lock(&self.scopes).entry(id) {
            Entry::Occupied(scope) => Arc::clone(scope.get()),
            Entry::Vacant(place) => {
                Arc::clone(place.insert(Arc::new(Scope { within: Some(id), ..Scope::default() })))
            }
        }
    }

    /// Returns whether a fault has had an error, or will never end.
    pub fn is_broken(&self) -> bool {
        lock(&self.error).is_some() || self.is_abandoned()
    }

    /// Returns a warning for each fault whose end was cut short, because the run was stopping.
    pub fn left_behind(&self) -> Vec<String> {
        let warning = |(name, fault): (&String, &Mutex<OwnFault>)| {
            let error = shortened(lock(fault).not_ended.as_ref()?.lines().next()?);
            Some(format!("the run stopped before your fault `{name}` could be ended: {error}"))
        };
        if self.is_stopping() {
            self.faults.iter().filter_map(warning).collect()
        } else {
            Vec::new()
        }
    }

    /// Returns the error of a user's fault that keeps the run from having a verdict, if there is
    /// one. Call it after the faults have been healed.
    pub fn error(&self) -> Option<anyhow::Error> {
        let never_worked = self.faults.iter().find_map(|(name, fault)| {
            let fault = lock(fault);
            let problem = match (&fault.not_ended, &fault.unexplained) {
                (Some(error), _) => format!("it could not be ended in time: {error}"),
                (None, Some(error)) if !fault.has_ever_begun => {
                    format!(
                        "it gave up in each turn, even without other faults. Correct the step, or \
                         retry it with `wait_until`: {error}"
                    )
                }
                (None, _) => return None,
            };
            Some(self.describe(name, &problem))
        });
        // What a fault could not do while the run was stopping says nothing about it.
        let never_worked = never_worked.filter(|_| !self.control.stop.is_requested());
        lock(&self.error).clone().or(never_worked).map(|message| usage(anyhow!(message)))
    }
}

impl UserFaults for OwnFaults {
    fn begin(
        &self,
        driver: &FaultDriver,
        id: u64,
        name: &str,
        seed: Option<u32>,
        targets: &[String],
    ) -> Result<OwnEffect> {
        let declined = |reason: &str| OwnEffect {
            nodes: Vec::new(),
            result: format!("declined: {}", shortened(reason)),
            progress: OwnProgress::Nothing,
        };
        let mut fault = lock(&self.faults[name]);
        if fault.active.is_some() {
            return Ok(declined("it has not ended since its last turn"));
        }
        let scope = self.scope(id);
        let session = Session { control: &self.control, driver, scope: &scope };
        let derived = || labrys_config::OwnFault::seed(self.control.config.seed, id);
        let request =
            Request::Begin { seed: seed.unwrap_or_else(derived), targets: targets.into() };
        // A fault that has ended a moment ago may still keep the cluster from cooperating.
        let was_alone = !fault.has_ever_begun && driver.is_alone(id) && session.has_recovered();
        fault.active = Some(id);
        let response = self.ask(name, &mut fault, &request, session);
        let hit: Vec<String> = lock(&scope.hit).iter().cloned().collect();
        match response {
            Response::Done { nodes, result } => {
                if let Err(unknown) = self.control.nodes(nodes.as_deref().unwrap_or_default()) {
                    return Err(self.fail(name, &unknown.message));
                }
                fault.has_ever_begun = true;
                let result = result.map_or("began".to_owned(), |text| shortened(&text));
                Ok(OwnEffect {
                    nodes: nodes.unwrap_or(hit),
                    result,
                    progress: OwnProgress::Complete,
                })
            }
            Response::Declined { reason } if hit.is_empty() => {
                fault.active = None;
                Ok(declined(&reason))
            }
            // After its first step, a fault must be ended.
            Response::GaveUp { error } | Response::Declined { reason: error } => {
                let result = format!("gave up: {}", error.lines().next().unwrap_or_default());
                if was_alone && driver.is_alone(id) {
                    fault.unexplained.get_or_insert(error);
                }
                let progress =
                    if hit.is_empty() { OwnProgress::Nothing } else { OwnProgress::Partial };
                Ok(OwnEffect { nodes: hit, result: shortened(&result), progress })
            }
            Response::Error { error } => Err(self.fail(name, &error)),
        }
    }

    fn begin_command(&self, driver: &FaultDriver, id: u64, nodes: &[String]) -> Result<()> {
        let scope = self.scope(id);
        let session = Session { control: &self.control, driver, scope: &scope };
        let names = self.control.cluster.node_names();
        let mut hit = (0..names.len()).filter(|node| nodes.contains(&names[*node]));
        hit.try_for_each(|node| session.excuse(node, Excused::Shutdown).map(drop))
    }

    fn end(&self, driver: &FaultDriver, id: u64, name: Option<&str>) -> Result<()> {
        let scope = self.scope(id);
        let session = Session { control: &self.control, driver, scope: &scope };
        if let Some((name, fault)) = name.and_then(|name| self.faults.get_key_value(name)) {
            let mut fault = lock(fault);
            if fault.active == Some(id) {
                match self.ask(name, &mut fault, &Request::End, session) {
                    Response::Done { .. } => {}
                    Response::Declined { reason: error }
                    | Response::GaveUp { error }
                    | Response::Error { error } => {
                        if fault.program.is_none() {
                            return Err(self.fail(name, &error));
                        }
                        // The user's own client fails in its own ways, so every error is retried.
                        let summary = shortened(error.lines().next().unwrap_or_default());
                        fault.not_ended = Some(error);
                        bail!(summary);
                    }
                }
                fault.active = None;
                fault.not_ended = None;
            }
        }
        session.close()?;
        lock(&self.scopes).remove(&id);
        Ok(())
    }

    fn abandon(&self) {
        // A command that cannot be undone is left to the nemesis, which reports that.
        if self.faults.values().any(|fault| lock(fault).not_ended.is_some()) {
            self.is_abandoned.store(true, Ordering::Relaxed);
            self.control.cluster.excuse_all();
        }
    }

    fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    fn is_stopping(&self) -> bool {
        self.control.stop.is_requested()
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}
