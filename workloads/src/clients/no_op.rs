//! A client that completes every operation immediately as `ok`. Used to measure the interpreter's
//! overhead.

use std::time::Duration;

use async_trait::async_trait;

use crate::{Client, ClientFactory, Op, OpenError, Outcome};

/// Opens clients that do nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoOp;

#[async_trait]
impl ClientFactory for NoOp {
    async fn open(&self, _: u64, _: usize) -> Result<Box<dyn Client>, OpenError> {
        Ok(Box::new(NoOp))
    }
}

#[async_trait]
impl Client for NoOp {
    async fn invoke(&mut self, op: &Op, _: Duration) -> Outcome {
        Outcome::Ok(op.value.clone())
    }
}
