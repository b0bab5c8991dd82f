//! What this process waits for on which machines, for the progress line.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::process::lock;

const LOGIN: &str = "waiting for an ssh login on";
const UPLOAD: &str = "uploading to";

/// By the name of the machine.
static AWAITED: Mutex<BTreeMap<String, &str>> = Mutex::new(BTreeMap::new());

/// Lists a machine until it is dropped.
pub(super) struct Awaited(String);

impl Awaited {
    pub fn login(name: &str) -> Awaited {
        lock(&AWAITED).insert(name.to_owned(), LOGIN);
        Awaited(name.to_owned())
    }

    pub fn upload(&self) {
        lock(&AWAITED).insert(self.0.clone(), UPLOAD);
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        lock(&AWAITED).remove(&self.0);
    }
}

/// Returns a phrase such as `waiting for an ssh login on n2; uploading to n1 n3`, if any machine is
/// waited for.
pub fn awaited_machines() -> Option<String> {
    let awaited = lock(&AWAITED);
    let phrase = |step: &str| {
        let names = awaited.iter().filter(|(_, other)| **other == step).map(|(name, _)| &**name);
        let names: Vec<&str> = names.collect();
        (!names.is_empty()).then(|| format!("{step} {}", names.join(" ")))
    };
    let phrases: Vec<String> = [LOGIN, UPLOAD].into_iter().filter_map(phrase).collect();
    (!phrases.is_empty()).then(|| phrases.join("; "))
}
