//! [`FreshKeys`]: keeps a run's keys apart from existing data in an attached cluster.
//!
//! Workloads number their keys from 0 and expect each to start empty. Clients expect integer keys,
//! so a random offset is added: key 3 in the history is key 3 + offset in the system.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_workloads::transactions::{self, TransactionStep};
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};

/// Keys must stay below 2^53, because many languages parse JSON integers as doubles.
const OFFSET_BITS: u32 = 52;

/// A client factory that adds an offset to every key.
pub(super) struct FreshKeys {
    clients: Arc<dyn ClientFactory>,
    offset: i64,
}

impl FreshKeys {
    /// Wraps `clients` with an offset derived from `seed`.
    pub fn over(clients: Arc<dyn ClientFactory>, seed: Seed) -> Arc<dyn ClientFactory> {
        let offset = (seed.fork("first-key").0 >> (u64::BITS - OFFSET_BITS)).cast_signed();
        tracing::info!(offset, "attached cluster: this offset is added to the history's keys");
        Arc::new(FreshKeys { clients, offset })
    }
}

#[async_trait]
impl ClientFactory for FreshKeys {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let client = self.clients.open(process, node).await?;
        Ok(Box::new(FreshKeysClient { client, offset: self.offset }))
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
    offset: i64,
}

/// Adds `by` to an integer key. Wraps on overflow, because a client program can return any integer.
fn shifted(key: &Value, by: i64) -> Value {
    key.as_int().map_or_else(|| key.clone(), |key| Value::Int(key.wrapping_add(by)))
}

/// Adds `by` to every key of a transaction.
fn shift_keys(steps: Vec<TransactionStep>, by: i64) -> Vec<TransactionStep> {
    steps.into_iter().map(|step| TransactionStep { key: shifted(&step.key, by), ..step }).collect()
}

#[async_trait]
impl Client for FreshKeysClient {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        let Some(steps) = transactions::steps_of(op) else {
            let key = op.key.as_ref().map(|key| shifted(key, self.offset));
            return self.client.invoke(&Op { key, ..op.clone() }, timeout).await;
        };
        let op = transactions::transaction(&shift_keys(steps, self.offset));
        match self.client.invoke(&op, timeout).await {
            Outcome::Ok(value) => Outcome::Ok(match transactions::steps_in(&value) {
                Some(steps) => transactions::value_of(&shift_keys(steps, -self.offset)),
                // The checker rejects the malformed value.
                None => value,
            }),
            other => other,
        }
    }

    fn last_node(&self) -> Option<&str> {
        self.client.last_node()
    }
}

#[cfg(test)]
mod tests {
    use labrys_workloads::clients::in_memory::{Breakage, InMemory};
    use labrys_workloads::transactions::Action;

    use super::*;

    #[tokio::test]
    async fn runs_use_disjoint_keys() {
        let map = InMemory::new(Breakage::None);
        let key = Value::Int(3);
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
        assert_eq!(map.get(Some(&key)), Value::Nil, "the unshifted key is untouched");
    }

    #[tokio::test]
    async fn transaction_keys_are_shifted_transparently() {
        let map = InMemory::new(Breakage::None);
        let key = Value::Int(3);
        let clients = FreshKeys::over(Arc::new(map.clone()), Seed(1));
        let mut client = clients.open(0, 0).await.expect("a client");
        let write =
            TransactionStep { action: Action::Write, key: key.clone(), value: Value::Int(7) };
        let op = transactions::transaction(&[write.clone(), TransactionStep::read(key.clone())]);
        let read = TransactionStep { value: Value::Int(7), ..TransactionStep::read(key.clone()) };
        let expected = Outcome::Ok(transactions::value_of(&[write, read]));
        assert_eq!(client.invoke(&op, Duration::from_secs(10)).await, expected);
        assert_eq!(map.get(Some(&key)), Value::Nil);
    }
}
