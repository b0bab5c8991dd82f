//! Integration tests of the rendered outputs.

mod browser;
mod ci;
mod cycle;
mod hostile;
mod lamport;
mod page;
mod summary;
mod support;
