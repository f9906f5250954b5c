//! Answers the comparisons of a tenant's peer.
//!
//! A sender asks about the series of one of its shards, as a *class*. All hashes are sums over series, so this region adds up
//! those of the shards in which it has that class. The regions therefore need not shard the tenant alike.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use saturn_cluster::Serving;
use saturn_cluster::imports::protocol::DAY_MS;
use saturn_model::{
    Exemplar, Fingerprint, Labels, MetricMetadata, Selection, SeriesColumns, ShardBatch, ShardId, TenantId,
    TimestampMs, WINDOW_MS, WireError,
};
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{
    self, Digest, Digests, DigestsRequest, Sums, SumsRequest, digests, digests_request,
};
use saturn_replication::Tenant;
use saturn_ring::SeriesClass;
use saturn_storage::{HistoryKey, RetentionHorizon, SeriesDigest};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::error::Result;
use crate::horizons::satisfies;
use crate::scan::{MINUTE_MS, Resolution, Scan, in_background};
use crate::state::{call_leader, replication_of};

/// Maximum number of parts in a request.
pub(crate) const PARTS_MAX: usize = 64;
/// A shard leaves out the parts that it has not read within this time.
const READ_TIME_MAX: Duration = Duration::from_secs(6);
/// Maximum number of series that a shard lists.
const LISTED_MAX: usize = 200_000;

pub(crate) fn class_message(class: SeriesClass) -> region::SeriesClass {
    region::SeriesClass {
        shards: class.shards.into(),
        position: class.position.into(),
        is_subset: class.is_subset,
    }
}

fn class_of(message: Option<region::SeriesClass>) -> Result<SeriesClass> {
    let Some(message) = message else { return Ok(SeriesClass::ALL) };
    match (u16::try_from(message.shards), u16::try_from(message.position)) {
        (Ok(shards), Ok(position)) if position < shards => {
            Ok(SeriesClass { shards, position, is_subset: message.is_subset })
        }
        _ => Err(WireError::Invalid("invalid class of series".into()).into()),
    }
}

/// The number by which a response lists a series.
pub(crate) fn listed_id(key: HistoryKey) -> u64 {
    (key.fingerprint().0 >> 64) as u64
}

pub(crate) fn digest_of(key: HistoryKey, series: &SeriesColumns) -> Digest {
    let SeriesDigest { counts, raw, downsampled } = SeriesDigest::of(key, series);
    Digest { counts, raw, downsampled, wants_raw: false }
}

pub(crate) fn add_digest(sum: &mut Digest, other: Digest) {
    sum.counts = sum.counts.wrapping_add(other.counts);
    sum.raw = sum.raw.wrapping_add(other.raw);
    sum.downsampled = sum.downsampled.wrapping_add(other.downsampled);
    sum.wants_raw |= other.wants_raw;
}

/// Whether a peer with the digest `theirs` has all that it wants of the samples with the digest `own`.
pub(crate) fn covers(theirs: Digest, own: Digest) -> bool {
    if theirs.downsampled == own.downsampled {
        theirs.raw == own.raw && (own.downsampled == 0 || theirs.counts == own.counts)
    } else {
        theirs.counts == own.counts && !theirs.wants_raw
    }
}

pub(crate) fn exemplar_hash(series: &Labels, exemplar: &Exemplar) -> u64 {
    let sample = [exemplar.timestamp.0.cast_unsigned(), exemplar.value.to_bits()].map(u64::to_le_bytes);
    hash_all(&[
        series.as_encoded().as_bytes(),
        exemplar.labels.as_encoded().as_bytes(),
        sample.as_flattened(),
    ])
}

pub(crate) fn metadata_hash(metadata: &MetricMetadata) -> u64 {
    let MetricMetadata { metric, kind, help, unit } = metadata;
    hash_all(&[metric.as_bytes(), &[*kind as u8], help.as_bytes(), unit.as_bytes()])
}

fn hash_all(fields: &[&[u8]]) -> u64 {
    fields.iter().fold(0, |hash, field| xxh3_64_with_seed(field, hash))
}

/// A validated part of a request.
struct Part {
    class: SeriesClass,
    times: Range<i64>,
    keys: RangeInclusive<HistoryKey>,
}

