//! The integration tests of the search, in one binary.

mod alone;
mod counterexamples;
mod growth;
mod guarantee;
