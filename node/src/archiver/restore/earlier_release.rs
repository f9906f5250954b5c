//! Continues a restore that release 0.3.0 has begun. It kept its progress in `restore.json` on each node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use saturn_cluster::Serving;
use serde::Deserialize;

use super::job::{RestoreOptions, RestoreScope};
use crate::archiver::Archiver;

const RETRY_EVERY: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct UnfinishedRestore {
    order: Plan,
    /// Everything that begins at this time or later is restored.
    done_from_ms: i64,
}

#[derive(Deserialize)]
struct Plan {
    at_ms: Option<i64>,
    samples_from_ms: i64,
    /// The name of an action other than a takeover, and a token.
    #[serde(default)]
    other: Option<(String, String)>,
    /// Whether the node lacks the samples until they are restored.
    #[serde(default)]
    is_needed: bool,
}

impl Archiver {
    /// Starts such a restore again. Never returns.
    pub(crate) async fn continue_earlier_restore(self: Arc<Self>) {
        let serving = self.state.until_serving().await;
        let read = || serde_json::from_slice(&std::fs::read(&self.restore_file).ok()?).ok();
        while let Some(unfinished) = read() {
            if let Err(error) = self.restart(&serving, unfinished).await {
                tracing::warn!(error = format!("{error:#}"), "cannot continue the restore yet; retrying");
                tokio::time::sleep(RETRY_EVERY).await;
            }
        }
        std::future::pending().await
    }

    async fn restart(
        &self,
        serving: &Serving,
        UnfinishedRestore { order, done_from_ms }: UnfinishedRestore,
    ) -> Result<()> {
        if order.is_needed {
            serving.cluster.record_unfinished_restore(done_from_ms.min(self.clock.now_ms()))?;
        }

        let action = order.other.as_ref().map(|(action, _)| action.as_str());
        let age_ms = self.clock.now_ms().saturating_sub(order.samples_from_ms);
        let options = RestoreOptions {
            at_ms: order.at_ms,
            samples: Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)),
            is_read_only: action == Some("Drill"),
            with_settings: action == Some("Replace"),
            scope: RestoreScope::EVERYTHING,
        };
        self.start_restore(serving, options).await?;
        Ok(std::fs::remove_file(&self.restore_file)?)
    }
}
