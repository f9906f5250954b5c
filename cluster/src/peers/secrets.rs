//! Reloads the cluster's secrets while the node runs: on SIGHUP, and when their file has changed.
//!
//! An invalid file changes nothing. A rotation takes three such reloads on every node:
//! `docs/operate/security.md`.

use std::time::Duration;

use saturn_encryption::{SecretFile, Secrets};
use saturn_ring::KeyRing;
use tokio::signal::unix::Signal;
use tokio::sync::mpsc;

use crate::membership::gossip::GossipRequest;
use crate::peers::rpc_auth::ClusterToken;

/// Interval between checks of the file.
const POLL_EVERY: Duration = Duration::from_secs(10);

/// Watches the file for as long as the node runs.
pub(crate) async fn watch_file(
    file: Option<SecretFile>,
    mut hangup: Signal,
    token: ClusterToken,
    gossip: mpsc::Sender<GossipRequest>,
) {
    let Some(mut file) = file else { return std::future::pending().await };
    let mut last_error = String::new();
    loop {
        let is_sighup = tokio::select! {
            _ = hangup.recv() => true,
            () = tokio::time::sleep(POLL_EVERY) => false,
        };
        let path = file.path.clone();
        let read = tokio::task::spawn_blocking(move || SecretFile::read(path)).await;
        match read.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())) {
            Ok(read) => {
                if read != file {
                    apply(&read.secrets, &token, &gossip).await;
                    file = read;
                } else if is_sighup {
                    tracing::info!("SIGHUP: the cluster secrets have not changed");
                }
                last_error.clear();
            }
            Err(error) => {
                let text = error.to_string();
                if is_sighup || text != last_error {
                    tracing::warn!(
                        file = %file.path.display(), problem = text,
                        "cannot use the secret file; keeping the current secrets"
                    );
                }
                last_error = text;
            }
        }
    }
}

async fn apply(secrets: &Secrets, token: &ClusterToken, gossip: &mpsc::Sender<GossipRequest>) {
    let secrets = secrets.expose();
    let keys = KeyRing::new(&secrets).expect("a file of secrets has one or two that are long enough");
    token.replace(&secrets);
    // The gossip task stops only when the node does.
    let _ = gossip.send(GossipRequest::SetKeys(keys)).await;
    tracing::info!(accepted = secrets.len(), "replaced the cluster secrets");
}
