//! The client library.
//!
//! - [`errors`]: attempt errors and their definiteness
//! - [`logic`]: routing, retries and outcomes, as a state machine without I/O
//! - [`transport`]: drives that state machine over tonic
//! - [`watch`]: resumable watches
//! - [`status`]: administration of a single node
//! - [`gateway`]: transactions on the sharded store

pub mod errors;
pub mod gateway;
pub mod logic;
pub mod status;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
pub mod transport;
#[allow(clippy::disallowed_methods)] // Reads the real clock.
pub mod watch;

pub use crate::api::NodeStatus;
pub use crate::machine::Written;
pub use errors::{AttemptError, ClientError};
pub use gateway::GatewayClient;
pub use logic::{ClientOptions, Success};
pub use status::{StatusClient, StatusError};
pub use transport::{AddressError, StoreClient};
pub use watch::{Watch, WatchEnd, WatchEvent};
