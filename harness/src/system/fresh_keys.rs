//! [`FreshKeys`]: clients of a cluster that was running before. Their keys must not be those of others, nor of an earlier run.
//!
//! A workload counts its keys from 0, and each must be empty at first. Keys stay integers, as clients expect. So a random number is added to
//! each: the history has the key 3, the system the key 3 + that number.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_workloads::transactions::{self, Step};
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};

/// Keys are below 2^53 with room for those of a run: many languages keep integers of JSON in a double.
const FIRST_KEY_BITS: u32 = 52;

/// Opens clients that add a number to each key.
pub(super) struct FreshKeys {
    clients: Arc<dyn ClientFactory>,
    first: i64,
}

impl FreshKeys {
    /// The same clients with other keys, which depend on the seed.
    pub fn over(clients: Arc<dyn ClientFactory>, seed: Seed) -> Arc<dyn ClientFactory> {
        let first = (seed.fork("first-key").0 >> (u64::BITS - FIRST_KEY_BITS)).cast_signed();
        tracing::info!(
            first,
            "the cluster was running before: its keys are those of the history plus this number"
        );
        Arc::new(FreshKeys { clients, first })
    }
}

#[async_trait]
impl ClientFactory for FreshKeys {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let client = self.clients.open(process, node).await?;
        Ok(Box::new(FreshKeysClient { client, first: self.first }))
    }

    fn offers(&self, f: &str) -> bool {
        self.clients.offers(f)
    }

    fn retried_writes(&self) -> Option<u64> {
        self.clients.retried_writes()
    }
}

struct FreshKeysClient {
    client: Box<dyn Client>,
    first: i64,
}

/// The key with a number added. One that a client's program has returned can be any integer.
fn moved(key: &Value, by: i64) -> Value {
    key.as_int().map_or_else(|| key.clone(), |key| Value::Int(key.wrapping_add(by)))
}

/// The steps of a transaction on keys with a number added.
fn on_moved_keys(steps: Vec<Step>, by: i64) -> Vec<Step> {
    steps.into_iter().map(|step| Step { key: moved(&step.key, by), ..step }).collect()
}

#[async_trait]
impl Client for FreshKeysClient {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        let Some(steps) = transactions::steps_of(op) else {
            let key = op.key.as_ref().map(|key| moved(key, self.first));
            return self.client.invoke(&Op { key, ..op.clone() }, timeout).await;
        };
        let op = transactions::transaction(&on_moved_keys(steps, self.first));
        match self.client.invoke(&op, timeout).await {
            Outcome::Ok(value) => Outcome::Ok(match transactions::steps_in(&value) {
                Some(steps) => transactions::value_of(&on_moved_keys(steps, -self.first)),
                // The checker will refuse it.
                None => value,
            }),
            other => other,
        }
    }

    async fn close(self: Box<Self>) {
        self.client.close().await;
    }
}

#[cfg(test)]
mod tests {
    use labrys_workloads::clients::in_memory::{Breakage, InMemory};
    use labrys_workloads::transactions::Action;

    use super::*;

    #[tokio::test]
    async fn the_keys_of_a_run_are_those_of_no_other_run() {
        let (map, key) = (InMemory::new(Breakage::None), Value::Int(3));
        for seed in [Seed(1), Seed(2)] {
            let clients = FreshKeys::over(Arc::new(map.clone()), seed);
            let mut client = clients.open(0, 0).await.expect("a client");
            let read = Op::new("read", Value::Nil).on_key(key.clone());
            let write = Op::new("write", Value::Int(7)).on_key(key.clone());
            let mut seen = Vec::new();
            for op in [&read, &write, &read] {
                seen.push(client.invoke(op, Duration::from_secs(10)).await);
            }
            assert_eq!(seen, [Value::Nil, Value::Int(7), Value::Int(7)].map(Outcome::Ok));
        }
        assert_eq!(map.get(Some(&key)), Value::Nil, "it may be somebody else's");
    }

    #[tokio::test]
    async fn the_keys_of_a_transaction_are_fresh_too_and_the_history_does_not_show_it() {
        let (map, key) = (InMemory::new(Breakage::None), Value::Int(3));
        let clients = FreshKeys::over(Arc::new(map.clone()), Seed(1));
        let mut client = clients.open(0, 0).await.expect("a client");
        let write = Step { action: Action::Write, key: key.clone(), value: Value::Int(7) };
        let op = transactions::transaction(&[write.clone(), Step::read(key.clone())]);
        let read = Step { value: Value::Int(7), ..Step::read(key.clone()) };
        let expected = Outcome::Ok(transactions::value_of(&[write, read]));
        assert_eq!(client.invoke(&op, Duration::from_secs(10)).await, expected);
        assert_eq!(map.get(Some(&key)), Value::Nil);
    }
}
