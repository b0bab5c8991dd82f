//! The integration tests of the search, in one binary.

mod counterexamples;
mod guarantee;
