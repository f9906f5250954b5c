//! Makes sure that a write is not denied because this node's API keys or tenant settings are out of date.
//!
//! Senders drop their samples after a 401 or 403, and retry after a 503. So a node that cannot confirm a denial
//! responds with 503. Accepted writes never come here.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use saturn_cluster::NodeState;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::caller::Caller;
use crate::error::ApiError;

/// The minimum time between two fetches, because clients without valid credentials can cause them.
const FETCH_INTERVAL: Duration = Duration::from_millis(100);

/// Whether the cluster may still get its API keys from an archive. Clones share their state.
#[derive(Clone, Default)]
pub struct PendingRestore(Arc<AtomicBool>);

impl PendingRestore {
    /// Changes the state, which is initially false.
    pub fn set(&self, is_pending: bool) {
        self.0.store(is_pending, Ordering::Release);
    }
}

/// The error for credentials that may be valid.
pub(super) fn unverified(reason: impl Display) -> ApiError {
    ApiError::unavailable(format!("cannot verify credentials: {reason} (err-saturn-auth-unavailable)"))
}

/// Brings the API keys and tenant settings of this node up to date.
pub(crate) struct Freshness {
    state: NodeState,
    pub(super) pending_restore: PendingRestore,
    fetches: SharedFetch,
}

impl Freshness {
    pub(super) fn new(state: NodeState) -> Self {
        Self { state, pending_restore: PendingRestore::default(), fetches: SharedFetch::default() }
    }

    /// Returns when this node has the changes that were made before the call.
    pub(crate) async fn refresh(&self) -> Result<(), ApiError> {
        let serving = self.state.serving()?;
        // The box keeps this rare call out of the future of every request.
        if self.fetches.run(Box::pin(serving.cluster.fetch_from_majority())).await {
            return Ok(());
        }
        Err(unverified("this node cannot reach a majority of the cluster"))
    }

    /// Like [`Self::refresh`], but fails if a restore may add more keys.
    pub(crate) async fn refresh_all_keys(&self) -> Result<(), ApiError> {
        if self.pending_restore.0.load(Ordering::Acquire) {
            return Err(unverified(
                "the API key is unknown, but may be in an archive that this cluster has not restored; see \
                 `saturnctl archive status`",
            ));
        }
        self.refresh().await
    }

    /// Checks that the caller's API key, if it has one, has not got other scopes or tenants.
    pub(crate) async fn confirm_grant(&self, caller: &Caller) -> Result<(), ApiError> {
        let Some((id, _)) = caller.key() else { return Ok(()) };
        self.refresh().await?;

        let keys = self.state.cluster()?.keys()?;
        if keys.get(id).is_some_and(|key| !caller.has_grant(&key.grant)) {
            return Err(unverified("the API key has just changed; retry"));
        }
        Ok(())
    }
}

/// Runs one fetch for all requests that wait at the same time.
#[derive(Default)]
struct SharedFetch(Mutex<Option<Fetch>>);

#[derive(Clone, Copy)]
struct Fetch {
    started: Instant,
    /// `None` if its client disconnected.
    succeeded: Option<bool>,
}

impl SharedFetch {
    /// Returns the outcome of a fetch that started after this call.
    async fn run(&self, fetch: impl Future<Output = bool>) -> bool {
        let called = Instant::now();
        let mut last = self.0.lock().await;
        match *last {
            Some(Fetch { started, succeeded: Some(succeeded) }) if started > called => return succeeded,
            Some(Fetch { started, .. }) => tokio::time::sleep_until(started + FETCH_INTERVAL).await,
            None => {}
        }

        let own = last.insert(Fetch { started: Instant::now(), succeeded: None });
        let succeeded = fetch.await;
        own.succeeded = Some(succeeded);
        succeeded
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn waiting_requests_share_a_fetch_but_never_use_an_earlier_one() {
        let shared = SharedFetch::default();
        assert!(shared.run(async { true }).await);

        let fetches = Cell::new(0);
        let failing = async || {
            fetches.set(fetches.get() + 1);
            false
        };
        let busy = shared.0.lock().await;
        let mut requests = futures::future::join_all((0..10).map(|_| shared.run(failing())));
        assert!(futures::poll!(&mut requests).is_pending());
        drop(busy);

        assert_eq!(requests.await, [false; 10]);
        assert_eq!(fetches.get(), 1);
    }
}
