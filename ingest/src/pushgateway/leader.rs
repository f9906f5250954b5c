//! Changes Pushgateway groups as their shard leader, and writes the values of those that are kept alive.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost::Message as _;
use saturn_cluster::store::{self, ShardStore};
use saturn_cluster::{
    Cluster, EntryErasure, ErasableEntries, LeaderTask, Leadership, NodeContext, Protobuf, ServiceCall,
    ServiceError, ServiceResult, Serving, StoreEntry,
};
use saturn_formats::decoders::{Point, PointValue};
use saturn_formats::prometheus::histogram::PbHistogram;
use saturn_formats::prometheus::relabel::RelabelRule;
use saturn_model::{
    ErasedSeries, Fingerprint, METRIC_NAME, STALE_NAN_BITS, ShardId, TenantId, decode_label_pairs,
};
use saturn_replication::Tenant;

use super::messages::{GroupChange, GroupChanged, Replaces};
use crate::batch_builder::WriteSummary;
use crate::dedup::DedupInterval;
use crate::error::IngestError;
use crate::leader_state::groups::{Group, KEY_PREFIX, ShardGroups, StoredGroup};
use crate::state::Ingest;
use crate::writer::TenantWriter;

/// A group that is not kept alive is forgotten this long after its entry changed. Its series have ended by then.
const EXPIRY_MS: i64 = 3_600_000;
const REFRESH: LeaderTask =
    LeaderTask { name: "pushed_groups", interval: Duration::from_secs(1), concurrency: 64 };
/// Maximum number of samples per write.
const SAMPLES_PER_WRITE: usize = 10_000;

/// The canonical labels of a series, and its sample.
type Sample<'a> = (&'a str, Point);

fn metric_name(labels: &str) -> Option<&str> {
    decode_label_pairs(labels).find(|(name, _)| *name == METRIC_NAME).map(|(_, value)| value)
}

impl GroupChange {
    fn labels(&self) -> impl Iterator<Item = &String> {
        self.series.keys().chain(self.histograms.keys())
    }

    /// The group after this change, which is made at the time `at`.
    fn applied_to(&self, before: &StoredGroup, at: i64, keeps_values: bool) -> StoredGroup {
        let names: HashSet<_> = self.labels().map(|labels| metric_name(labels)).collect();
        let mut next = StoredGroup { at, ..before.clone() };
        next.series.retain(|labels, _| match self.replaces() {
            Replaces::Nothing => true,
            Replaces::SameNames => !names.contains(&metric_name(labels)),
            Replaces::All => false,
        });
        next.histograms
            .retain(|labels, _| next.series.contains_key(labels) && !self.series.contains_key(labels));

        next.series.extend(self.series.iter().map(|(labels, value)| (labels.clone(), Some(value.to_bits()))));
        for (labels, message) in &self.histograms {
            next.series.insert(labels.clone(), None);
            next.histograms.insert(labels.clone(), BASE64_STANDARD.encode(message));
        }
        if !keeps_values {
            next.series.values_mut().for_each(|value| *value = None);
            next.histograms.clear();
        }
        next
    }
}

/// The samples that keep a group alive at a time.
fn samples_of(group: &StoredGroup, time_ms: i64) -> impl Iterator<Item = Sample<'_>> {
    let histogram = |text: &String| {
        let message = PbHistogram::decode(&*BASE64_STANDARD.decode(text).ok()?).ok()?;
        Some(PointValue::Histogram(Arc::new(message.to_model().ok()?)))
    };
    group.series.iter().filter_map(move |(labels, bits)| {
        let value = match bits {
            Some(bits) => PointValue::Float(f64::from_bits(*bits)),
            None => histogram(group.histograms.get(labels)?)?,
        };
        Some((labels.as_str(), Point { time_ms, value: Some(value), ..Point::default() }))
    })
}

/// Whether a group was pushed before this region became the tenant's primary again. The other region may have replaced or
/// deleted it meanwhile.
fn is_outdated(tenant: &Tenant, group: &Group) -> bool {
    let promotion = tenant.replication.as_ref().and_then(|state| state.promotion);
    promotion.is_some_and(|promotion| group.stored.at < promotion.at_ms)
}

