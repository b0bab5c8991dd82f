//! [`Protocol`], through which clients and the harness talk to a system, and its implementations.
//!
//! All built-in clients but that of the [`reference_store`] are built on the module `registers`.

pub mod etcd;
mod http;
#[cfg(test)]
mod loopback;
mod protocol;
mod redis;
pub mod reference_store;
mod registers;
mod settings;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use self::http::Http;
pub(crate) use self::http::is_credential_header;
pub use self::protocol::{Endpoints, NodeStatus, Protocol, StatusSource};
pub use self::redis::Redis;
pub use self::settings::{AttachedCluster, ClusterSettings, NodeClock, register_probe};
use crate::description::{DRIVERS, Description, Variables};

/// Builds a protocol from a description's settings. The second argument holds a valid sample value
/// for each variable that the settings may use.
type MakeProtocol = fn(&toml::Value, &Variables) -> Result<Arc<dyn Protocol>, String>;

/// The built-in client protocols, by name.
const PROTOCOLS: &[(&str, MakeProtocol)] = &[
    (etcd::NAME, registers::protocol::<etcd::Etcd>),
    (http::NAME, registers::protocol::<Http>),
    (redis::NAME, registers::protocol::<Redis>),
    (reference_store::NAME, reference_store::protocol),
    (reference_store::sharded::NAME, reference_store::sharded::protocol),
];

/// Returns the names that `client` can have, sorted.
pub fn protocol_names() -> Vec<&'static str> {
    let native = PROTOCOLS.iter().map(|(name, _)| *name);
    let all: BTreeSet<_> = native.chain(DRIVERS.iter().map(|driver| driver.name)).collect();
    all.into_iter().collect()
}

/// Builds the built-in protocol `name` with `settings`.
pub(crate) fn protocol_of(
    description: &Description,
    name: &str,
    settings: &toml::Value,
) -> Result<Arc<dyn Protocol>, String> {
    let Some((_, make)) = PROTOCOLS.iter().find(|(known, _)| *known == name) else {
        let names = protocol_names().join(", ");
        return Err(format!(
            "unknown protocol `{name}` in `client`. Use {names}, or a command in brackets"
        ));
    };
    let mut defaults = Variables::samples(&Variables::names_of(description));
    for (option, described) in &description.options {
        defaults.set(option, described.default.clone().unwrap_or_default());
    }
    make(settings, &defaults).map_err(|problem| format!("`client`: {problem}"))
}