impl Part {
    fn of(message: &digests_request::Part, length_ms_max: i64) -> Result<Self> {
        let invalid = || WireError::Invalid("invalid range of a comparison".into());
        let key = |bytes: &[u8], unbounded: u8| match bytes {
            [] => Ok(HistoryKey([unbounded; 20])),
            _ => bytes.try_into().map(HistoryKey).map_err(|_| invalid()),
        };

        let times = message.start_ms..message.end_ms;
        if times.start < 0 || times.is_empty() || times.end - times.start > length_ms_max {
            return Err(invalid().into());
        }
        Ok(Self {
            class: class_of(message.class)?,
            times,
            keys: key(&message.first_key, 0)?..=key(&message.last_key, 0xff)?,
        })
    }

    fn includes(&self, key: HistoryKey) -> bool {
        self.keys.contains(&key) && self.class.contains(key.fingerprint())
    }
}

/// The shards that may have series of a class in a time range.
fn shards_with(tenant: &Tenant, class: SeriesClass, times: &Range<i64>) -> Vec<ShardId> {
    if tenant.replication.as_ref().is_some_and(|state| state.copy.peer_tenant.is_some()) {
        return tenant.read_shards.ids();
    }

    let mut shards = Vec::new();
    let mut from_ms = times.start;
    while from_ms < times.end {
        let (generation, of_generation) = tenant.write_shards.generation_at(from_ms);
        shards.extend(of_generation.shards_with(class));
        from_ms = generation.end().saturating_add(1);
    }
    shards
}

fn minutes_of(request: &SumsRequest) -> Result<Range<i64>> {
    let length_ms = i64::from(request.minutes) * MINUTE_MS;
    let end = request.start_ms.checked_add(length_ms).filter(|_| (1..=WINDOW_MS).contains(&length_ms));
    Ok(request.start_ms..end.ok_or_else(|| WireError::Invalid("invalid range of checksums".into()))?)
}

/// The checksums by minute. A request without a class is about the shard with the sender's number.
pub(crate) async fn sums_of_region(serving: &Serving, tenant: &Tenant, request: SumsRequest) -> Result<Sums> {
    let shards: BTreeSet<ShardId> = match request.class {
        Some(_) => {
            shards_with(tenant, class_of(request.class)?, &minutes_of(&request)?).into_iter().collect()
        }
        None => {
            tenant.read_shards.ids().into_iter().filter(|shard| u32::from(shard.0) == request.shard).collect()
        }
    };
    let calls = shards
        .into_iter()
        .map(|shard| call_leader::<Sums>(serving, (&tenant.id, shard), Request::Sums(request)));

    let mut all = Sums::default();
    for Sums { sums } in try_join_all(calls).await? {
        all.sums.resize(sums.len(), 0);
        all.sums.iter_mut().zip(sums).for_each(|(all, sum)| *all = all.wrapping_add(sum));
    }
    Ok(all)
}

pub(crate) async fn digests_of_region(
    serving: &Serving,
    tenant: &Tenant,
    request: DigestsRequest,
) -> Result<Digests> {
    if request.parts.len() > PARTS_MAX {
        return Err(WireError::Invalid(format!("a comparison has at most {PARTS_MAX} parts")).into());
    }

    let mut shards = BTreeSet::new();
    for message in request.parts.iter().chain(&request.auxiliary) {
        let part = Part::of(message, i64::MAX)?;
        shards.extend(shards_with(tenant, part.class, &part.times));
    }
    let call =
        |shard| call_leader::<Digests>(serving, (&tenant.id, shard), Request::Digests(request.clone()));

    let mut all =
        Digests { parts: vec![digests::Part::default(); request.parts.len()], ..Digests::default() };
    for of_shard in try_join_all(shards.into_iter().map(call)).await? {
        all.exemplars = all.exemplars.wrapping_add(of_shard.exemplars);
        all.metadata = all.metadata.wrapping_add(of_shard.metadata);
        all.parts.truncate(of_shard.parts.len());
        for (all, part) in all.parts.iter_mut().zip(of_shard.parts) {
            add_digest(all.sum.get_or_insert_default(), part.sum.unwrap_or_default());
            part.series
                .into_iter()
                .for_each(|(id, digest)| add_digest(all.series.entry(id).or_default(), digest));
        }
    }
    Ok(all)
}

fn scan_for_peer(serving: &Serving, tenant: &TenantId, shard: ShardId, range: Range<i64>) -> Result<Scan> {
    let keyed_as = replication_of(serving, tenant)?.peer_tenant(tenant).clone();
    Ok(Scan {
        engine: serving.engine.clone(),
        tenant: tenant.clone(),
        keyed_as,
        shard,
        range,
        superseded: Arc::default(),
    })
}

