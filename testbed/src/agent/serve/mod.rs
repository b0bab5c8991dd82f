//! [`serve`]: the agent of a node, from its first connection to the silence after the last.
//!
//! One thread accepts connections and watches for silence, one reads each connection, one writes it, one carries out each request: a
//! heartbeat is never behind a slow request or a peer that takes nothing. Only the latest connection is answered.
//!
//! Once ending has begun nothing else begins: the engine is taken away from those who would apply faults, and what would start or change
//! something on the machine goes through a [`Gate`], which is closed; what had begun before is waited for. So what is then found on the
//! machine is all that there is.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use labrys_nemesis::{
    Engine, Failure, FaultReport, Host, Journal, Outcome, Patience, ProcessIdentity, ProcessState, Programs,
    Request,
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::gate::Gate;
use super::link::{Link, TAKEN_WITHIN};
use super::machine::{hosts, local_host, on_machine};
use super::memory::{Memory, Taken};
use super::protocol::{
    AgentSetup, Answer, Ending, FromAgent, HostFailure, HostWork, MAXIMUM_LINE_BYTES, Noting, ToAgent, Work,
    line, read_line,
};
use super::{ENDED, IDENTITY, JOURNAL, SILENCE_MS, ending};
use crate::LocalHost;
use crate::process::{self, lock};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Who connects and says nothing for so long wants nothing.
const BEGINS_WITHIN: Duration = Duration::from_secs(10);

/// How long the last answers may take to go when the agent has ended.
const ANSWERS_GO_WITHIN: Duration = Duration::from_secs(2);

/// How long what was begun before the agent's end may take: most commands are killed after ten seconds.
const WORK_ENDS_WITHIN: Duration = Duration::from_secs(12);

/// How long a request may take to notice that its command was killed.
const KILLED_WORK_ENDS_WITHIN: Duration = Duration::from_secs(1);

/// Is an agent until it is told to end or receives nothing for too long; then heals, and returns. Also if the socket fails, everything has been undone
/// then, as far as possible.
pub fn serve(listener: &UnixListener, programs: Programs) -> Result<()> {
    let agent = Arc::new(Agent::new(programs));
    let accepted = agent.accept_until_the_end(listener);
    agent.end("its socket failed", false);
    agent.link.answers.wait_until_empty(ANSWERS_GO_WITHIN);
    accepted
}

/// What is known once a harness has said hello.
struct Premises {
    setup: AgentSetup,
    host: LocalHost,
    /// `None` once ending has begun.
    engine: Mutex<Option<Engine>>,
    /// What was left by an agent before this one, which was killed, and undone by this one.
    undone: Vec<FaultReport>,
}

enum Stage {
    /// There was no hello.
    Before,
    Working(Arc<Premises>),
    Ended,
}

struct Agent {
    incarnation: ProcessIdentity,
    programs: Programs,
    stage: Mutex<Stage>,
    link: Link,
    received: Mutex<Instant>,
    memory: Mutex<Memory>,
    gate: Gate,
    end: Mutex<Option<Ending>>,
}

impl Agent {
    fn new(programs: Programs) -> Agent {
        let pid = std::process::id().cast_signed();
        Agent {
            incarnation: ProcessIdentity { pid, start_ticks: process::start_ticks(pid).unwrap_or(0) },
            programs,
            stage: Mutex::new(Stage::Before),
            link: Link::default(),
            received: Mutex::new(Instant::now()),
            memory: Mutex::default(),
            gate: Gate::default(),
            end: Mutex::default(),
        }
    }

