//! System-independent clients: [`program`] runs an external program; [`in_memory`] and [`no_op`]
//! are for tests.

pub mod in_memory;
pub mod no_op;
pub mod program;

use std::pin::Pin;
use std::task::Poll;

use tokio::io::{AsyncBufRead as _, AsyncRead, BufReader};

/// Returns whether the peer has neither sent data nor closed the connection. Polls the reader once
/// instead of using a timeout, because even a zero timeout in tokio waits for a millisecond.
pub async fn is_silent<R: AsyncRead + Unpin>(reader: &mut BufReader<R>) -> bool {
    std::future::poll_fn(|context| {
        Poll::Ready(Pin::new(&mut *reader).poll_fill_buf(context).is_pending())
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_connection_closed_by_the_peer_is_not_silent() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let mut connection =
            BufReader::new(TcpStream::connect(address).await.expect("a connection"));
        let (other_side, _) = listener.accept().await.expect("the same connection");
        assert!(is_silent(&mut connection).await);
        drop(other_side);
        while is_silent(&mut connection).await {
            tokio::task::yield_now().await;
        }
    }
}
