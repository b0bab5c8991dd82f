//! Numeric newtypes.

/// Declares a `u64` newtype that compares, displays and serializes as its number. The calling crate
/// must depend on `serde`.
#[macro_export]
macro_rules! number {
    ($(#[$meta:meta])* $name:ident) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl ::core::fmt::Display for $name {
            fn fmt(&self, formatter: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                ::core::fmt::Display::fmt(&self.0, formatter)
            }
        }

        impl $name {
            /// Returns the successor. Saturates, because a malformed message can contain
            /// `u64::MAX`.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }
    };
}

number! {
    /// A node's id; never 0.
    NodeId
}
number! {
    /// A Raft term; 0 before the first election.
    Term
}
number! {
    /// A log index, starting at 1; 0 is the position before the first entry.
    LogIndex
}
number! {
    /// Identifies a request. The driver chooses it, and must not reuse it until the node restarts.
    Token
}
number! {
    /// Sequence number of a [`crate::PersistBatch`]. Consecutive, starting at 1 each time the node
    /// starts.
    Sequence
}
