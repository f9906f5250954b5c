//! Converts scans and their outcomes to and from the messages between nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use saturn_api::WorkPool;
use saturn_cluster::Serving;
use saturn_model::work::WorkLimits;
use saturn_model::{Days, Fingerprint, Matcher, ShardId, UnreadRange};
use saturn_promql::{ParseLimits, Scan, parse_with_limits};
use saturn_proto::convert;
use saturn_proto::peer::scan_end::{Failure, ReadReplica};
use saturn_proto::peer::scan_request::{MovedSeries, Selector};
use saturn_proto::peer::{ScanEnd, ScanRequest};
use saturn_replication::{ReadPosition, ReplicaPosition};
use saturn_ring::{NodeId, ShuffleShard};
use tokio::time::Instant;

use crate::error::QueryError;
use crate::scans::job::{ScanError, ScanJob};
use crate::scans::owners::Owners;
use crate::scans::part::{Part, ScanContext, ScanResources};

pub(super) fn encode_request(part: &Part, scan: Bytes) -> ScanRequest {
    let ScanContext { job, owners, .. } = &*part.context;
    let numbers = |shards: &[ShardId]| shards.iter().map(|shard| u32::from(shard.0)).collect();
    let milliseconds = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let selector = |matchers: &Vec<Matcher>| Selector {
        matchers: matchers.iter().map(convert::matcher_to_message).collect(),
    };

    // New samples of a series may have reached the shard that writes choose.
    let moved = owners.moved.iter().flatten().filter(|(series, shards)| {
        shards.iter().chain([&owners.written.shard_of(**series)]).any(|shard| part.shards.contains(shard))
    });
    let moved = moved.map(|(series, shards)| MovedSeries {
        fingerprint: Bytes::copy_from_slice(&series.0.to_le_bytes()),
        shards: numbers(shards),
    });
    let work = job.work.as_ref().map(|budget| budget.limits());

    ScanRequest {
        query: job.query.to_string(),
        scan,
        selection: Some(convert::selection_to_message(&job.selection)),
        excluded: job.excluded.iter().map(selector).collect(),
        names_tenant: job.names_tenant,
        shards: numbers(&part.shards),
        members_version: owners.members_version,
        written_shards: owners.written.len() as u32,
        cluster_shards: owners.written.cluster_shards().into(),
        knows_moved: owners.moved.is_some(),
        moved: moved.collect(),
        series_max: job.series_max as u64,
        bytes_max: job.bytes_max as u64,
        work_bytes_max: work.map_or(u64::MAX, |limits| limits.bytes_max as u64),
        work_steps_max: work.map_or(u64::MAX, |limits| limits.steps_max),
        timeout_ms: milliseconds(job.deadline.saturating_duration_since(Instant::now())).saturating_add(1),
        age_max_ms: milliseconds(job.age_max),
        is_critical: job.is_critical,
        uses_cache: job.uses_cache,
    }
}

/// Returns the scan and its shards, or `None` for a request of another version. Compiles regular expressions.
pub(crate) fn decode_request(
    bytes: Bytes,
    serving: Arc<Serving>,
    resources: Arc<ScanResources>,
    pool: &WorkPool,
) -> Option<(ScanContext, Vec<ShardId>)> {
    let request = ScanRequest::decode(bytes).ok()?;
    let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    let shards = |numbers: &[u32]| -> Option<Vec<ShardId>> {
        numbers.iter().map(|number| convert::shard_from_number(*number).ok()).collect()
    };
    let selection = convert::selection_from_message(request.selection.as_ref()?).ok()?;

    let moved = request.moved.iter().map(|series| {
        Some((
            Fingerprint(u128::from_le_bytes(series.fingerprint[..].try_into().ok()?)),
            shards(&series.shards)?,
        ))
    });
    let cluster_shards = u16::try_from(request.cluster_shards).ok().filter(|shards| *shards > 0)?;
    let owners = Owners {
        written: ShuffleShard::for_tenant(
            &selection.tenant,
            request.written_shards.try_into().ok()?,
            cluster_shards,
        ),
        members_version: request.members_version,
        moved: request.knows_moved.then_some(moved.collect::<Option<_>>()?),
    };

    // The other node has applied the tenant's limits to the text.
    let limits = ParseLimits { query_bytes_max: usize::MAX, ..ParseLimits::default() };
    let expr = parse_with_limits(&request.query, &limits).ok()?;
    let excluded =
        request.excluded.iter().map(|selector| convert::matchers_from_messages(&selector.matchers).ok());
    let work = WorkLimits { bytes_max: size(request.work_bytes_max), steps_max: request.work_steps_max };
    let job = ScanJob {
        scan: Scan::decode(&request.scan, expr, resources.memory.for_request(request.is_critical))?,
        query: request.query.into(),
        excluded: excluded.collect::<Option<_>>()?,
        names_tenant: request.names_tenant,
        series_max: size(request.series_max),
        bytes_max: size(request.bytes_max),
        age_max: Duration::from_millis(request.age_max_ms),
        is_critical: request.is_critical,
        uses_cache: request.uses_cache,
        deadline: Instant::now().checked_add(Duration::from_millis(request.timeout_ms))?,
        work: Some(pool.budget(&selection.tenant, work)),
        selection,
    };
    Some((ScanContext { job, owners, serving, resources }, shards(&request.shards)?))
}

/// Returns `None` if the other node may succeed by itself, for example because it reaches more replicas.
pub(super) fn encode_end(
    outcome: Result<(), ScanError>,
    part: &Part,
    position: &ReadPosition,
) -> Option<ScanEnd> {
    let gaps = part.gaps.lock();
    let failure = match outcome {
        Ok(()) if gaps.shards.is_empty() => None,
        Err(ScanError::Misplaced) => Some(Failure::Misplaced(true)),
        Err(ScanError::Failed(QueryError::Execution(message))) => Some(Failure::Error(message)),
        Ok(()) | Err(_) => return None,
    };

    let replicas = position.nodes_read().into_iter().map(|(node, position)| ReadReplica {
        node: node.to_string(),
        position: position.into_iter().flat_map(|at| [at.process, at.at_us, at.epochs]).collect(),
    });
    let (unread_first_ms, unread_last_ms) = gaps.archive.span.unzip();
    let offline_days = gaps.archive.offline.to_bounds();
    Some(ScanEnd { replicas: replicas.collect(), unread_first_ms, unread_last_ms, offline_days, failure })
}

pub(super) fn decode_end(
    end: ScanEnd,
    part: &Part,
    position: Option<&ReadPosition>,
) -> Result<(), ScanError> {
    match end.failure {
        Some(Failure::Misplaced(_)) => return Err(ScanError::Misplaced),
        Some(Failure::Error(message)) => return Err(QueryError::Execution(message).into()),
        None => {
            part.gaps.lock().archive = UnreadRange {
                span: end.unread_first_ms.zip(end.unread_last_ms),
                offline: Days::from_bounds(&end.offline_days),
            };
        }
    }

    let Some(position) = position else { return Ok(()) };
    for replica in end.replicas {
        let read_at = replica.position.try_into().ok();
        let read_at =
            read_at.map(|[process, at_us, epochs]: [u64; 3]| ReplicaPosition { process, at_us, epochs });
        position.add_node(NodeId::new(&replica.node).map_err(|_| ScanError::Declined)?, read_at);
    }
    Ok(())
}
