//! The clients of a cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use labrys_history::Value;
use labrys_workloads::clients::program::{ProgramCommand, Programs};
use labrys_workloads::{ClientFactory, Op, Outcome};
use tokio::task::JoinSet;

use super::health::CHECK_TIMEOUT;
use super::{Cluster, Readiness, join_existing};
use crate::config::{ConfigError, invalid};
use crate::system::{ClientKind, Endpoints, System, Variables};

impl Cluster {
    /// Returns clients that connect to `address` instead of any node.
    pub(crate) fn clients_at(&self, address: SocketAddr) -> Result<Arc<dyn ClientFactory>, ConfigError> {
        let addresses = vec![address.to_string(); self.endpoints.addresses.len()];
        let mut endpoints = Endpoints { addresses, ..self.endpoints.clone() };
        for of_node in &mut endpoints.variables {
            of_node.set("address", address.ip().to_string());
            of_node.set("first", address.ip().to_string());
            of_node.set("port", address.port().to_string());
        }
        clients_of(&self.system, &endpoints, &self.clients_log)
    }

    /// Pre-starts one client program per thread, so that the first operations do not wait for them. Each performs one
    /// unrecorded read.
    ///
    /// Programs start a few at a time, so this can be slow. If it is cancelled, those that have responded keep running.
    pub async fn start_clients(&self, threads: usize, read_timeout: Duration) {
        if matches!(self.system.description.client, ClientKind::Protocol { .. }) {
            return;
        }
        let mut started = JoinSet::new();
        for thread in 0..threads {
            let (clients, node) = (self.clients(), thread % self.endpoints.addresses.len());
            started.spawn(async move {
                let mut client = clients.open(0, node).await.ok()?;
                client.invoke(&Op::new("read", Value::Nil).on_key(Value::Int(0)), read_timeout).await;
                Some(client)
            });
        }
        // Hold every client until all have started, so that none is reused.
        started.join_all().await;
    }

    /// Performs an unrecorded read through each node.
    pub(super) async fn read_through_each_node(&self) -> Readiness {
        for (node, (name, address)) in self.client_nodes().iter().enumerate() {
            let mut client = self.clients.open(0, node).await.map_err(|error| error.to_string())?;
            let read = Op::new("read", Value::Nil).on_key(Value::Int(0));
            match client.invoke(&read, CHECK_TIMEOUT).await {
                Outcome::Ok(_) => client.close().await,
                Outcome::Fail { error } | Outcome::Info { error } => {
                    let log = match self.system.description.client {
                        ClientKind::Program(_) => " (the client's standard error is in clients.log)",
                        ClientKind::Protocol { .. } => "",
                    };
                    return Err(format!("a read through {name} ({address}) ended with {error}{log}"));
                }
            }
        }
        Ok(())
    }
}

/// Returns the client factory: the protocol's, or one that starts the user's program.
pub(super) fn clients_of(
    system: &System,
    endpoints: &Endpoints,
    clients_log: &Path,
) -> Result<Arc<dyn ClientFactory>, ConfigError> {
    match (&system.description.client, &system.protocol) {
        (ClientKind::Program(command), _) => {
            let of_node = |(address, variables): (&String, &Variables)| {
                // Clients run on this machine, so they use the local copy of the description's files.
                let mut variables = variables.clone();
                variables.set("system", system.directory.to_string_lossy());
                let words = &system.description.words;
                words.iter().for_each(|(name, words)| variables.set_words(name, words));
                let directories = join_existing(&system.description.program_directories);
                let path = format!("PATH={directories}:{}", std::env::var("PATH").unwrap_or_default());
                let prefix = if directories.is_empty() { Vec::new() } else { vec!["env".to_owned(), path] };
                ProgramCommand {
                    address: address.clone(),
                    command: [prefix, variables.fill_line(command)].concat(),
                }
            };
            let commands = endpoints.addresses.iter().zip(&endpoints.variables).map(of_node).collect();
            Ok(Arc::new(Programs::new(commands, system.directory.clone(), clients_log.to_owned())))
        }
        (ClientKind::Protocol { .. }, Some(protocol)) => protocol.clients(endpoints),
        (ClientKind::Protocol { name, .. }, None) => {
            Err(invalid("client", format!("unknown protocol `{name}`")))
        }
    }
}
