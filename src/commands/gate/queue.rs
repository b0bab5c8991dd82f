//! Runs for workers on other machines, and their results, in a stream of NATS JetStream.
//!
//! The server delivers each run to one worker, which confirms every few seconds that it still runs. Without that, another worker gets the run.
//! So a run can be performed twice, but none is lost. A malformed message is reported and moved to `labrys.GATE.rejected`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, bail};
use async_nats::jetstream::consumer::{PullConsumer, pull};
use async_nats::jetstream::context::ConsumerInfoErrorKind;
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::stream::{self, RetentionPolicy, Stream};
use async_nats::jetstream::{self, AckKind, Message};
use async_nats::{ConnectOptions, ServerAddr};
use labrys_sanitize::{fs, text};
use serde::{Deserialize, Serialize};
use tokio::time::{interval, sleep, timeout};
use tokio_stream::StreamExt;

use crate::commands::child_run::RunResult;

/// Name of the stream. Its subjects are `labrys.GATE.run`, `labrys.GATE.result` and `labrys.GATE.rejected`.
const STREAM: &str = "labrys";
/// The consumer that all workers have in common, so that each run is delivered to one of them.
const WORKERS: &str = "workers";
/// Another worker gets a run that was not confirmed for this time.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(10);
/// A run that this number of workers have not ended has no verdict: it may be what ends them, e.g. because it needs too much memory.
const MOST_WORKERS: i64 = 5;
/// Workers drop the runs of a gate that has not asked for results for this time: its `labrys submit` was killed.
const AWAITED_WITHIN: Duration = Duration::from_secs(120);
/// The server drops messages of this age.
const KEPT: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Time that a worker waits for a run before it asks again.
const WAIT: Duration = Duration::from_secs(5);
/// Pause after an error of the server.
const PAUSE: Duration = Duration::from_secs(1);

/// A run that waits for a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedRun {
    pub campaign: String,
    pub seed: u64,
    /// The options of the campaign, as the text of its file.
    pub options: String,
}

/// What came of a run.
#[derive(Serialize, Deserialize)]
struct QueuedResult {
    campaign: String,
    run: RunResult,
}

/// Results by campaign and seed.
pub type QueuedResults = BTreeMap<(String, u64), RunResult>;

struct Queue {
    server: jetstream::Context,
    stream: Stream,
}

/// Lets workers perform these runs. Gives all results, or those that there are when the budget ends. `on_result` is called after each of them,
/// with all so far.
pub async fn perform(
    server: &ServerAddr,
    runs: &[QueuedRun],
    budget: Duration,
    on_result: impl FnMut(&QueuedResults),
) -> anyhow::Result<QueuedResults> {
    let queue = Queue::open(server).await?;
    // Several gates can be in the queue, also with the same seed.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let gate = now.as_nanos().to_string();
    let config = pull::Config {
        durable_name: Some(gate.clone()),
        filter_subject: format!("{STREAM}.{gate}.result"),
        inactive_threshold: AWAITED_WITHIN,
        ..pull::Config::default()
    };
    let consumer = queue.stream.create_consumer(config).await?;
    let mut results = QueuedResults::new();
    let all = async {
        tokio::try_join!(
            queue.store_runs(&gate, runs),
            queue.collect(&gate, &consumer, runs, &mut results, on_result)
        )
    };
    let ended = timeout(budget, all).await;
    // Workers drop the remaining runs. If the server does not answer, it deletes the consumer later.
    let _ = queue.stream.delete_consumer(&gate).await;
    match ended {
        Ok(Err(error)) => Err(error),
        _ => Ok(results),
    }
}