pub(crate) async fn change_group(
    ingest: Ingest,
    Protobuf(change): Protobuf<GroupChange>,
    call: ServiceCall,
) -> ServiceResult {
    let writer =
        TenantWriter::new(&ingest, &TenantId::new(&change.tenant).map_err(ServiceError::unavailable)?)?;
    let lead = call.leadership()?;
    let mut groups =
        ingest.leaders.groups.lock(lead, (), load(&ingest, &writer.serving.cluster, lead)).await?;
    let changed = apply(&writer, lead, &mut groups, change).await?;
    groups.keep();
    Ok(changed.encode_to_vec().into())
}

async fn apply(
    writer: &TenantWriter,
    lead: Leadership,
    groups: &mut ShardGroups,
    change: GroupChange,
) -> ServiceResult<GroupChanged> {
    let cluster = &writer.serving.cluster;
    let tenant = &writer.tenant;
    cluster.confirm_leadership(lead).await?;
    let key = format!("{KEY_PREFIX}{}/{:032x}", tenant.id, Fingerprint::of(&tenant.id, &change.group).0);
    let group = groups.entry(tenant.id.clone()).or_default().entry(key.clone()).or_default();
    if is_outdated(tenant, group) && !group.stored.series.is_empty() {
        cluster.write_entries(lead, vec![store::remove(key.clone())]).await?;
        group.stored = StoredGroup::default();
    }

    // Of two samples with one timestamp, the earlier one might win.
    let time_ms = change.time_ms.max(group.written_ms + 1);
    let keeps_values = !tenant.limits.push_keep_alive.is_zero();
    let rules = &writer.settings.metric_relabel_configs;
    let mut next = change.applied_to(&group.stored.after_removals(rules), time_ms, keeps_values);
    next.removals = Some(rules.iter().filter_map(RelabelRule::removal_id).collect());
    let ended: Vec<String> =
        group.stored.series.keys().filter(|labels| !next.series.contains_key(*labels)).cloned().collect();
    let is_due = |next: &StoredGroup, stored: &StoredGroup| {
        next.series != stored.series
            || next.histograms != stored.histograms
            || !next.series.is_empty()
                && (next.removals != stored.removals || time_ms - stored.at > EXPIRY_MS / 2)
    };
    if is_due(&next, &group.stored) {
        match cluster.check_quota(lead, &tenant.id, &tenant.limits, &[entry(&key, &next)])? {
            Err(over) if keeps_values => {
                return Ok(GroupChanged { time_ms, rejection: Some(over.to_string()) });
            }
            // The samples are still stored, and end after the lookback.
            Err(_) => next.series.clear(),
            Ok(()) => {}
        }
    }
    group.written_ms = time_ms;
    let marker = Point::float(time_ms, f64::from_bits(STALE_NAN_BITS));
    let markers: Vec<Sample<'_>> = ended.iter().map(|labels| (labels.as_str(), marker.clone())).collect();
    write(writer, &markers).await?;
    if is_due(&next, &group.stored) {
        cluster.write_entries(lead, vec![entry(&key, &next)]).await?;
        group.stored = next;
    }
    if group.stored.series.len() == change.labels().count() {
        group.refreshed_ms = time_ms;
    }
    Ok(GroupChanged { time_ms, rejection: None })
}

impl ErasableEntries for Ingest {
    fn erase(&self, key: &str, value: &[u8], series: &ErasedSeries) -> Option<EntryErasure> {
        let mut group: StoredGroup = key.starts_with(KEY_PREFIX).then(|| store::read(key, value).ok())??;
        let is_erased = |labels: &str| {
            series.contains(|wanted| {
                decode_label_pairs(labels).find(|(name, _)| *name == wanted).map(|(_, value)| value)
            })
        };
        let erased = group.series.extract_if(.., |labels, _| is_erased(labels)).count();
        group.histograms.retain(|labels, _| group.series.contains_key(labels));
        (erased > 0).then(|| EntryErasure::Replace(entry(key, &group).value))
    }

    fn reload(&self, shard: ShardId, _: &[String]) {
        self.leaders.groups.invalidate(|lead, ()| lead.shard == shard);
    }
}

fn entry(key: &str, group: &StoredGroup) -> StoreEntry {
    if group.series.is_empty() { store::remove(key) } else { store::put(key.to_owned(), group) }
}

