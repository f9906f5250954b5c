//! The listener for connections from other nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::peers::tls::{NodeTls, PeerStream};
use crate::runtime::tasks;

/// A new connection must send its first bytes, and finish its TLS handshake, within this time.
const FIRST_BYTES_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of connections that have not sent anything yet.
const WAITING_MAX: usize = 1000;
/// Pause after an accept error, such as too many open files.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Accepts connections of other nodes; yields those whose first bytes have arrived.
pub(crate) fn connections(
    listener: TcpListener,
    tls: Option<NodeTls>,
) -> ReceiverStream<io::Result<PeerStream>> {
    let (connected, incoming) = mpsc::channel(1);
    tasks::spawn("connections from other nodes", async move {
        let permits = Arc::new(Semaphore::new(WAITING_MAX));
        loop {
            let stream = tokio::select! {
                stream = accept(&listener) => stream,
                () = connected.closed() => break,
            };
            let Ok(waiting) = Arc::clone(&permits).try_acquire_owned() else { continue };
            let (connected, tls) = (connected.clone(), tls.clone());
            tokio::spawn(async move {
                let _waiting = waiting;
                // Without this option, the last part of a response would wait until the other node
                // acknowledges the part before.
                let _ = stream.set_nodelay(true);
                if let Ok(Ok(stream)) = timeout(FIRST_BYTES_WITHIN, open(stream, tls)).await {
                    let _ = connected.send(Ok(stream)).await;
                }
            });
        }
    });
    ReceiverStream::new(incoming)
}

async fn open(stream: TcpStream, tls: Option<NodeTls>) -> io::Result<PeerStream> {
    stream.peek(&mut [0]).await?;
    match tls {
        Some(tls) => tls.accept(stream).await,
        None => Ok(PeerStream::Plain(stream)),
    }
}

/// The next connection. Retries for as long as the system returns errors.
pub async fn accept(listener: &TcpListener) -> TcpStream {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            // The client is gone already.
            Err(error)
                if matches!(
                    error.kind(),
                    ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted
                ) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections from other nodes; retrying");
                sleep(ACCEPT_AGAIN_AFTER).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::peers::tls;

    #[tokio::test]
    async fn both_ends_send_without_waiting_for_acknowledgements() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = tls::connect(listener.local_addr().unwrap(), None).await.unwrap();
        client.write_all(b"x").await.unwrap();
        let server = connections(listener, None).next().await.unwrap().unwrap();

        for end in [client, server] {
            assert!(matches!(end, PeerStream::Plain(stream) if stream.nodelay().unwrap()));
        }
    }
}
