//! `POST /api/v1/read`: Prometheus remote-read, sampled and streamed.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use prost::Message as _;
use saturn_api::{ApiError, Tenant, UrlParams};
use saturn_cluster::Serving;
use saturn_formats::prometheus::columns::chunks_of;
use saturn_formats::prometheus::histogram::PbHistogram;
use saturn_formats::prometheus::remote_read::{
    ChunkedReadResponse, ChunkedSeries, DOWNSAMPLED_HEADER, PbSample, Query, QueryResult, ReadRequest,
    ReadResponse, TimeSeries, frame, labels_to_messages,
};
use saturn_formats::snappy;
use saturn_model::{
    Matcher, OverBudget, QueryWindows, SampleBudget, Selection, SeriesColumns, TimestampMs, work,
};
use saturn_proto::import::DAY_MS;
use saturn_replication::ReadError;

use super::{QueryApi, regions};
use crate::admission::QueryContext;
use crate::fanout::{describe_lag, describe_missing, describe_unread};

/// Maximum size of a request, compressed or not. It holds only matchers and times.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Memory of a decoded request per byte, if it consists of empty messages.
const DECODED_BYTES: usize = 60;
const SAMPLES: i32 = 0;
const STREAMED_XOR_CHUNKS: i32 = 1;
const STREAM_TYPE: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
/// A frame ends once its chunks have this size, as in Prometheus. It must not end earlier, because
/// Prometheus's client treats each frame as a separate series.
const FRAME_BYTES: usize = 1 << 20;

/// Responds in the first supported response type of the client's list, or with samples if there is no list.
pub(crate) async fn read(
    State(api): State<QueryApi>,
    Tenant(tenant): Tenant,
    UrlParams(params): UrlParams,
    body: Bytes,
) -> Result<Response, ApiError> {
    regions::reject(&params)?;
    let serving = api.state.serving()?;

    let decoded = snappy::decompress(&body, REQUEST_BYTES_MAX);
    let decoded = decoded.map_err(|e| ApiError::bad_data(e.to_string()))?;
    work::charge_bytes(decoded.len() * DECODED_BYTES)?;
    let request = ReadRequest::decode(decoded.as_slice()).map_err(|e| ApiError::bad_data(e.to_string()))?;
    let form = match request.accepted_response_types.as_slice() {
        [] => SAMPLES,
        wanted => {
            *wanted.iter().find(|form| [SAMPLES, STREAMED_XOR_CHUNKS].contains(*form)).ok_or_else(|| {
                ApiError::bad_data(format!("none of the requested response types {wanted:?} is supported"))
            })?
        }
    };

    let filters = params.filters()?;
    let mut results = Vec::with_capacity(request.queries.len());
    let mut downsampled = DownsampledDays::default();
    let (_permit, budget) =
        (api.frontend.admit(&QueryContext::of_tenant(&tenant)).await?, api.frontend.budget(&tenant.limits));
    for query in &request.queries {
        let matchers = query.matchers.iter().map(|m| m.to_matcher()).collect::<Result<Vec<_>, _>>();
        let matchers = matchers.map_err(|e| ApiError::bad_data(e.to_string()))?;
        filters.charge_reads(&matchers, 1)?;
        let mut all = Vec::new();
        for matchers in filters.apply(&matchers).collect::<Vec<_>>() {
            api.observe_copy(&tenant.id, &matchers);
            let (series, missing) =
                select(&serving, &tenant, query, matchers, &budget, &mut downsampled).await?;
            params.check_complete(missing.as_slice())?;
            all.extend(series);
        }
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        all.dedup_by(|a, b| a.labels == b.labels);
        results.push(all);
    }
    if form == STREAMED_XOR_CHUNKS {
        return Ok((downsampled.header(), streamed(results, budget)).into_response());
    }
    work::reserve_bytes(results.iter().flatten().map(|series| series.footprint().bytes).sum())?;
    Ok((downsampled.header(), sampled(&results)).into_response())
}

/// The days of which a response has only the samples that downsampling has kept.
#[derive(Default)]
struct DownsampledDays(BTreeSet<i64>);

impl DownsampledDays {
    const RANGES_MAX: usize = 100;

    fn add(&mut self, series: &SeriesColumns, query: &Query) {
        let floats = series.timestamps.iter().zip(&series.omitted.counts);
        let histograms = series.histograms.timestamps.iter().zip(&series.histograms.omitted.counts);
        let gaps = floats.chain(histograms).filter(|(_, omitted)| **omitted > 0).map(|(time, _)| *time);

        // A short query can lie within one gap.
        let times = gaps.chain(series.resolutions().iter().map(|resolution| resolution.until_ms));
        let queried = query.start_timestamp_ms.div_euclid(DAY_MS)..=query.end_timestamp_ms.div_euclid(DAY_MS);
        self.0.extend(times.map(|time| time.div_euclid(DAY_MS)).filter(|day| queried.contains(day)));
    }