async fn load(ingest: &Ingest, cluster: &Cluster, lead: Leadership) -> ServiceResult<ShardGroups> {
    let mut groups = ShardGroups::default();
    for (key, value) in ShardStore::open(cluster.clone(), lead).await?.scan(KEY_PREFIX)? {
        let tenant =
            TenantId::new(key.split('/').nth(1).unwrap_or_default()).map_err(ServiceError::unavailable)?;
        let stored: StoredGroup = store::read(&key, &value)?;
        let group = Group { written_ms: ingest.clock.now_ms().max(stored.at), refreshed_ms: 0, stored };
        if !cluster.is_deleting(&tenant) {
            groups.entry(tenant).or_default().insert(key, group);
        }
    }
    Ok(groups)
}

async fn write(writer: &TenantWriter, samples: &[Sample<'_>]) -> Result<WriteSummary, IngestError> {
    let mut written = WriteSummary::default();
    for some in samples.chunks(SAMPLES_PER_WRITE) {
        let mut points = writer.buffer(usize::MAX);
        for (labels, point) in some {
            points.push_encoded(labels, point.clone())?;
        }
        let (batches, labels) = writer.build_points(&Arc::new(points), DedupInterval::OFF, |_| true)?;
        written.join(writer.write_unobserved(batches, Arc::new(labels)).await?);
    }
    Ok(written)
}

/// Writes the values of the groups that are kept alive, and forgets the others when they expire. Never returns.
pub(crate) async fn keep_alive(ingest: &Ingest, node: &NodeContext) {
    let may_have_groups =
        |lead: &Leadership| ingest.leaders.groups.try_update(*lead, (), |all| all.is_empty()) != Some(true);
    let list = |_: &Serving, leads: &[Leadership]| leads.iter().copied().filter(may_have_groups).collect();
    node.while_leading(REFRESH, list, |serving, lead| refresh(ingest.clone(), serving, lead)).await;
}

async fn refresh(ingest: Ingest, serving: Arc<Serving>, lead: Leadership) -> ServiceResult<()> {
    let cluster = &serving.cluster;
    let mut groups = ingest.leaders.groups.lock(lead, (), load(&ingest, cluster, lead)).await?;
    let mut expired = Vec::new();
    let mut outcome = Ok(());
    for (tenant, groups) in groups.iter_mut() {
        let writer = TenantWriter::new(&ingest, tenant)?;
        let now_ms = ingest.clock.now_ms();
        let interval_ms = i64::try_from(writer.tenant.limits.push_keep_alive.as_millis()).unwrap_or(i64::MAX);
        let is_kept = |group: &Group| interval_ms > 0 && group.stored.series.values().any(Option::is_some);
        groups.retain(|_, group| !group.stored.series.is_empty() || group.written_ms >= now_ms - 1000);
        let is_expired = |_: &String, group: &mut Group| {
            let is_old = !is_kept(group) && now_ms - group.stored.at > EXPIRY_MS;
            is_old && now_ms > group.written_ms + 1000 || is_kept(group) && is_outdated(&writer.tenant, group)
        };
        expired.extend(groups.extract_if(is_expired).map(|(key, _)| store::remove(key)));
        let mut due: Vec<&mut Group> = groups
            .values_mut()
            .filter(|group| is_kept(group) && now_ms - group.refreshed_ms >= interval_ms)
            .collect();
        if due.is_empty() || writer.is_closed() {
            continue;
        }
        // A deposed leader would bring replaced values back.
        cluster.confirm_leadership(lead).await?;
        due.iter_mut().for_each(|group| group.written_ms = now_ms.max(group.written_ms + 1));
        let rules = &writer.settings.metric_relabel_configs;
        let kept =
            Vec::from_iter(due.iter().map(|group| (group.stored.after_removals(rules), group.written_ms)));
        let samples = Vec::from_iter(kept.iter().flat_map(|(group, time_ms)| samples_of(group, *time_ms)));
        match write(&writer, &samples).await {
            Ok(written) => {
                writer.charge_tenant(&written, "pushed groups");
                ingest.metrics.kept_alive_samples.inc_by(written.samples as u64);
                due.iter_mut().for_each(|group| group.refreshed_ms = now_ms);
            }
            // One tenant's failure must not stop the others.
            Err(error) => outcome = Err(error.into()),
        }
    }

    groups.retain(|_, groups| !groups.is_empty());
    if !expired.is_empty() {
        cluster.write_entries(lead, expired).await?;
    }
    groups.keep();
    outcome
}
