//! A TCP load balancer for tests.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Result;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Passes connections to its backends in turn, for as long as the runtime lives. Clones share the same listener.
#[derive(Clone, Debug)]
pub(crate) struct LoadBalancer {
    pub(crate) address: SocketAddr,
    backends: watch::Sender<Vec<SocketAddr>>,
}

impl LoadBalancer {
    /// Listens on a free port of a local address.
    pub(crate) async fn start(address: Ipv4Addr, backends: Vec<SocketAddr>) -> Result<Self> {
        let listener = TcpListener::bind((address, 0)).await?;
        let balancer = Self { address: listener.local_addr()?, backends: watch::Sender::new(backends) };

        let backends = balancer.backends.subscribe();
        tokio::spawn(async move {
            let mut turn = 0;
            while let Ok((client, _)) = listener.accept().await {
                turn += 1;
                tokio::spawn(relay(client, turn, backends.clone()));
            }
        });
        Ok(balancer)
    }

    /// Replaces the backends, and closes the connections to those that are gone. Without any, connections are closed
    /// at once.
    pub(crate) fn set_backends(&self, backends: Vec<SocketAddr>) {
        self.backends.send_replace(backends);
    }
}

async fn relay(mut client: TcpStream, turn: usize, mut backends: watch::Receiver<Vec<SocketAddr>>) {
    let all = backends.borrow().clone();
    let Some(address) = turn.checked_rem(all.len()).map(|index| all[index]) else { return };

    let copying = async {
        let mut backend = TcpStream::connect(address).await?;
        client.set_nodelay(true)?;
        backend.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut client, &mut backend).await
    };
    tokio::select! {
        _ = copying => {}
        _ = backends.wait_for(|all| !all.contains(&address)) => {}
    }
}
