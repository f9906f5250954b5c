//! Write combining: decides which concurrent requests of a tenant are sent together.
//!
//! A request is sent at once if no other one of its tenant is in flight. Otherwise it joins the tenant's open
//! group, which is sent when the earlier requests have completed, when it is full, or after [`WAIT_MAX`]. In a
//! large cluster, where a group costs a call to each node, it does not leave early when those requests complete.
//! Tenants never share a group, so that the limits, durability and slow appends of one do not affect another.
//! Bulk requests bypass the groups, so that no live request waits for them.
//! The shared batches of a collector count as those of the collector's own tenant.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use saturn_model::TenantId;
use saturn_ring::Placement;

use super::request::{WriteRequest, batch_bytes};

/// Longest time that a request waits for others.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(25);
/// In a cluster with more members, a group always waits for [`WAIT_MAX`].
const SMALL_CLUSTER_MAX: usize = 6;
/// Maximum size of the batches of a group: 50,000 series with one sample each.
const BATCH_BYTES_MAX: usize = 50_000 * 36;
/// Maximum size of the requests of a group. Their labels may have to fit into one message.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// Requests that are sent together, under the records of one placement.
pub(crate) struct WriteGroup {
    pub(crate) placement: Arc<Placement>,
    pub(crate) requests: Vec<Arc<WriteRequest>>,
    batch_bytes: usize,
    request_bytes: usize,
}

impl WriteGroup {
    pub(crate) fn new(placement: Arc<Placement>, request: Arc<WriteRequest>) -> Self {
        let batch_bytes = request.shards.iter().map(|write| batch_bytes(&write.batch)).sum();
        Self { placement, batch_bytes, request_bytes: request.labels.held_bytes(), requests: vec![request] }
    }

    /// Whether the requests of `other` can be added.
    fn has_room_for(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.placement, &other.placement)
            && self.batch_bytes + other.batch_bytes <= BATCH_BYTES_MAX
            && self.request_bytes + other.request_bytes <= REQUEST_BYTES_MAX
    }
}

#[derive(Default)]
struct TenantWrites {
    /// The number of groups that were sent, and whose requests have not all completed.
    in_flight: usize,
    open: Option<WriteGroup>,
}

impl TenantWrites {
    fn close(&mut self) -> Option<WriteGroup> {
        self.open.take().inspect(|_| self.in_flight += 1)
    }
}

/// The result of [`WriteGroups::add`].
pub(crate) struct Added {
    /// The groups to send now.
    pub(crate) ready: [Option<WriteGroup>; 2],
    /// Whether the request has opened a group. [`WriteGroups::expire`] is then due after [`WAIT_MAX`].
    pub(crate) needs_timer: bool,
}

/// The writes of all tenants that have some in flight. The caller sends each group that a method returns, and
/// calls [`WriteGroups::complete`] when its requests have completed.
#[derive(Default)]
pub(crate) struct WriteGroups(Mutex<HashMap<TenantId, TenantWrites>>);

impl WriteGroups {
    pub(crate) fn add(
        &self,
        tenant: &TenantId,
        placement: Arc<Placement>,
        request: Arc<WriteRequest>,
    ) -> Added {
        let mut new = WriteGroup::new(placement, request);
        let mut tenants = self.0.lock();
        let writes = tenants.entry(tenant.clone()).or_default();
        if let Some(open) = writes.open.as_mut().filter(|open| open.has_room_for(&new)) {
            open.requests.append(&mut new.requests);
            open.batch_bytes += new.batch_bytes;
            open.request_bytes += new.request_bytes;
            return Added { ready: [None, None], needs_timer: false };
        }
        let earlier = writes.close();
        // A large request gains nothing by waiting.
        let needs_timer = writes.in_flight > 0 && new.has_room_for(&new);
        writes.open = Some(new);
        Added { ready: [earlier, if needs_timer { None } else { writes.close() }], needs_timer }
    }

    /// Closes the group that `first` has opened, if it is still open.
    pub(crate) fn expire(&self, tenant: &TenantId, first: &Weak<WriteRequest>) -> Option<WriteGroup> {
        let mut tenants = self.0.lock();
        let writes = tenants.get_mut(tenant)?;
        writes.open.as_ref().filter(|open| Arc::as_ptr(&open.requests[0]) == first.as_ptr())?;
        writes.close()
    }

    /// Records that the requests of a group have completed. Returns the open group if it is due.
    pub(crate) fn complete(&self, tenant: &TenantId) -> Option<WriteGroup> {
        let mut tenants = self.0.lock();
        let writes = tenants.get_mut(tenant)?;
        writes.in_flight -= 1;
        let is_small = |open: &WriteGroup| open.placement.members.len() <= SMALL_CLUSTER_MAX;
        let is_due = writes.in_flight == 0 && writes.open.as_ref().is_some_and(is_small);
        let next = if is_due { writes.close() } else { None };
        if writes.in_flight == 0 && writes.open.is_none() {
            tenants.remove(tenant);
        }
        next
    }
}