/// Performs one run after the other. Ends only with an error.
pub async fn serve(
    server: &ServerAddr,
    perform: impl Fn(&QueuedRun) -> RunResult + Clone + Send + 'static,
) -> anyhow::Result<()> {
    let queue = Queue::open(server).await?;
    loop {
        let Some(message) = until_answered(|| queue.next_run()).await else { continue };
        let run = match parse_run(&message.payload) {
            Ok(run) => run,
            Err(problem) => {
                queue.reject(&message, &problem).await;
                continue;
            }
        };
        let gate = gate_of(&message);
        if queue.is_awaited(gate).await {
            let mut result = performed(&message, &run, perform.clone()).await;
            // An error can quote the whole message, and the server would refuse a result above its size limit forever.
            result.error = result.error.map(|error| text::line(error.replace('\n', " ")));
            let line = format!("{} seed {}: {}", run.campaign, run.seed, result.in_words());
            let result = as_message(&QueuedResult { campaign: run.campaign, run: result })?;
            let subject = format!("{STREAM}.{gate}.result");
            until_answered(|| queue.store(&subject, result.clone())).await;
            eprintln!("{line}");
        }
        // Not earlier: if this worker is killed, another one performs the run. A server that was killed can have forgotten that it delivered the run.
        // Then it never confirms, and delivers it again. Both results count as one.
        if let Err(error) = message.double_ack().await {
            eprintln!(
                "labrys: warning: the queue has not confirmed the end of a run, which may be repeated: {error}"
            );
        }
    }
}

fn gate_of(message: &Message) -> &str {
    message.subject.split('.').nth(1).unwrap_or_default()
}

fn parse_run(payload: &[u8]) -> Result<QueuedRun, String> {
    let run: QueuedRun = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
    fs::check_name(&run.campaign)?;
    Ok(run)
}

/// Parses a result, which must belong to one of the `expected` campaigns and seeds.
fn parse_result(payload: &[u8], expected: &BTreeSet<(&str, u64)>) -> Result<QueuedResult, String> {
    let result: QueuedResult = serde_json::from_slice(payload).map_err(|error| error.to_string())?;
    if !expected.contains(&(result.campaign.as_str(), result.run.seed)) {
        return Err(format!("this gate has no run `{}` with seed {}", result.campaign, result.run.seed));
    }
    Ok(result)
}

/// Performs a run on another thread, and confirms in that time that it still runs.
async fn performed(
    message: &Message,
    run: &QueuedRun,
    perform: impl Fn(&QueuedRun) -> RunResult + Send + 'static,
) -> RunResult {
    let (seed, run) = (run.seed, run.clone());
    if message.info().is_ok_and(|info| info.delivered > MOST_WORKERS) {
        return RunResult::failed(
            seed,
            &anyhow!("{MOST_WORKERS} workers have begun it, and none has ended it"),
        );
    }
    let mut running = tokio::task::spawn_blocking(move || perform(&run));
    let mut confirmations = interval(CONFIRMED_WITHIN / 4);
    loop {
        tokio::select! {
            ended = &mut running => {
                return ended.unwrap_or_else(|panic| RunResult::failed(seed, &panic.into()));
            }
            _ = confirmations.tick() => {
                // The next one follows soon.
                let _ = message.ack_with(AckKind::Progress).await;
            }
        }
    }
}

/// Repeats a request until the server has answered: it can be restarted at any moment.
async fn until_answered<T, E: Display, F: Future<Output = Result<T, E>>>(request: impl Fn() -> F) -> T {
    loop {
        match request().await {
            Ok(answer) => return answer,
            Err(error) => eprintln!("labrys: warning: the queue does not answer, trying again: {error}"),
        }
        sleep(PAUSE).await;
    }
}

fn as_message(content: &impl Serialize) -> anyhow::Result<PublishMessage> {
    Ok(PublishMessage::build().payload(serde_json::to_vec(content)?.into()))
}

impl Queue {
    /// Connects to the server, and creates the stream if it is missing.
    async fn open(address: &ServerAddr) -> anyhow::Result<Queue> {
        let failed = |error: &dyn Display| {
            let (host, port) = (address.host(), address.port());
            anyhow!("--queue: no NATS JetStream at {host}:{port} ({error}). Start it with `nats-server -js`")
        };
        let mut options = ConnectOptions::new();
        if let (Some(user), Some(password)) = (address.username(), address.password()) {
            options = options.user_and_password(user.to_owned(), password.to_owned());
        }
        let client = options.connect(address).await.map_err(|error| failed(&error))?;
        let server = jetstream::new(client);
        let config = stream::Config {
            name: STREAM.to_owned(),
            subjects: vec![format!("{STREAM}.*.*")],
            retention: RetentionPolicy::WorkQueue,
            max_age: KEPT,
            ..stream::Config::default()
        };
        let stream = server.get_or_create_stream(config).await.map_err(|error| failed(&error))?;
        Ok(Queue { server, stream })
    }