    /// Consecutive days form one range. The last range also covers those beyond the limit.
    fn header(self) -> Option<[(&'static str, String); 1]> {
        let mut ranges: Vec<(i64, i64)> = Vec::new();
        for day in self.0 {
            let is_full = ranges.len() == Self::RANGES_MAX;
            match ranges.last_mut() {
                Some((_, end)) if *end == day || is_full => *end = day + 1,
                _ => ranges.push((day, day + 1)),
            }
        }

        let ranges =
            Vec::from_iter(ranges.iter().map(|(start, end)| format!("{}-{}", start * DAY_MS, end * DAY_MS)));
        (!ranges.is_empty()).then(|| [(DOWNSAMPLED_HEADER, ranges.join(","))])
    }
}

/// The series of one query, and a message if they are incomplete.
async fn select(
    Serving { coordinator, .. }: &Serving,
    tenant: &saturn_replication::Tenant,
    query: &Query,
    matchers: Vec<Matcher>,
    budget: &Arc<SampleBudget>,
    downsampled: &mut DownsampledDays,
) -> Result<(Vec<SeriesColumns>, Option<String>), ApiError> {
    let (first_ms, last_ms) = (query.start_timestamp_ms, query.end_timestamp_ms);
    let selection = Selection {
        tenant: tenant.id.clone(),
        matchers,
        start: TimestampMs(first_ms),
        end: TimestampMs(last_ms),
        windows: Some(QueryWindows::for_raw_samples(first_ms, last_ms)),
    };
    let response = coordinator.select(&selection, tenant.limits.query_series_max, budget, None).await;
    let response = response.map_err(|error| match error {
        ReadError::OverBudget(OverBudget::Samples { samples_max }) => {
            ApiError::bad_data(format!("exceeded sample limit ({samples_max})"))
        }
        other => other.into(),
    })?;
    let missing = describe_missing(&response.completeness)
        .into_iter()
        .next()
        .or_else(|| describe_unread(&response.value))
        .or_else(|| describe_lag(tenant, &selection).pop());
    response.value.iter().for_each(|series| downsampled.add(series, query));

    // Downsampled data is read in whole periods, so trim it to the range.
    let within = |series: SeriesColumns| {
        let is_whole = series.omitted.is_empty() && series.histograms.omitted.is_empty();
        if is_whole { series } else { series.between(first_ms, last_ms) }
    };
    Ok((response.value.into_iter().map(within).filter(|series| !series.is_empty()).collect(), missing))
}

fn sampled(results: &[Vec<SeriesColumns>]) -> Response {
    let series = |series: &SeriesColumns| TimeSeries {
        labels: labels_to_messages(&series.labels),
        samples: series
            .timestamps
            .iter()
            .zip(&series.values)
            .map(|(timestamp, value)| PbSample { value: *value, timestamp: *timestamp })
            .collect(),
        histograms: series
            .histograms
            .timestamps
            .iter()
            .zip(&series.histograms.values)
            .map(|(timestamp, histogram)| PbHistogram::from_model(*timestamp, histogram))
            .collect(),
    };
    let result = |all: &Vec<SeriesColumns>| QueryResult { timeseries: all.iter().map(series).collect() };
    let message = ReadResponse { results: results.iter().map(result).collect() };
    let body = snappy::compress(&message.encode_to_vec());
    let headers = [(CONTENT_TYPE, "application/x-protobuf"), (CONTENT_ENCODING, "snappy")];
    (StatusCode::OK, headers, body).into_response()
}

/// Encodes frames as the client reads them. `budget` accounts for the results until then.
fn streamed(results: Vec<Vec<SeriesColumns>>, budget: Arc<SampleBudget>) -> Response {
    let frames = results.into_iter().zip(0..).flat_map(|(all, query_index)| {
        all.into_iter().flat_map(move |series| frames_of(&series, query_index))
    });
    let frames = frames.inspect(move |_| _ = &budget);
    let stream = futures::stream::iter(frames.map(Ok::<_, std::convert::Infallible>));
    (StatusCode::OK, [(CONTENT_TYPE, STREAM_TYPE)], Body::from_stream(stream)).into_response()
}

fn frames_of(series: &SeriesColumns, query_index: i64) -> Vec<Vec<u8>> {
    let (mut frames, mut chunks, mut bytes) = (Vec::new(), Vec::new(), 0);
    let mut remaining = chunks_of(series).into_iter().peekable();
    while let Some(chunk) = remaining.next() {
        bytes += chunk.encoded_len();
        chunks.push(chunk);
        if bytes >= FRAME_BYTES || remaining.peek().is_none() {
            let series = ChunkedSeries {
                labels: labels_to_messages(&series.labels),
                chunks: std::mem::take(&mut chunks),
            };
            frames.push(frame(&ChunkedReadResponse { chunked_series: vec![series], query_index }));
            bytes = 0;
        }
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;
    use saturn_model::{Histogram, Labels};

    #[test]
    fn frames_are_split_by_size() {
        let sizes = |value: fn(i32) -> f64| -> Vec<usize> {
            let series = SeriesColumns::floats(
                Labels::empty(),
                (0..200_000).collect(),
                (0..200_000).map(value).collect(),
            );
            frames_of(&series, 0).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(|_| 1.0).len(), 1);
        let sizes = sizes(|at| f64::from(at).sin());
        assert!(sizes.len() == 2 && (FRAME_BYTES..FRAME_BYTES + 10_000).contains(&sizes[0]), "{sizes:?}");
    }

    #[test]
    fn float_and_histogram_chunks_alternate() {
        let mut series = SeriesColumns::floats(Labels::empty(), vec![1, 2, 5], vec![1.0; 3]);
        series.merge_histograms(&[3, 4, 6], &[1, 2, 3].map(|_| Arc::new(Histogram::default())));
        let chunks = chunks_of(&series);
        let seen: Vec<(i64, i64, i32)> =
            chunks.iter().map(|chunk| (chunk.min_time_ms, chunk.max_time_ms, chunk.encoding)).collect();
        assert_eq!(seen, [(1, 2, 1), (3, 4, 3), (5, 5, 1), (6, 6, 3)]);
    }
}
