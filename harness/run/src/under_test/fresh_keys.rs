//! [`FreshKeys`]: keeps a run's keys apart from existing data in an attached cluster.
//!
//! Workloads expect each key to start empty, and clients expect a key to keep its type. So an
//! integer gets a random offset, and a string a random prefix. The history has the keys as the
//! workload wrote them. [`labrys_workloads::keys`] knows where an operation has them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use labrys_catalog::clients::ClusterSettings;
use labrys_checker::ModelId;
use labrys_history::Value;
use labrys_testbed::process::lock;
use labrys_workloads::keys::{KeyPlace, OFFSET_BITS, is_movable, map_keys};
use labrys_workloads::transactions::steps_in;
use labrys_workloads::{CheckedBy, Client, ClientFactory, Op, OpenError, Outcome};
use regex::{Captures, Regex};

use super::Cluster;
use crate::workload::PROBE_KEY;

/// A client factory that moves every key, and moves it back in results.
pub(super) struct FreshKeys {
    clients: Arc<dyn ClientFactory>,
    keys: Arc<RunKeys>,
}

impl FreshKeys {
    /// Wraps `clients`, if the cluster has data that must be kept.
    pub fn over(
        clients: Arc<dyn ClientFactory>,
        settings: &ClusterSettings,
    ) -> Arc<dyn ClientFactory> {
        let Some(running) = settings.running.as_ref().filter(|running| !running.is_disposable)
        else {
            return clients;
        };
        let random = running.seed.fork("first-key").0 >> (u64::BITS - OFFSET_BITS);
        let offset = (random | 1 << (OFFSET_BITS - 1)).cast_signed();
        let prefix = format!("labrys-{offset:x}-");
        tracing::info!(offset, prefix, "attached cluster: these are added to the history's keys");
        let keys = RunKeys {
            offset,
            prefix,
            other: settings.other_keys.clone(),
            moved_numbers: Mutex::default(),
            digits: Regex::new("[0-9]{15,}").expect("it is valid"),
        };
        Arc::new(FreshKeys { clients, keys: Arc::new(keys) })
    }
}

#[async_trait]
impl ClientFactory for FreshKeys {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let client = self.clients.open(process, node).await?;
        Ok(Box::new(FreshKeysClient { client, keys: Arc::clone(&self.keys) }))
    }

    fn offers(&self, f: &str) -> bool {
        self.clients.offers(f)
    }

    fn retried_writes(&self) -> Option<u64> {
        self.clients.retried_writes()
    }
}

/// Fails if the first key of a built-in workload has data in a disposable cluster, such as that of
/// an earlier run. The checker would take it for a violation.
pub(super) async fn ensure_empty(cluster: &Cluster, timeout: Duration) -> Result<()> {
    let settings = &cluster.settings;
    let Ok(entry) = labrys_workloads::entry(settings.workload) else { return Ok(()) };
    // These have no operation that only looks, and cannot be misled by old data.
    let only_updates =
        matches!(entry.checked_by, CheckedBy::Model(ModelId::UniqueIds | ModelId::WriteSkew));
    if only_updates || !settings.running.as_ref().is_some_and(|running| running.is_disposable) {
        return Ok(());
    }
    for node in 0..cluster.client_nodes().len() {
        let mut client = cluster.clients().open(0, node).await?;
        let mut read =
            async |key| match client.invoke(&(entry.probe)(key), timeout).await.without_fields() {
                // A transaction repeats its key.
                Outcome::Ok(value) => match steps_in(&value).as_deref() {
                    Some([step]) => Some(step.value.clone()),
                    _ => Some(value),
                },
                _ => None,
            };
        let Some(empty) = read(Value::Int(PROBE_KEY)).await else { continue };
        ensure!(
            read(Value::Int(0)).await.is_none_or(|first| first == empty),
            "key 0 is not empty, and the keys of a disposable cluster are not moved. Empty the \
             cluster before each run, or remove `disposable` from hosts.toml"
        );
    }
    Ok(())
}