    fn accept_until_the_end(self: &Arc<Self>, listener: &UnixListener) -> Result<()> {
        let check_every = Timespec::try_from(CHECK_EVERY)?;
        for number in 1.. {
            loop {
                if lock(&self.end).is_some() {
                    return Ok(());
                }
                if self.silence_ends_at() < Instant::now() {
                    let why = format!("it had received nothing for {:.1} s", self.silence().as_secs_f64());
                    self.end(&why, false);
                    return Ok(());
                }
                // Interrupted by a signal: looked at again.
                if poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&check_every)).unwrap_or(0) > 0 {
                    break;
                }
            }
            let (stream, _) = listener.accept().context("listening")?;
            let agent = Arc::clone(self);
            let reader = move || agent.converse(number, &stream);
            std::thread::Builder::new().name(format!("connection-{number}")).spawn(reader)?;
        }
        Ok(())
    }

    fn silence(&self) -> Duration {
        Duration::from_millis(match &*lock(&self.stage) {
            Stage::Working(premises) => premises.setup.silence_ms,
            Stage::Before | Stage::Ended => SILENCE_MS,
        })
    }

    fn silence_ends_at(&self) -> Instant {
        // In this order: what was heard while the machine was being looked at counts.
        let silence = self.silence();
        *lock(&self.received) + silence
    }

    fn note_received(&self) {
        *lock(&self.received) = Instant::now();
    }

    fn converse(self: &Arc<Self>, number: u64, stream: &UnixStream) {
        let _ = stream.set_write_timeout(Some(TAKEN_WITHIN));
        let _ = stream.set_read_timeout(Some(BEGINS_WITHIN));
        let note = || {
            if self.link.is_latest(number) {
                self.note_received();
            }
        };
        let mut reader = BufReader::new(Noting { reader: stream, note });
        match next(&mut reader) {
            Some(ToAgent::Hello(setup)) if self.welcome(number, stream, &setup) => {}
            Some(ToAgent::End { force }) => return self.end_if_alone(stream, force),
            _ => return,
        }
        // From now on it is the heartbeats that tell whether somebody is there.
        let _ = stream.set_read_timeout(None);
        while let Some(said) = next(&mut reader) {
            if !self.link.is_latest(number) {
                // What has not been answered is said again over the latest one.
                return;
            }
            match said {
                ToAgent::Heartbeat { received } => {
                    lock(&self.memory).forget(received);
                    self.link.send(&FromAgent::Heartbeat);
                }
                ToAgent::Request { id, work } => self.take(id, work),
                ToAgent::Hello(_) | ToAgent::End { .. } => break,
            }
        }
        if self.link.lost(number) {
            tracing::info!(number, "the connection is gone");
        }
    }

    /// Whether this connection is the one to work with from now on.
    fn welcome(&self, number: u64, stream: &UnixStream, setup: &AgentSetup) -> bool {
        let premises = match self.premises(setup.clone()) {
            Ok(premises) => premises,
            Err(reason) => {
                let _ = say(stream, &FromAgent::Refused { reason });
                if matches!(*lock(&self.stage), Stage::Before) {
                    // Of no use to anybody.
                    self.end("it has refused the first hello", false);
                }
                return false;
            }
        };
        let welcome = FromAgent::Welcome { incarnation: self.incarnation, undone: premises.undone.clone() };
        let is_taken = self.link.take_over(number, stream, &welcome);
        match is_taken {
            Ok(true) => {
                tracing::info!(number, "a connection");
                self.note_received();
                true
            }
            Ok(false) => false,
            Err(error) => {
                tracing::warn!(number, %error, "a connection could not be taken");
                false
            }
        }
    }

    /// Ends for somebody who is not its harness; not while that is there. A harness whose connection was just lost makes it again
    /// before it is given up for dead: that is waited for.
    fn end_if_alone(&self, stream: &UnixStream, force: bool) {
        let _pass = self.link.answers.enter();
        let may_come_back = !force && matches!(*lock(&self.stage), Stage::Working(_));
        let reply = match may_come_back && self.link.is_there_until(self.silence_ends_at()) {
            true => FromAgent::Refused { reason: "its run has not ended".to_owned() },
            false => FromAgent::Ended(self.end("it was asked to end", false)),
        };
        let _ = say(stream, &reply);
    }

    /// What this agent is for; the same for every connection.
    fn premises(&self, setup: AgentSetup) -> Result<Arc<Premises>, String> {
        let mut stage = lock(&self.stage);
        match &*stage {
            Stage::Working(known) if known.setup == setup => return Ok(Arc::clone(known)),
            Stage::Working(known) => {
                return Err(format!(
                    "it is the agent of {} in run {}",
                    known.setup.node, known.setup.run_tag
                ));
            }
            Stage::Ended => {
                return Err("it has undone all faults and ended the node, and is going".to_owned());
            }
            Stage::Before => {}
        }
        if let Ok(why) = std::fs::read_to_string(setup.directory.join(ENDED)) {
            return Err(format!("it has undone all faults and ended the node before, because {why}"));
        }
        let furnished = Arc::new(self.furnish(setup).map_err(|error| format!("{error:#}"))?);
        *stage = Stage::Working(Arc::clone(&furnished));
        // It may have had much to undo, all the while listening to nobody.
        self.note_received();
        Ok(furnished)
    }

    fn furnish(&self, setup: AgentSetup) -> Result<Premises> {
        let host = local_host(&setup)?;
        let testbed = serde_json::to_value(&setup).unwrap_or_default();
        let journal = Journal::open(&setup.directory.join(JOURNAL), &setup.run_tag, &testbed)?;
        let identity = serde_json::to_vec(&self.incarnation).unwrap_or_default();
        let path = setup.directory.join(IDENTITY);
        process::write_atomically(&path, &identity).with_context(|| path.display().to_string())?;
        let mut programs = self.programs.clone();
        match setup.real_clock {
            true => programs.clock.push(setup.directory.to_string_lossy().into_owned()),
            false => programs.clock.clear(),
        }
        let mut engine =
            Engine::new(setup.run_tag.clone(), hosts(&setup, &host), Patience::default(), journal)
                .with_programs(programs)
                .acting_only_on(setup.node.clone());
        if !host.has_process_of_others()
            && let Some(orphan) = host.daemon()?
            && host.process_state(orphan)? != ProcessState::Gone
        {
            host.adopt(orphan);
        }
        // What an agent before this one left when it was killed.
        let undone = engine.undo_all().unwrap_or_else(|failure| {
            tracing::warn!(%failure, "what the last agent left could not be undone");
            let is_undone = |report: &FaultReport| !failure.left_behind.contains(&report.fault_id);
            failure.faults.iter().filter(|report| is_undone(report)).cloned().collect()
        });
        Ok(Premises { setup, host, engine: Mutex::new(Some(engine)), undone })
    }

    /// Takes a request, unless it has been taken before: then its answer, if there is one, is said once more.
    fn take(self: &Arc<Self>, id: u64, work: Work) {
        let taken = lock(&self.memory).take(id);
        match taken {
            Taken::New => {
                let agent = Arc::clone(self);
                let worker = move || {
                    let _pass = agent.link.answers.enter();
                    let answer = agent.carry_out(work);
                    lock(&agent.memory).answered(id, answer.clone());
                    agent.answer(id, answer);
                };
                if let Err(error) = std::thread::Builder::new().name(format!("request-{id}")).spawn(worker) {
                    lock(&self.memory).not_begun(id);
                    self.answer(id, refusal("(a thread)", error.to_string()));
                }
            }
            Taken::UnderWay => {}
            Taken::Answered(answer) => self.answer(id, *answer),
            Taken::Forgotten => {
                let why = format!("request {id} was carried out before, and is not carried out again");
                self.answer(id, refusal("(a request)", why));
            }
        }
    }

    fn answer(&self, id: u64, answer: Answer) {
        self.link.send(&FromAgent::Response { id, answer });
    }

    fn carry_out(&self, work: Work) -> Answer {
        let premises = match &*lock(&self.stage) {
            Stage::Before => return refusal("(anything)", "there was no hello".to_owned()),
            Stage::Working(premises) => Some(Arc::clone(premises)),
            Stage::Ended => None,
        };
        let done = catch_unwind(AssertUnwindSafe(|| match (work, premises) {
            (Work::Finish { remove }, _) => Answer::Finished(self.end("the run was over", remove)),
            (_, None) => refusal("(anything)", ITS_END.to_owned()),
            (Work::Nemesis(request), Some(premises)) => Answer::Nemesis(faults(&premises, request)),
            (Work::Host(work), Some(premises)) => self.on_machine(&premises, work),
        }));
        done.unwrap_or_else(|_| refusal("(a request)", "the agent panicked; see its log".to_owned()))
    }

    fn on_machine(&self, premises: &Premises, work: HostWork) -> Answer {
        // What only looks is not waited for, and may look at the end as well.
        let pass = work.begins_something().then(|| self.gate.enter());
        if matches!(pass, Some(None)) {
            return refusal("(a request)", ITS_END.to_owned());
        }
        Answer::Host(on_machine(&premises.host, work).map_err(HostFailure::from))
    }

    /// Makes the machine clean, once; what came of it.
    fn end(&self, why: &str, remove: bool) -> Ending {
        let mut end = lock(&self.end);
        if let Some(ending) = &*end {
            return ending.clone();
        }
        tracing::info!(why, "ending");
        let stage = std::mem::replace(&mut *lock(&self.stage), Stage::Ended);
        let ending = match stage {
            Stage::Working(premises) => self.leave(&premises, why, remove),
            Stage::Before | Stage::Ended => Ending::default(),
        };
        tracing::info!(?ending, "ended");
        *end = Some(ending.clone());
        ending
    }

    fn leave(&self, premises: &Premises, why: &str, remove: bool) -> Ending {
        // On a full disk a later agent will find a journal without faults, and no daemon.
        let _ = std::fs::write(premises.setup.directory.join(ENDED), why);
        // What has begun is waited for, and nothing begins any more.
        let still_inside = self.gate.close(WORK_ENDS_WITHIN);
        let engine = lock(&premises.engine).take();
        // The engine goes with this, and its journal is free for `heal`.
        let mut ending = engine.map_or_else(Ending::default, |mut engine| {
            ending::clear(&mut engine, &premises.host, &premises.setup.run_tag)
        });
        // A command that may take longer was ended with all that the agent has started.
        let still_inside = if still_inside > 0 { self.gate.close(KILLED_WORK_ENDS_WITHIN) } else { 0 };
        if still_inside > 0 {
            ending.left.push(format!("{still_inside} requests that do not come to an end"));
        }
        if remove && ending.left.is_empty() {
            remove_directory(&premises.setup.directory);
        }
        ending
    }
}