    async fn store(&self, subject: &str, message: PublishMessage) -> anyhow::Result<()> {
        self.server.send_publish(subject.to_owned(), message).await?.await?;
        Ok(())
    }

    async fn store_runs(&self, gate: &str, runs: &[QueuedRun]) -> anyhow::Result<()> {
        let subject = format!("{STREAM}.{gate}.run");
        for run in runs {
            // The server drops what it has already.
            let message = as_message(run)?.message_id(format!("{gate}/{}/{}", run.campaign, run.seed));
            until_answered(|| self.store(&subject, message.clone())).await;
        }
        Ok(())
    }

    /// Reports a malformed message and takes it out of circulation. A copy stays on the server for inspection.
    async fn reject(&self, message: &Message, problem: &str) {
        let subject = format!("{STREAM}.{}.rejected", gate_of(message));
        let copied = self.store(&subject, PublishMessage::build().payload(message.payload.clone())).await;
        let copy =
            copied.map_or_else(|error| format!("not kept: {error}"), |()| format!("moved to {subject}"));
        eprintln!(
            "labrys: warning: set aside a malformed message ({}): {}. Check that all machines run the same version of Labrys",
            text::line(copy),
            text::line(problem)
        );
        // If the acknowledgement is lost, the message is delivered and rejected again.
        let _ = message.ack().await;
    }

    /// Adds results until each of `runs` has one.
    async fn collect(
        &self,
        gate: &str,
        consumer: &PullConsumer,
        runs: &[QueuedRun],
        results: &mut QueuedResults,
        mut on_result: impl FnMut(&QueuedResults),
    ) -> anyhow::Result<()> {
        let mut messages = consumer.messages().await?;
        let expected: BTreeSet<_> = runs.iter().map(|run| (run.campaign.as_str(), run.seed)).collect();
        while results.len() < expected.len() {
            let message = match messages.next().await {
                Some(Ok(message)) => message,
                next => {
                    // After an error, the client connects again.
                    if next.is_some() && self.is_awaited(gate).await {
                        continue;
                    }
                    bail!(
                        "the queue has dropped the runs, because this command was disconnected for too long"
                    );
                }
            };
            let QueuedResult { campaign, run } = match parse_result(&message.payload, &expected) {
                Ok(result) => result,
                Err(problem) => {
                    self.reject(&message, &problem).await;
                    continue;
                }
            };
            message.ack().await.map_err(anyhow::Error::from_boxed)?;
            let known = results.entry((campaign, run.seed)).or_insert_with(|| run.clone());
            // Of two results of a run, the worse counts, as for `labrys merge`.
            if run.validity > known.validity {
                *known = run;
            }
            on_result(results);
        }
        Ok(())
    }

    /// Whether a `labrys submit` waits for the results of this gate.
    async fn is_awaited(&self, gate: &str) -> bool {
        let consumer = self.stream.consumer_info(gate).await;
        !consumer.is_err_and(|error| error.kind() == ConsumerInfoErrorKind::NotFound)
    }

    /// The next run for this worker; `None` if there was none for some time.
    async fn next_run(&self) -> anyhow::Result<Option<Message>> {
        let config = pull::Config {
            durable_name: Some(WORKERS.to_owned()),
            filter_subject: format!("{STREAM}.*.run"),
            ack_wait: CONFIRMED_WITHIN,
            ..pull::Config::default()
        };
        let workers = self.stream.get_or_create_consumer(WORKERS, config).await?;
        let mut messages = workers.batch().max_messages(1).expires(WAIT).messages().await?;
        messages.next().await.transpose().map_err(anyhow::Error::from_boxed)
    }
}
