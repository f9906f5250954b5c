//! The record of the writes that this node has rejected, by tenant, sender and reason. Accepted writes never come here.

mod metrics;
pub(crate) mod reason;

use std::collections::BTreeMap;

use axum::http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_cluster::clock;
use saturn_model::TenantId;
use saturn_proto::report::{RejectionExample, RejectionReport, RejectionsReport};

use self::metrics::RejectionMetrics;
use self::reason::RejectionReason;
use crate::auth::audit::redact;
use crate::auth::caller::Caller;
use crate::client::client_address;

/// Maximum number of records. A new one replaces the one whose last rejection is the oldest.
const RECORDS_MAX: usize = 2000;
/// Maximum number of records of one tenant, so that it cannot displace those of the others.
const TENANT_RECORDS_MAX: usize = 100;
/// Number of examples in a record.
pub const REJECTION_EXAMPLES_MAX: usize = 3;
const EXAMPLE_CHARS_MAX: usize = 600;

/// The origin of a write.
#[derive(Clone, Debug, Default)]
pub struct WriteSender {
    name: String,
    key: Option<String>,
    address: String,
}

impl WriteSender {
    /// The client of a request. Unknown credentials all count as one sender, because anybody can invent them.
    pub fn of_request(caller: Option<&Caller>, request: &Parts) -> Self {
        Self {
            name: caller.map_or_else(|| "unknown".to_owned(), |caller| caller.name.clone()),
            key: caller.and_then(Caller::key).map(|(id, _)| id.to_owned()),
            address: client_address(request),
        }
    }

    /// A source without requests, such as a Kafka topic.
    pub fn named(name: String) -> Self {
        Self { name, ..Self::default() }
    }
}

/// The part of one write that was rejected for one reason.
#[derive(Clone, Debug)]
pub struct RejectedWrite {
    /// `None` if the tenant is unknown.
    pub tenant: Option<TenantId>,
    /// The reason.
    pub reason: RejectionReason,
    /// 0 if the request was rejected as a whole.
    pub samples: usize,
    /// The first errors.
    pub examples: Vec<RejectionExample>,
}

impl RejectedWrite {
    /// A request that was rejected as a whole.
    pub fn whole(tenant: Option<TenantId>, reason: RejectionReason, error: String) -> Self {
        Self { tenant, reason, samples: 0, examples: vec![RejectionExample { series: None, error }] }
    }
}

/// The rejected writes of this node, and their metrics.
pub struct RejectionLog {
    records: Mutex<Records>,
    metrics: RejectionMetrics,
}

impl RejectionLog {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self { records: Mutex::default(), metrics: RejectionMetrics::new(registry) }
    }

    /// Records a rejection.
    pub fn record(&self, sender: &WriteSender, mut rejected: RejectedWrite) {
        for example in &mut rejected.examples {
            example.series = example.series.as_deref().map(|series| redact(series, EXAMPLE_CHARS_MAX));
            example.error = redact(&example.error, EXAMPLE_CHARS_MAX);
        }

        let now_ms = clock::unix_ms();
        self.metrics.count(rejected.tenant.as_ref(), rejected.reason, rejected.samples as u64, now_ms);
        self.records.lock().add(sender, rejected, now_ms);
    }

    /// The records with a rejection since `start_ms`, of these tenants or of all.
    pub fn report(&self, tenants: Option<&[TenantId]>, start_ms: i64) -> RejectionsReport {
        self.records.lock().report(tenants, start_ms)
    }

    /// Removes the records from before the deletion of their tenant, because its name may have a new owner.
    pub fn forget_deleted(&self, deleted_at_ms: impl Fn(&TenantId) -> Option<i64>) {
        self.records.lock().all.retain(|(tenant, _, _), record| {
            tenant.as_ref().and_then(&deleted_at_ms).is_none_or(|deleted_ms| record.first_ms > deleted_ms)
        });
    }
}

