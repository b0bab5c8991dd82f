//! A work queue on NATS JetStream: runs for workers, and their results.
//!
//! The server delivers each run to one worker, which sends a heartbeat every few seconds. If the
//! heartbeats stop, the server gives the run to another worker. So a run may execute twice, but
//! none is lost. A malformed message is reported and moved to `labrys.GATE.rejected`.
//!
//! The server limits the size of a message, by default to 1 MiB. A larger result goes through its
//! object store, and the message has only an [excerpt].

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{anyhow, bail, ensure};
use async_nats::jetstream::consumer::{PullConsumer, pull};
use async_nats::jetstream::context::ConsumerInfoErrorKind;
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::stream::{self, RetentionPolicy, Stream};
use async_nats::jetstream::{self, AckKind, Message};
use async_nats::{Client, ConnectErrorKind};
use labrys_recorded::result::RunResult;
use labrys_sanitize::{fs, text};
use serde::{Deserialize, Serialize};
use tokio::time::{interval, sleep, timeout};
use tokio_stream::StreamExt;

pub use super::address::ServerAddr;
use super::excerpt::excerpt;
use super::waivers::Waivers;
use super::{QueuedResults, QueuedRun, transfer};

/// Name of the stream. Its subjects are `labrys.GATE.run`, `labrys.GATE.result` and
/// `labrys.GATE.rejected`.
const STREAM: &str = "labrys";
/// The consumer that all workers share, so that each run goes to one of them.
const WORKERS: &str = "workers";
/// A run without a heartbeat for this long is redelivered. A shorter time would replace a dead
/// worker sooner, but repeat more runs of slow ones.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// After this many deliveries without a result, a run is reported as an error instead of being
/// executed again. The run itself may be killing the workers, e.g. by exhausting their memory.
const MAX_DELIVERIES: i64 = 5;
/// If a gate has not polled for results for this long, its submitter is presumed dead and workers
/// drop its runs.
const SUBMITTER_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum age of a message, so that abandoned gates do not fill the server's disk.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Timeout of a worker's request for a run.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff after a server error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The room for a message's headers, which count towards its size.
const HEADER_BYTES: usize = 512;

#[derive(Serialize, Deserialize)]
struct QueuedResult {
    campaign: String,
    run: RunResult,
    /// The number under which the run's directory is [stored](transfer::send), if it is.
    archive: Option<u64>,
    /// The number under which the whole result is [stored](transfer::put), if `run` is an excerpt.
    whole: Option<u64>,
}

struct Queue {
    client: Client,
    server: jetstream::Context,
    stream: Stream,
    log: fn(&str),
}

/// Queues `runs` and returns their results, or as many as have arrived when the budget is spent or
/// a signal arrives. Calls `on_result` with the campaign and the merged result of a run, whenever
/// that changes. The directories of runs that are not valid arrive below `out`.
pub async fn submit(
    server: &ServerAddr,
    runs: &[QueuedRun],
    out: &Path,
    budget: Duration,
    log: fn(&str),
    on_result: impl Fn(&str, &RunResult),
) -> anyhow::Result<QueuedResults> {
    let queue = Queue::open(server, log).await?;
    // Gates with the same seed can be queued at the same time, so a gate is identified by a
    // timestamp instead of its seed.
    let gate = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos().to_string();
    let config = pull::Config {
        durable_name: Some(gate.clone()),
        filter_subject: format!("{STREAM}.{gate}.result"),
        inactive_threshold: SUBMITTER_TIMEOUT,
        ..pull::Config::default()
    };
    let consumer = queue.stream.create_consumer(config).await?;
    let mut results = QueuedResults::new();
    let all = async {
        tokio::try_join!(
            queue.store_runs(&gate, runs),
            queue.collect(&gate, &consumer, runs, out, &mut results, on_result)
        )
    };
    let outcome = tokio::select! {
        outcome = timeout(budget, all) => outcome.ok(),
        _ = labrys_run::signals::wait() => None,
    };
    // Deleting the consumer tells the workers to drop this gate's remaining runs. If the request
    // fails, the server deletes the consumer by itself after `SUBMITTER_TIMEOUT`.
    let _ = queue.stream.delete_consumer(&gate).await;
    match outcome {
        Some(Err(error)) => Err(error),
        _ => Ok(results),
    }
}