/// The part of the cluster's key space that belongs to a run.
struct RunKeys {
    offset: i64,
    prefix: String,
    other: Vec<KeyPlace>,
    /// The integer keys that have been sent. They are too random for a result to have one by
    /// chance, so they are recognized wherever it has them.
    moved_numbers: Mutex<BTreeSet<i64>>,
    /// Finds what may be such a key in a string.
    digits: Regex,
}

impl RunKeys {
    fn moved(&self, key: &Value) -> Value {
        if let Some(text) = key.as_text() {
            // A client may need a path to stay one.
            let (root, rest) = text.split_at(usize::from(text.starts_with('/')));
            return Value::from(format!("{root}{}{rest}", self.prefix));
        }
        match key {
            Value::Int(number) if is_movable(key) => {
                lock(&self.moved_numbers).insert(number + self.offset);
                Value::Int(number + self.offset)
            }
            // Only a workload's harmless `ready` gets here: its other operations are checked.
            _ => key.clone(),
        }
    }

    fn original_number(&self, number: i64) -> i64 {
        if lock(&self.moved_numbers).contains(&number) { number - self.offset } else { number }
    }

    fn original_text(&self, text: &str) -> String {
        let original = |digits: &Captures<'_>| match digits[0].parse() {
            Ok(number) if self.original_number(number) != number => {
                self.original_number(number).to_string()
            }
            _ => digits[0].to_owned(),
        };
        self.digits.replace_all(&text.replace(&self.prefix, ""), original).into_owned()
    }

    /// Moves the keys back, wherever `value` has them. Replies are JSON.
    fn original(&self, value: &Value) -> Value {
        match value {
            Value::Int(number) => Value::Int(self.original_number(*number)),
            Value::String(text) => Value::from(self.original_text(text)),
            Value::Vector(items) => {
                Value::vector(items.iter().map(|item| self.original(item)).collect::<Vec<_>>())
            }
            Value::Map(members) => {
                let original =
                    |(name, member): &(Value, Value)| (self.original(name), self.original(member));
                Value::map(members.iter().map(original).collect::<Vec<_>>())
            }
            _ => value.clone(),
        }
    }

    fn original_outcome(&self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::Ok(value) => Outcome::Ok(self.original(&value)),
            Outcome::Fail { error } => Outcome::Fail { error: self.original(&error) },
            Outcome::Info { error } => Outcome::Info { error: self.original(&error) },
            Outcome::WithFields(outcome, fields) => {
                let fields = fields.into_iter().map(|(name, field)| (name, self.original(&field)));
                Outcome::WithFields(Box::new(self.original_outcome(*outcome)), fields.collect())
            }
        }
    }
}

struct FreshKeysClient {
    client: Box<dyn Client>,
    keys: Arc<RunKeys>,
}

#[async_trait]
impl Client for FreshKeysClient {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        let moved = map_keys(op, &self.keys.other, &mut |key| self.keys.moved(key));
        let outcome = self.client.invoke(&moved, timeout).await;
        self.keys.original_outcome(outcome)
    }

    fn last_node(&self) -> Option<&str> {
        self.client.last_node()
    }
}

#[cfg(test)]
mod tests {
    use labrys_catalog::clients::AttachedCluster;
    use labrys_history::{Event, EventKind};
    use labrys_seed::Seed;
    use labrys_workloads::testing::Simulation;
    use labrys_workloads::{WORKLOADS, WorkloadOptions};

    use super::*;

    /// Notes each operation, and returns all of it in each part of an outcome.
    #[derive(Clone, Default)]
    struct Mirror(Arc<Mutex<Vec<Op>>>);

