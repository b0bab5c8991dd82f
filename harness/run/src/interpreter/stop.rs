//! [`Stop`]: a cancellation token.

use tokio::sync::watch::Sender;

/// A request to end the run gracefully. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Stop(Sender<bool>);

impl Stop {
    /// Creates a token that has not been triggered.
    pub fn new() -> Stop {
        Stop::default()
    }

    /// Requests the stop. Idempotent.
    pub fn request(&self) {
        self.0.send_replace(true);
    }

    /// Returns whether the stop has been requested.
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns the result of `work`, or `None` if the stop is requested first.
    pub async fn unless_requested<T, E>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Option<T>, E> {
        tokio::select! {
            biased;
            () = self.requested() => Ok(None),
            result = work => result.map(Some),
        }
    }

    /// Waits until the stop is requested.
    pub async fn requested(&self) {
        // Cannot fail: `self` keeps the sender alive.
        let _ = self.0.subscribe().wait_for(|is_requested| *is_requested).await;
    }
}
