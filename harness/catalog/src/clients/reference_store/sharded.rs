//! Client and node status for the sharded store.
//!
//! | f | requests |
//! | --- | --- |
//! | `txn`, `transfer` | a snapshot, one read for each key, and a commit |
//! | `read` of a bank | a snapshot, and one read of a range that spans both shards |
//! | `generate` | a timestamp |
//!
//! Values are encoded as in the client of the unsharded store. The error `unknown` is `info`, and
//! every other error is `fail`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use labrys_checker::observer::Observation;
use labrys_config::{ConfigError, TestConfig};
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_store::client::GatewayClient;
use labrys_store::percolator::{Error, KeyRange};
use labrys_store::security::Security;
use labrys_workloads::additions::Addition;
use labrys_workloads::bank::{BankOp, balances};
use labrys_workloads::client::error;
use labrys_workloads::transactions::{TransactionStep, completed, steps_of};
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};
use tokio::time::Instant;

use super::client::decode;
use super::transactions::{Access, Change};
use super::{ReferenceStore, all_defects};
use crate::clients::{Endpoints, Protocol, StatusSource};
use crate::description::{Exits, Variables};

/// The name of the protocol, and of the system.
pub const NAME: &str = "labrys-sharded";

/// Builds the protocol for a description. It accepts no settings.
pub fn protocol(
    settings: &toml::Value,
    _variables: &Variables,
) -> Result<Arc<dyn Protocol>, String> {
    if settings.as_table().is_some_and(toml::Table::is_empty) {
        Ok(Arc::new(ShardedStore))
    } else {
        Err(format!("`{NAME}` has no settings"))
    }
}

struct ShardedStore;

impl Protocol for ShardedStore {
    fn check(&self, config: &TestConfig) -> Result<(), ConfigError> {
        all_defects(config).map(drop)
    }

    fn is_api_of_store(&self) -> bool {
        true
    }

    fn restrict_exits(&self, exits: &mut Exits) {
        ReferenceStore.restrict_exits(exits);
    }

    fn clients(&self, endpoints: &Endpoints) -> Result<Arc<dyn ClientFactory>, ConfigError> {
        Ok(Arc::new(Gateways(endpoints.addresses.clone())))
    }

    fn has_status(&self, role: &str) -> bool {
        role != "gateway"
    }

    fn status(&self, address: &str, from: Option<IpAddr>) -> Option<Box<dyn StatusSource>> {
        ReferenceStore.status(address, from)
    }

    fn log_patterns(&self) -> Vec<String> {
        ReferenceStore.log_patterns()
    }

    fn scan_log(&self, node: &str, log: &[u8]) -> Vec<Observation> {
        ReferenceStore.scan_log(node, log)
    }
}

struct Gateways(Vec<String>);

#[async_trait]
impl ClientFactory for Gateways {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let mut addresses = self.0.clone();
        addresses.rotate_left(node % self.0.len().max(1));
        let gateway =
            GatewayClient::connect(&addresses, &Security::default()).map_err(|error| {
                OpenError { process, address: error.address.clone(), detail: error.to_string() }
            })?;
        Ok(Box::new(ShardedClient(gateway)))
    }
}

struct ShardedClient(GatewayClient);

#[async_trait]
impl Client for ShardedClient {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        self.execute(op, Instant::now() + timeout).await.map_or_else(failure, Outcome::Ok)
    }

    fn last_node(&self) -> Option<&str> {
        Some(self.0.last_address())
    }
}

impl ShardedClient {
    async fn execute(&mut self, op: &Op, deadline: Instant) -> Result<Value, Error> {
        let unsupported = || Error::Invalid(format!("unsupported operation {} {}", op.f, op.value));
        if let Some(steps) = steps_of(op) {
            let access = |step: &TransactionStep| {
                Some(Access { key: place(&step.key, &step.key), ..Access::of(step).ok()? })
            };
            let accesses =
                steps.iter().map(access).collect::<Option<_>>().ok_or_else(unsupported)?;
            return Ok(completed(steps, self.transact(accesses, deadline).await?));
        }
        let account = |name: &Value| place(op.key.as_ref().unwrap_or(&Value::Nil), name);
        match BankOp::parse(op) {
            Some(BankOp::Transfer { from, to, amount }) => {
                let add =
                    |name, amount| Access { key: account(name), change: Some(Change::Add(amount)) };
                self.transact(
                    vec![add(&from, amount.saturating_neg()), add(&to, amount)],
                    deadline,
                )
                .await?;
                Ok(op.value.clone())
            }
            Some(BankOp::Read(initial)) => {
                let keys: Vec<Bytes> = initial.iter().map(|(name, _)| account(name)).collect();
                let (first, last) =
                    keys.iter().min().zip(keys.iter().max()).ok_or_else(unsupported)?;
                let snapshot = self.0.begin(deadline).await?;
                let rows: BTreeMap<_, _> = self
                    .0
                    .scan(KeyRange::inclusive(first, last), snapshot, deadline)
                    .await?
                    .into_iter()
                    .collect();
                Ok(balances(
                    initial,
                    keys.iter().map(|key| rows.get(key).map_or(Value::Nil, decode)).collect(),
                ))
            }
            None if Addition::parse(op) == Some(Addition::Identifier) => {
                Ok(Value::Int(self.0.begin(deadline).await?.0.cast_signed()))
            }
            None => Err(unsupported()),
        }
    }

    /// Runs a transaction, and returns the values of its reads.
    async fn transact(
        &mut self,
        accesses: Vec<Access>,
        deadline: Instant,
    ) -> Result<Vec<Value>, Error> {
        let snapshot = self.0.begin(deadline).await?;
        let mut seen = Vec::new();
        let mut writes = BTreeMap::<Bytes, Option<Bytes>>::new();
        for Access { key, change } in accesses {
            let before = match writes.get(&key) {
                Some(own) => own.clone(),
                None => self.0.get(&key, snapshot, deadline).await?,
            };
            match change {
                Some(change) => drop(writes.insert(key, Some(change.applied_to(before)))),
                None => seen.push(before.as_ref().map_or(Value::Nil, decode)),
            }
        }
        if !writes.is_empty() {
            self.0.commit(snapshot, writes.into_iter().collect(), deadline).await?;
        }
        Ok(seen)
    }
}

/// Returns the stored key of the row `name` under a workload's `key`. The shards are split at the
/// stored key `m`, and the last letter or digit of `name` decides which shard gets the row.
///
/// On both sides, rows of a higher `key` sort closer to the split. In the bank workload, each key
/// is one bank and newer banks have higher keys, so the range that spans one bank's accounts
/// includes no older bank.
fn place(key: &Value, name: &Value) -> Bytes {
    let number = key.as_int().map_or_else(|| Seed(0).fork(&key.to_string()).0, i64::cast_unsigned);
    let name = name.to_string();
    let is_low = name.bytes().rfind(u8::is_ascii_alphanumeric).is_some_and(|last| last % 2 == 0);
    Bytes::from(if is_low {
        format!("l/{number:016x}/{name}")
    } else {
        format!("m/{:016x}/{name}", !number)
    })
}

fn failure(failed: Error) -> Outcome {
    let error = error(failed.name(), &failed.to_string());
    if failed.is_definite() { Outcome::Fail { error } } else { Outcome::Info { error } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bank_spans_both_shards_and_its_range_has_no_older_bank() {
        let key = |bank, account: &str| place(&Value::Int(bank), &Value::from(account));
        let keys = [key(9, "b"), key(10, "b"), Bytes::from("m"), key(10, "a"), key(9, "a")];
        assert!(keys.is_sorted(), "{keys:?}");
    }
}