/// The tenant, the name of the sender, and the name of the reason.
type RecordKey = (Option<TenantId>, String, &'static str);

#[derive(Default)]
struct Records {
    all: BTreeMap<RecordKey, RejectionReport>,
    /// The latest rejection in any record that was replaced.
    discarded_ms: Option<i64>,
}

impl Records {
    fn add(&mut self, sender: &WriteSender, rejected: RejectedWrite, now_ms: i64) {
        let RejectedWrite { tenant, reason, samples, mut examples } = rejected;
        let key = (tenant, sender.name.clone(), reason.name);
        if !self.all.contains_key(&key) {
            self.make_room(key.0.as_ref());
        }

        let record = self.all.entry(key).or_insert_with_key(|(tenant, _, _)| RejectionReport {
            tenant: tenant.as_ref().map(ToString::to_string),
            sender: sender.name.clone(),
            key: sender.key.clone(),
            reason: reason.name.to_owned(),
            remedy: reason.remedy.to_owned(),
            first_ms: now_ms,
            ..RejectionReport::default()
        });
        record.requests += 1;
        record.samples += samples as u64;
        record.last_ms = now_ms;
        record.address.clone_from(&sender.address);

        record.examples.retain(|earlier| !examples.contains(earlier));
        examples.append(&mut record.examples);
        examples.truncate(REJECTION_EXAMPLES_MAX);
        record.examples = examples;
    }

    fn make_room(&mut self, tenant: Option<&TenantId>) {
        let is_own = |key: &RecordKey| key.0.as_ref() == tenant;
        let is_tenant_full = self.all.keys().filter(|key| is_own(key)).count() >= TENANT_RECORDS_MAX;
        if !is_tenant_full && self.all.len() < RECORDS_MAX {
            return;
        }

        let candidates = self.all.iter().filter(|(key, _)| !is_tenant_full || is_own(key));
        let oldest = candidates.min_by_key(|(_, record)| record.last_ms).map(|(key, _)| key.clone());
        let discarded = oldest.and_then(|key| self.all.remove(&key));
        self.discarded_ms = self.discarded_ms.max(discarded.map(|record| record.last_ms));
    }

    fn report(&self, tenants: Option<&[TenantId]>, start_ms: i64) -> RejectionsReport {
        let is_wanted = |tenant: Option<&TenantId>| {
            tenants.is_none_or(|wanted| tenant.is_some_and(|tenant| wanted.contains(tenant)))
        };
        let found =
            self.all.iter().filter(|(key, record)| record.last_ms >= start_ms && is_wanted(key.0.as_ref()));

        RejectionsReport {
            rejections: found.map(|(_, record)| record.clone()).collect(),
            is_truncated: self.discarded_ms.is_some_and(|discarded_ms| discarded_ms >= start_ms),
            missing_nodes: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).expect("valid")
    }

    fn add(records: &mut Records, (name, sender): (&str, &str), error: &str, now_ms: i64) {
        let whole = RejectedWrite::whole(Some(tenant(name)), RejectionReason::TOO_OLD, error.to_owned());
        records.add(&WriteSender::named(sender.to_owned()), RejectedWrite { samples: 5, ..whole }, now_ms);
    }

    #[test]
    fn a_record_has_totals_and_the_latest_distinct_examples() {
        let mut records = Records::default();
        for (now_ms, error) in (1..).zip(["a", "b", "c", "d", "d"]) {
            add(&mut records, ("shop", "key 1"), error, now_ms);
        }
        add(&mut records, ("bank", "key 1"), "e", 9);

        let [record] = &records.report(Some(&[tenant("shop")]), 0).rejections[..] else {
            panic!("one record")
        };
        assert_eq!((record.requests, record.samples, record.first_ms, record.last_ms), (5, 25, 1, 5));
        assert_eq!(Vec::from_iter(record.examples.iter().map(|one| &one.error[..])), ["d", "c", "b"]);
        assert_eq!(records.report(None, 6).rejections.len(), 1);
    }

    #[test]
    fn records_are_bounded_and_a_tenant_displaces_only_its_own() {
        let mut records = Records::default();
        add(&mut records, ("quiet", "key 1"), "", 0);
        for at in 1..3000 {
            add(&mut records, ("noisy", &format!("user {at}")), "", at);
        }
        assert_eq!(records.report(Some(&[tenant("quiet")]), 0).rejections.len(), 1);
        assert_eq!(records.all.len(), 1 + TENANT_RECORDS_MAX);
        assert!(records.report(None, 0).is_truncated && !records.report(None, 2950).is_truncated);

        for at in 3000..5100 {
            add(&mut records, (&format!("t{at}"), "operator"), "", at);
        }
        assert_eq!(records.all.len(), RECORDS_MAX);
    }

    #[test]
    fn secrets_and_the_records_of_deleted_tenants_are_not_shown() {
        let log = RejectionLog::new(&mut Registry::default());
        let error = format!("not valid for tenant saturn_1234_{}", "f".repeat(64));
        let rejected = RejectedWrite::whole(Some(tenant("shop")), RejectionReason::INVALID_REQUEST, error);
        log.record(&WriteSender::default(), rejected);
        assert_eq!(
            log.report(None, 0).rejections[0].examples[0].error,
            "not valid for tenant saturn_1234_..."
        );

        log.forget_deleted(|_| Some(clock::unix_ms()));
        assert_eq!(log.report(None, 0).rejections, []);
    }
}