const ITS_END: &str = "the agent has ended the node and undone all faults, and begins nothing any more";

fn remove_directory(directory: &Path) {
    if let Err(error) = std::fs::remove_dir_all(directory) {
        tracing::warn!(%error, "{} could not be removed", directory.display());
    }
    // That of the run, if this was its last node here.
    let _ = directory.parent().map(std::fs::remove_dir);
}

/// `None` at the end of the connection, and when what was said makes no sense.
fn next(reader: &mut impl BufRead) -> Option<ToAgent> {
    let text = read_line(reader, MAXIMUM_LINE_BYTES).inspect_err(|error| tracing::warn!(%error, "a line"));
    serde_json::from_str(&text.ok()??)
        .inspect_err(|error| tracing::warn!(%error, "a line makes no sense"))
        .ok()
}

fn say(mut stream: &UnixStream, what: &FromAgent) -> std::io::Result<()> {
    stream.write_all(line(what)?.as_bytes())
}

fn refusal(command: &str, detail: String) -> Answer {
    Answer::Host(Err(HostFailure::Command { command: command.to_owned(), detail }))
}

fn faults(premises: &Premises, request: Request) -> Outcome {
    let outcome = match &mut *lock(&premises.engine) {
        Some(engine) => engine.answer(request),
        None => Err(Failure { message: ITS_END.to_owned(), faults: Vec::new(), left_behind: Vec::new() }),
    };
    outcome.inspect_err(|failure| tracing::warn!(%failure, "a request failed"))
}

#[cfg(test)]
mod tests;