/// The checksums by minute of a shard that this node leads.
pub(crate) async fn sums_of_shard(
    serving: &Serving,
    tenant: &TenantId,
    shard: ShardId,
    request: SumsRequest,
) -> Result<Sums> {
    let scan = scan_for_peer(serving, tenant, shard, minutes_of(&request)?)?;
    Ok(Sums { sums: scan.sums(class_of(request.class)?).await? })
}

/// The digests of a shard that this node leads.
pub(crate) async fn digests_of_shard(
    serving: &Serving,
    tenant: &TenantId,
    shard: ShardId,
    request: DigestsRequest,
) -> Result<Digests> {
    let mut reader = DigestReader {
        scan: scan_for_peer(serving, tenant, shard, 0..0)?,
        horizons: serving.engine.retention_horizons(tenant),
        deadline: Instant::now() + READ_TIME_MAX,
        room: request.lists_series.then_some(LISTED_MAX),
    };

    in_background(move || {
        let mut response = Digests::default();
        if let Some(message) = &request.auxiliary {
            reader.add_auxiliary(&Part::of(message, i64::MAX)?, &mut response)?;
        }
        for message in &request.parts {
            let Some(part) = reader.read(&Part::of(message, DAY_MS)?)? else { break };
            response.parts.push(part);
        }
        Ok(response)
    })
    .await
}

struct DigestReader {
    scan: Scan,
    horizons: Vec<RetentionHorizon>,
    deadline: Instant,
    /// How many more series may be listed, if any are.
    room: Option<usize>,
}

impl DigestReader {
    /// Returns `None` if the part is too large.
    fn read(&mut self, part: &Part) -> Result<Option<digests::Part>> {
        let day = TimestampMs(part.times.start - part.times.start % DAY_MS);
        let is_archived = self.scan.engine.is_day_archived(self.scan.shard, day);
        let keeps_raw = |labels: &Labels| {
            let horizon = self.horizons.iter().find(|horizon| satisfies(labels, &horizon.matchers));
            !is_archived && horizon.is_some_and(|horizon| horizon.raw_from_ms <= day.0)
        };

        let mut response = digests::Part::default();
        let mut is_complete = true;
        let add = |key, series: &SeriesColumns| {
            is_complete = Instant::now() < self.deadline && self.room != Some(0);
            let digest = Digest {
                wants_raw: series.has_gaps() && keeps_raw(&series.labels),
                ..digest_of(key, series)
            };
            add_digest(response.sum.get_or_insert_default(), digest);
            if let Some(room) = &mut self.room {
                response.series.insert(listed_id(key), digest);
                *room = room.saturating_sub(1);
            }
            if is_complete { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        self.scan.within(part.times.clone()).for_each(Resolution::Finest, |key| part.includes(key), add)?;
        Ok(is_complete.then_some(response))
    }

    fn add_auxiliary(&self, part: &Part, response: &mut Digests) -> Result<()> {
        let Scan { engine, tenant, keyed_as, shard, .. } = &self.scan;
        let selection =
            Selection { start: TimestampMs(part.times.start), ..Selection::whole_tenant(tenant.clone()) };

        for series in engine.exemplars(*shard, &selection)? {
            if part.class.contains(Fingerprint::of(keyed_as, series.labels.as_encoded())) {
                let hashes = series.exemplars.iter().map(|exemplar| exemplar_hash(&series.labels, exemplar));
                response.exemplars = hashes.fold(response.exemplars, u64::wrapping_add);
            }
        }

        for metadata in engine.metadata(*shard, tenant, None, usize::MAX).items {
            if part.class.contains(ShardBatch::fingerprint_of_metric(keyed_as, &metadata.metric)) {
                response.metadata = response.metadata.wrapping_add(metadata_hash(&metadata));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downsampled_data_covers_raw_samples_unless_the_peer_would_keep_those() {
        let raw = Digest { counts: 1, raw: 2, ..Digest::default() };
        let downsampled = Digest { counts: 1, downsampled: 3, ..Digest::default() };
        assert!(covers(raw, raw) && covers(raw, downsampled) && covers(downsampled, raw));
        assert!(covers(Digest { wants_raw: true, ..downsampled }, downsampled));

        assert!(!covers(Digest { wants_raw: true, ..downsampled }, raw));
        assert!(!covers(Digest { raw: 9, ..raw }, raw), "a value differs");
        assert!(
            !covers(Digest { counts: 9, ..raw }, downsampled),
            "it has only the samples that downsampling has kept"
        );
        assert!(!covers(Digest { counts: 9, ..downsampled }, downsampled));
    }
}