/// Executes one run at a time. Returns only on an error.
pub async fn serve(
    server: &ServerAddr,
    log: fn(&str),
    execute: impl Fn(&QueuedRun) -> RunResult + Clone + Send + 'static,
) -> anyhow::Result<()> {
    let queue = Queue::open(server, log).await?;
    loop {
        let Some(message) = retry(log, || queue.next_run()).await else { continue };
        let run = match parse_run(&message.payload) {
            Ok(run) => run,
            Err(problem) => {
                queue.reject(&message, &problem).await;
                continue;
            }
        };
        let gate = gate_of(&message);
        if queue.is_awaited(gate).await {
            with_heartbeats(&message, async {
                let result = execute_in_background(&message, run.clone(), execute.clone()).await;
                queue.send_result(gate, &run, result).await
            })
            .await?;
        }
        // Acknowledge only now, so that the run is redelivered if this worker dies. A restarted
        // server may have forgotten the delivery. It then does not confirm the acknowledgement, and
        // delivers the run again. Duplicate results count once.
        if let Err(error) = message.double_ack().await {
            log(&format!(
                "labrys: warning: the queue did not acknowledge a finished run, so it may run \
                 again: {error}"
            ));
        }
    }
}

/// Prefixes the error and the run directory with this machine's name, as `scp` would: `HOST:PATH`.
fn with_host(mut run: RunResult) -> RunResult {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = host.trim();
    let remote = |path: &Path| format!("{host}:{}", path.display()).into();
    // Omit the run's own directory, so that `directory_of` falls back to the transferred copy.
    let others = run
        .in_campaign
        .shown_in
        .iter()
        .filter(|(_, path)| Some(path) != run.run_directory.as_ref());
    run.in_campaign.shown_in = others.map(|(id, path)| (id.clone(), remote(path))).collect();
    run.run_directory = run.run_directory.as_deref().map(remote);
    run.failure.error = run.failure.error.map(|error| format!("{host}: {error}"));
    run
}

fn gate_of(message: &Message) -> &str {
    message.subject.split('.').nth(1).unwrap_or_default()
}

fn parse_run(payload: &[u8]) -> anyhow::Result<QueuedRun> {
    let run: QueuedRun = serde_json::from_slice(payload)?;
    fs::check_name(&run.campaign).map_err(anyhow::Error::msg)?;
    Ok(run)
}

/// Parses a result, which must belong to one of the `expected` campaigns and seeds.
fn parse_result(payload: &[u8], expected: &BTreeSet<(&str, u64)>) -> anyhow::Result<QueuedResult> {
    let result: QueuedResult = serde_json::from_slice(payload)?;
    if !expected.contains(&(result.campaign.as_str(), result.run.seed)) {
        bail!("this gate has no run `{}` with seed {}", result.campaign, result.run.seed);
    }
    Ok(result)
}

/// Executes a run on another thread.
async fn execute_in_background(
    message: &Message,
    run: QueuedRun,
    execute: impl Fn(&QueuedRun) -> RunResult + Send + 'static,
) -> RunResult {
    let seed = run.seed;
    if message.info().is_ok_and(|info| info.delivered > MAX_DELIVERIES) {
        return RunResult::failed(
            seed,
            &anyhow!("{MAX_DELIVERIES} workers started this run, and none finished it"),
        );
    }
    let outcome = tokio::task::spawn_blocking(move || execute(&run)).await;
    outcome.unwrap_or_else(|panic| RunResult::failed(seed, &panic.into()))
}

/// Sends heartbeats for `message` until `work` is done.
async fn with_heartbeats<T>(message: &Message, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    let mut heartbeats = interval(HEARTBEAT_TIMEOUT / 4);
    loop {
        tokio::select! {
            outcome = &mut work => return outcome,
            _ = heartbeats.tick() => {
                // A lost heartbeat is harmless, because the next one follows soon.
                let _ = message.ack_with(AckKind::Progress).await;
            }
        }
    }
}

