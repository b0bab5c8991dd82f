//! [`Access`]: what a call shows about single keys, and what it does to them.

use labrys_history::Value;

/// One thing that a call found in a key, or did to it. A key that is absent holds nil.
///
/// Accesses let an explanation say which write a read missed, whatever else the model keeps track
/// of. They decide no verdict, but may show that a violation does not depend on the initial state.
pub struct Access<'c> {
    /// The keys. A model with a single value uses the key nil.
    pub keys: Keys<'c>,
    /// What the call found or did.
    pub effect: Effect<'c>,
}

/// The keys of an [`Access`].
pub enum Keys<'c> {
    /// This key.
    One(&'c Value),
    /// Every key with this property, e.g. those of a range.
    Matching(Box<dyn Fn(&Value) -> bool + 'c>),
}

/// The effect of an [`Access`]. Observations refer to the state before the call, and changes to the
/// state after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect<'c> {
    /// The key held this value.
    Found(&'c Value),
    /// The key held some value other than nil.
    FoundAny,
    /// The call takes effect only if the key holds this value.
    Expected(&'c Value),
    /// The call stored this value.
    Wrote(&'c Value),
    /// The call stored some value other than nil, e.g. by appending.
    Changed,
}

impl Keys<'_> {
    /// Returns whether `key` is one of these.
    #[must_use]
    pub fn contains(&self, key: &Value) -> bool {
        match self {
            Keys::One(one) => *one == key,
            Keys::Matching(matches) => matches(key),
        }
    }
}

impl<'c> Access<'c> {
    /// Creates an access of one key.
    #[must_use]
    pub fn of(key: &'c Value, effect: Effect<'c>) -> Access<'c> {
        Access { keys: Keys::One(key), effect }
    }

    /// Creates an access of every key that `matches`.
    #[must_use]
    pub fn of_all(matches: impl Fn(&Value) -> bool + 'c, effect: Effect<'c>) -> Access<'c> {
        Access { keys: Keys::Matching(Box::new(matches)), effect }
    }
}

impl Effect<'_> {
    /// Returns whether this changes the key rather than observing it.
    #[must_use]
    pub fn is_change(self) -> bool {
        matches!(self, Effect::Wrote(_) | Effect::Changed)
    }
}

/// Combines the accesses of the steps of one atomic call. Drops what later steps found in keys that
/// earlier ones had changed, and changes of single keys that later steps overwrote. O(n × changes).
pub(crate) fn in_sequence<'c>(steps: impl Iterator<Item = Access<'c>>) -> Vec<Access<'c>> {
    let mut observations: Vec<Access<'c>> = Vec::new();
    let mut changes: Vec<Access<'c>> = Vec::new();
    for access in steps {
        if access.effect.is_change() {
            changes.retain(
                |earlier| !matches!(earlier.keys, Keys::One(key) if access.keys.contains(key)),
            );
            changes.push(access);
            continue;
        }
        let is_changed = match access.keys {
            Keys::One(key) => changes.iter().any(|change| change.keys.contains(key)),
            Keys::Matching(_) => !changes.is_empty(),
        };
        if !is_changed {
            observations.push(access);
        }
    }
    observations.append(&mut changes);
    observations
}
