//! Tests of generators, workloads and clients.

mod additions;
mod bank;
mod combinators;
mod lease;
mod lock;
mod peeking;
mod register;
mod sessions;
mod support;
mod threads;
mod transactions;
mod watch;
mod write_skew;
