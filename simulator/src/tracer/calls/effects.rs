//! Records what calls do to files and peers, while the run is [watched](crate::probe::Probes::watch).

use std::net::SocketAddrV4;
use std::path::Path;

use rustix::fs::FileType;

use super::call::{Call, Descriptor};
use crate::probe::{Effect, KEPT_BYTES, Object};
use crate::trace::name_of;

impl Call<'_> {
    fn record(&mut self, object: impl FnOnce(&mut Self) -> Option<Object>) {
        if !self.pending.is_first_attempt {
            return;
        }
        let at = self.world.since_origin();
        let is_watched = |at: &_| self.world.probes.watch.as_ref().is_some_and(|watch| watch.contains(at));
        let Some(at) = at.filter(is_watched) else { return };
        let Some(object) = object(self) else { return };
        let written = &self.pending.bytes;
        self.pending.effect = Some(self.world.effects.len());
        self.world.effects.push(Effect {
            at,
            machine: self.machine,
            call: name_of(self.pending.registers.orig_rax),
            object,
            result: None,
            length: written.len(),
            bytes: written[..written.len().min(KEPT_BYTES)].to_vec(),
        });
    }

    /// Records that the call writes to, resizes or syncs a descriptor. `address` is the one that it names, if any.
    pub fn record_on(&mut self, descriptor: &Descriptor, address: Option<SocketAddrV4>) {
        self.record(|call| {
            if matches!(descriptor.kind, FileType::RegularFile | FileType::Directory) {
                return Some(Object::Files(vec![descriptor.path()?]));
            }
            if descriptor.kind != FileType::Socket {
                return None;
            }
            let network = &mut call.world.network;
            let socket = network.sockets.get(&descriptor.inode)?;
            address.or(socket.peer).or_else(|| Some(network.end(descriptor.inode)?.1)).map(Object::Peer)
        });
    }

    /// Records that the call changes these names, which are paths as the supervisor sees them.
    pub fn record_on_names(&mut self, paths: &[impl AsRef<Path>]) {
        // The file itself may not exist.
        let resolved = |path: &Path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        self.record(|_| {
            paths.iter().map(|path| resolved(path.as_ref())).collect::<Option<_>>().map(Object::Files)
        });
    }
}
