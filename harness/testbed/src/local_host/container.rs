//! Follows a daemon in a container, whose network namespace changes when it restarts.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use labrys_host::{Host as _, HostError, ProcessIdentity};

use super::LocalHost;
use crate::process;

/// The network namespace in which a container's process was last seen.
#[derive(Clone, Debug)]
pub(super) struct ContainerNetwork {
    namespace: Arc<File>,
    entered: Instant,
}

impl LocalHost {
    /// Makes commands [follow](Host::follow_network) the network namespace of the daemon.
    pub(crate) fn in_container(self) -> LocalHost {
        let host = LocalHost { container: Some(Arc::default()), ..self };
        // The preflight says why if this fails.
        let _ = host.follow_network();
        host
    }

    /// Returns the machine on which the node's container is, if it has one.
    pub(crate) fn outside(&self) -> LocalHost {
        LocalHost { container: None, ..self.clone() }
    }

    /// Returns whether the daemon was seen in a container with a network of its own.
    pub(crate) fn is_in_container(&self) -> bool {
        self.container_network().is_some()
    }

    pub(super) fn container_network(&self) -> Option<Arc<File>> {
        Some(Arc::clone(&process::lock(self.container.as_ref()?).as_ref()?.namespace))
    }

    /// Opens the network namespace of a daemon, unless it has exited or shares that of this
    /// process.
    fn network_of(&self, daemon: ProcessIdentity) -> Result<Option<File>, HostError> {
        let path = PathBuf::from(format!("/proc/{}/ns/net", daemon.pid));
        let opened = File::open(&path);
        if process::identify_live(daemon.pid) != Some(daemon) {
            return Ok(None);
        }
        // Later faults then need not wait for the user's command.
        self.record_daemon(daemon)?;
        let namespace = opened.map_err(self.file_error(&path))?;
        let own = File::open("/proc/self/ns/net").is_ok_and(|own| is_same_file(&own, &namespace));
        Ok((!own).then_some(namespace))
    }

    /// Implements [`labrys_host::Host::follow_network`].
    pub(super) fn follow_container(&self) -> Result<Option<Instant>, HostError> {
        let Some(container) = &self.container else { return Ok(None) };
        let found = self.daemon()?.map(|daemon| self.network_of(daemon)).transpose()?.flatten();
        let mut known = process::lock(container);
        if let Some(found) = found
            && !known.as_ref().is_some_and(|known| is_same_file(&known.namespace, &found))
        {
            *known = Some(ContainerNetwork { namespace: found.into(), entered: Instant::now() });
        }
        let Some(known) = &*known else {
            return Err(self.network_error("no process with a network of its own is known"));
        };
        Ok(Some(known.entered))
    }
}

fn is_same_file(one: &File, other: &File) -> bool {
    let identify = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
    identify(one) == identify(other)
}