/// Retries a request until it succeeds, because the server may be restarting.
async fn retry<T, E: Display, F: Future<Output = Result<T, E>>>(
    log: fn(&str),
    request: impl Fn() -> F,
) -> T {
    loop {
        match request().await {
            Ok(response) => return response,
            Err(error) => {
                log(&format!("labrys: warning: the queue is not responding, retrying: {error}"))
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

impl Queue {
    /// Connects to the server, and creates the stream if it is missing.
    async fn open(address: &ServerAddr, log: fn(&str)) -> anyhow::Result<Queue> {
        let place = format!("{}:{}", address.server.host(), address.server.port());
        let failed = |error: &dyn Display| {
            anyhow!(
                "--queue: no NATS JetStream at {place} ({error}). Start it with `nats-server -js`"
            )
        };
        let client = address.options().connect(&address.server).await.map_err(|error| {
            if error.kind() != ConnectErrorKind::AuthorizationViolation {
                return failed(&error);
            }
            anyhow!(
                "--queue: the NATS server at {place} refuses the login. Write \
                 nats://USER:PASSWORD@HOST or nats://TOKEN@HOST, with `%25` for a `%`"
            )
        })?;
        let server = jetstream::new(client.clone());
        let config = stream::Config {
            name: STREAM.to_owned(),
            subjects: vec![format!("{STREAM}.*.*")],
            retention: RetentionPolicy::WorkQueue,
            max_age: MAX_AGE,
            ..stream::Config::default()
        };
        let stream = server.get_or_create_stream(config).await.map_err(|error| failed(&error))?;
        Ok(Queue { client, server, stream, log })
    }

    fn fits(&self, payload: &[u8]) -> bool {
        payload.len() + HEADER_BYTES <= self.client.max_payload()
    }

    /// Returns the error for a message that the server would refuse however often it was sent.
    fn too_large(&self, what: &str, payload: &[u8]) -> String {
        format!(
            "{what} takes {} bytes, but the NATS server allows {}. Raise its `max_payload`",
            payload.len() + HEADER_BYTES,
            self.client.max_payload()
        )
    }

    /// Sends the `result` of `run` to its submitter, with its directory.
    async fn send_result(
        &self,
        gate: &str,
        run: &QueuedRun,
        result: RunResult,
    ) -> anyhow::Result<()> {
        let archive = self.send_directory(gate, &result).await;
        let mut result = with_host(result);
        // An error can quote a whole message.
        result.failure.error =
            result.failure.error.map(|error| text::line(error.replace('\n', " ")));
        let line = text::line(format!("{} seed {}: {result}", run.campaign, run.seed));
        let mut queued =
            QueuedResult { campaign: run.campaign.clone(), run: result, archive, whole: None };
        let mut payload = serde_json::to_vec(&queued)?;
        if !self.fits(&payload) {
            // The server may be restarting.
            retry(self.log, || self.server.get_stream(STREAM)).await;
            let stored = transfer::put(&self.server, gate, &serde_json::to_vec(&queued.run)?).await;
            queued.whole = stored.inspect_err(|error| self.warn_of_excerpt(run.seed, error)).ok();
            queued.run = excerpt(&queued.run, run);
            payload = serde_json::to_vec(&queued)?;
            ensure!(self.fits(&payload), self.too_large("the shortest form of a result", &payload));
        }
        let subject = format!("{STREAM}.{gate}.result");
        let message = PublishMessage::build().payload(payload.into());
        retry(self.log, || async {
            match self.store(&subject, message.clone()).await {
                // Nobody would read it, so the worker is free for other gates.
                Err(_) if !self.is_awaited(gate).await => Ok(()),
                stored => stored,
            }
        })
        .await;
        (self.log)(&line);
        Ok(())
    }

    /// Returns the whole result for which `excerpt` stands, or else `excerpt`.
    async fn fetch_whole(&self, gate: &str, number: u64, excerpt: RunResult) -> RunResult {
        let fetch = async {
            let stored = transfer::fetch(&self.server, gate, number).await?;
            let whole: RunResult = serde_json::from_slice(&stored)?;
            ensure!(whole.seed == excerpt.seed, "the stored one is of another seed");
            Ok(whole)
        };
        fetch
            .await
            .inspect_err(|error| self.warn_of_excerpt(excerpt.seed, error))
            .unwrap_or(excerpt)
    }

    fn warn_of_excerpt(&self, seed: u64, error: &anyhow::Error) {
        let why = text::line(format!("{error:#}"));
        (self.log)(&format!(
            "labrys: warning: only the beginning of the result of seed {seed} is sent: {why}"
        ));
    }

    async fn store(&self, subject: &str, message: PublishMessage) -> anyhow::Result<()> {
        self.server.send_publish(subject.to_owned(), message).await?.await?;
        Ok(())
    }

    async fn store_runs(&self, gate: &str, runs: &[QueuedRun]) -> anyhow::Result<()> {
        let subject = format!("{STREAM}.{gate}.run");
        let mut warned = BTreeSet::new();
        for run in runs {
            let mut payload = serde_json::to_vec(run)?;
            if !self.fits(&payload) {
                let problem = self.too_large(&format!("a run of `{}`", run.campaign), &payload);
                // The submitter applies the waivers. A worker needs them only to go on after a
                // known violation.
                payload = serde_json::to_vec(&QueuedRun { known: Waivers::new(), ..run.clone() })?;
                ensure!(self.fits(&payload), problem);
                if warned.insert(&run.campaign) {
                    (self.log)(&format!(
                        "labrys: warning: with its waivers, {problem}. Until then, a run that \
                         stops at a waived violation is unknown"
                    ));
                }
            }
            // The server deduplicates by message ID.
            let id = format!("{gate}/{}/{}", run.campaign, run.seed);
            let message = PublishMessage::build().payload(payload.into()).message_id(id);
            retry(self.log, || self.store(&subject, message.clone())).await;
        }
        Ok(())
    }

    /// Reports a malformed message and acknowledges it, so that it is not delivered again. A copy
    /// stays on the server for inspection.
    async fn reject(&self, message: &Message, problem: &anyhow::Error) {
        let subject = format!("{STREAM}.{}.rejected", gate_of(message));
        let copied =
            self.store(&subject, PublishMessage::build().payload(message.payload.clone())).await;
        let copy = copied
            .map_or_else(|error| format!("not kept: {error}"), |()| format!("moved to {subject}"));
        (self.log)(&format!(
            "labrys: warning: rejected a malformed message ({}): {}. Check that all machines run \
             the same version of Labrys",
            text::line(copy),
            text::line(problem)
        ));
        // If the acknowledgement is lost, the message is delivered and rejected again.
        let _ = message.ack().await;
    }

    /// Adds results until each of `runs` has one.
    async fn collect(
        &self,
        gate: &str,
        consumer: &PullConsumer,
        runs: &[QueuedRun],
        out: &Path,
        results: &mut QueuedResults,
        on_result: impl Fn(&str, &RunResult),
    ) -> anyhow::Result<()> {
        let mut messages = consumer.messages().await?;
        let expected: BTreeSet<_> =
            runs.iter().map(|run| (run.campaign.as_str(), run.seed)).collect();
        while results.len() < expected.len() {
            let message = match messages.next().await {
                Some(Ok(message)) => message,
                next => {
                    // The client reconnects after an error.
                    if next.is_some() && self.is_awaited(gate).await {
                        continue;
                    }
                    bail!(
                        "the queue has dropped the runs, because this command was disconnected \
                         for too long"
                    );
                }
            };
            let QueuedResult { campaign, mut run, archive, whole } =
                match parse_result(&message.payload, &expected) {
                    Ok(result) => result,
                    Err(problem) => {
                        self.reject(&message, &problem).await;
                        continue;
                    }
                };
            message.ack().await.map_err(anyhow::Error::from_boxed)?;
            let key = (campaign, run.seed);
            let known = results.get(&key).cloned();
            let with_known = |run: RunResult| {
                let Some(mut merged) = known.clone() else { return run };
                merged.merge(run);
                merged
            };
            if let Some(number) = whole {
                // The excerpt counts if the budget ends during the transfer.
                results.insert(key.clone(), with_known(run.clone()));
                run = self.fetch_whole(gate, number, run).await;
                results.insert(key.clone(), with_known(run.clone()));
            }
            let merged = with_known(run.clone());
            if known.as_ref() == Some(&merged) {
                continue;
            }
            on_result(&key.0, &merged);
            // The result counts even if the budget ends during the transfer.
            results.insert(key.clone(), merged);
            let Some(number) = archive else { continue };
            let packed = transfer::fetch(&self.server, gate, number).await;
            match packed.and_then(|packed| transfer::unpack(&packed, out, &key.0, run.seed)) {
                Ok(directory) => {
                    results.insert(
                        key,
                        with_known(RunResult { run_directory: Some(directory), ..run }),
                    );
                }
                Err(error) => self.warn_of_transfer(&run, &error),
            }
        }
        Ok(())
    }

    /// Stores the directory of `run`, if it has one, and returns the number of its archive.
    async fn send_directory(&self, gate: &str, run: &RunResult) -> Option<u64> {
        let directory = run.run_directory.clone()?;
        // The server may be restarting.
        retry(self.log, || self.server.get_stream(STREAM)).await;
        let sent = transfer::send(&self.server, gate, directory).await;
        sent.inspect_err(|error| self.warn_of_transfer(run, error)).ok()
    }

    fn warn_of_transfer(&self, run: &RunResult, error: &anyhow::Error) {
        let why = text::line(format!("{error:#}"));
        (self.log)(&format!(
            "labrys: warning: the directory of seed {} stays on the worker: {why}",
            run.seed
        ));
    }

    /// Returns whether a submitter is waiting for the results of this gate.
    async fn is_awaited(&self, gate: &str) -> bool {
        let consumer = self.stream.consumer_info(gate).await;
        !consumer.is_err_and(|error| error.kind() == ConsumerInfoErrorKind::NotFound)
    }

    /// Returns the next run, or `None` after a timeout.
    async fn next_run(&self) -> anyhow::Result<Option<Message>> {
        let config = pull::Config {
            durable_name: Some(WORKERS.to_owned()),
            filter_subject: format!("{STREAM}.*.run"),
            ack_wait: HEARTBEAT_TIMEOUT,
            ..pull::Config::default()
        };
        let workers = self.stream.get_or_create_consumer(WORKERS, config).await?;
        let mut messages =
            workers.batch().max_messages(1).expires(FETCH_TIMEOUT).messages().await?;
        messages.next().await.transpose().map_err(anyhow::Error::from_boxed)
    }
}