    fn reflection(op: &Op) -> Outcome {
        let key = op.key.clone().unwrap_or_default();
        let all = Value::vector(vec![Value::from(format!("at {key}.")), op.value.clone()]);
        let result = Outcome::Ok(Value::map(vec![(key, all)]));
        Outcome::WithFields(Box::new(result), op.fields.clone())
    }

    #[async_trait]
    impl Client for Mirror {
        async fn invoke(&mut self, op: &Op, _: Duration) -> Outcome {
            lock(&self.0).push(op.clone());
            reflection(op)
        }
    }

    #[async_trait]
    impl ClientFactory for Mirror {
        async fn open(&self, _: u64, _: usize) -> Result<Box<dyn Client>, OpenError> {
            Ok(Box::new(self.clone()))
        }
    }

    /// Performs `operations`, and returns them as the cluster has got them.
    async fn sent(operations: &[Op], seed: u64, is_disposable: bool) -> Vec<Op> {
        let running = AttachedCluster { ports: Vec::new(), seed: Seed(seed), is_disposable };
        let settings = ClusterSettings {
            running: Some(running),
            ..ClusterSettings::new("db".into(), Seed(0))
        };
        let mirror = Mirror::default();
        let clients = FreshKeys::over(Arc::new(mirror.clone()), &settings);
        let mut client = clients.open(0, 0).await.expect("a client");
        for op in operations {
            assert_eq!(client.invoke(op, Duration::MAX).await, reflection(op), "not moved back");
        }
        std::mem::take(&mut *lock(&mirror.0))
    }

    fn keys_of(operations: &[Op]) -> BTreeSet<Value> {
        let of_op = |op: &Op| match &op.key {
            Some(key) => vec![key.clone()],
            None => {
                let steps = labrys_workloads::transactions::steps_of(op).expect("it has no key");
                steps.into_iter().map(|step| step.key).collect()
            }
        };
        operations.iter().flat_map(of_op).collect()
    }

    async fn assert_moved(operations: &[Op]) {
        let own = keys_of(operations);
        let first = keys_of(&sent(operations, 1, false).await);
        let second = keys_of(&sent(operations, 2, false).await);
        assert!(!own.is_empty() && first.len() == own.len(), "{first:?}");
        assert!(first.is_disjoint(&own) && first.is_disjoint(&second), "{first:?}");
        assert_eq!(sent(operations, 1, true).await, operations, "the cluster is disposable");
    }

    #[tokio::test]
    async fn every_built_in_workload_has_keys_of_its_own_in_each_run() {
        for entry in WORKLOADS {
            let options = WorkloadOptions { time_limit_ms: 30, ..WorkloadOptions::default() };
            let workload = (entry.build)(&options);
            let phases =
                [workload.generator, workload.again, workload.old_keys, workload.final_generator];
            let events = phases.into_iter().flat_map(|phase| {
                Simulation::new(options.concurrency).operation_limit(300).run(phase).events
            });
            let op_of = |event: Event| Op { key: event.key, ..Op::new(event.f, event.value) };
            let mut operations: Vec<Op> =
                events.filter(|event| event.kind == EventKind::Invoke).map(op_of).collect();
            operations.push((entry.probe)(Value::Int(0)));
            assert_moved(&operations).await;
        }
    }

    #[tokio::test]
    async fn keys_of_any_shape_are_moved_and_moved_back() {
        let keys: Vec<Value> =
            serde_json::from_str(r#"["user:0", "", "/a/b", "7", -7, ["users", 7], {"id": "é"}]"#)
                .expect("JSON");
        let range = |key: Value| {
            Op::new("get", Value::Int(7)).on_key(key).with_field("range_end", Value::from("z"))
        };
        let operations: Vec<Op> = keys.into_iter().map(range).collect();
        assert_moved(&operations).await;
        let path = sent(&operations[2..3], 1, false).await.remove(0).key.expect("a key");
        assert!(path.as_text().is_some_and(|path| path.starts_with("/labrys-")), "{path}");
    }
}
