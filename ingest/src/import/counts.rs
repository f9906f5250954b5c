//! `POST /api/v1/imports/counts`: counts the samples of a day by metric, a few shards at a time.

use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use saturn_api::{ApiError, Tenant, Warnings, success_of};
use saturn_cluster::imports::protocol::{CountReport, CountRequest, DAY_MS};
use saturn_model::{MatchOp, Matcher, Selection, TimestampMs};

use crate::dedup::DedupInterval;
use crate::state::Ingest;

/// The number of shards that are counted together.
const SHARDS_PER_STEP: usize = 4;
/// A request begins no further step after this long.
const DURATION_MAX: Duration = Duration::from_secs(2);

pub(super) async fn count(
    State(ingest): State<Ingest>,
    Tenant(tenant): Tenant,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request: CountRequest = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_data(format!("invalid JSON: {error}")))?;
    if !(0..DAY_MS).contains(&request.end_ms.saturating_sub(request.start_ms)) {
        return Err(ApiError::bad_data("the time range must be at most a day"));
    }

    // Deduplication moves the last imported samples past the end of the range, but not into the next day.
    let day_end_ms = request.end_ms.saturating_add(DAY_MS - 1 - request.end_ms.rem_euclid(DAY_MS));
    let moved_end = DedupInterval::of(&tenant.limits).stored_time(TimestampMs(request.end_ms), true);

    let matchers = request.labels.iter().map(|(name, value)| Matcher::new(name, MatchOp::Equal, value));
    let selection = Selection {
        tenant: tenant.id.clone(),
        matchers: matchers
            .collect::<Result<_, _>>()
            .map_err(|error| ApiError::bad_data(error.to_string()))?,
        start: TimestampMs(request.start_ms),
        end: moved_end.min(TimestampMs(day_end_ms)),
        windows: None,
    };
    let mut shards = tenant.read_shards.ids();
    shards.retain(|shard| shard.0 >= request.from);
    shards.sort_unstable();

    let history = ingest.state.cluster()?.history_client()?;
    let turn = ingest.imports.acquire(&tenant.id, &ingest.admission).await;
    let _turn = turn.map_err(|error| ApiError::unavailable(error.message))?;

    let started = Instant::now();
    let mut report = CountReport { metrics: Default::default(), next: None };
    for step in shards.chunks(SHARDS_PER_STEP) {
        if started.elapsed() > DURATION_MAX {
            report.next = Some(step[0].0);
            break;
        }

        let counts = history
            .count(&selection, step)
            .await
            .map_err(|error| ApiError::unavailable(error.to_string()))?;
        for (metric, count) in counts {
            *report.metrics.entry(metric).or_default() += count;
        }
    }
    Ok(success_of(&report, &Warnings::default()))
}
