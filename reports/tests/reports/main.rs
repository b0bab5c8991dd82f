//! Integration tests of the rendered outputs.

mod ci;
mod cycle;
mod hostile;
mod lamport;
mod page;
mod samples;
mod summary;
mod support;
