//! Reads samples by remote-read, from Prometheus, Mimir, Thanos or Saturn.

use anyhow::{Context as _, bail};
use prost::Message as _;
use saturn_formats::prometheus::remote_read::{LabelMatcher, Query, ReadRequest, ReadResponse, TimeSeries};
use saturn_formats::snappy;
use saturn_model::Matcher;

use super::writer::RemoteWriter;
use super::{SampleSelection, ServerImportArgs, TimeSlices};
use crate::api::ApiClient;
use crate::terminal::progress::Progress;

/// Maximum size of a decompressed response.
const RESPONSE_BYTES_MAX: usize = 4 << 30;

pub(super) async fn import(args: &ServerImportArgs, writer: &mut RemoteWriter<'_>) -> anyhow::Result<()> {
    let server = ApiClient::foreign(&args.url, &args.source_header)?;
    let mut slices = TimeSlices::new(args.what.bounds_ms()?);
    let mut progress = Progress::start();
    while let Some(series) = read_slice(&server, None, &args.what, &mut slices).await? {
        for series in series {
            writer.push(series).await?;
        }
        slices.show(&mut progress, writer.summary.samples);
    }
    progress.clear();
    Ok(())
}

/// Reads the series of the next time slice, or returns `None` after the last one. If the server rejects a
/// slice as too large, retries with a shorter one.
pub(super) async fn read_slice(
    server: &ApiClient,
    tenant: Option<&str>,
    selection: &SampleSelection,
    slices: &mut TimeSlices,
) -> anyhow::Result<Option<Vec<TimeSeries>>> {
    let matchers = selection.matchers()?;
    let path = if selection.partial { "/api/v1/read?partial_response=true" } else { "/api/v1/read" };
    while let Some((start, end)) = slices.next() {
        let query = |matchers: &Vec<Matcher>| Query {
            start_timestamp_ms: start,
            end_timestamp_ms: end,
            matchers: matchers.iter().map(LabelMatcher::from).collect(),
        };
        let request = ReadRequest { queries: matchers.iter().map(query).collect(), ..ReadRequest::default() };
        let (status, _, body) = server.post_protobuf(path, tenant, &request.encode_to_vec()).await?;
        if !status.is_success() {
            let text = String::from_utf8_lossy(&body);
            if text.contains("limit") && slices.shorten() {
                continue;
            }
            bail!("{}/api/v1/read returned {status}: {}", server.address(), text.trim());
        }
        let invalid_response =
            || format!("{}/api/v1/read returned an invalid remote read response", server.address());
        let body = snappy::decompress(&body, RESPONSE_BYTES_MAX).with_context(invalid_response)?;
        let response = ReadResponse::decode(body.as_slice()).with_context(invalid_response)?;
        let series: Vec<TimeSeries> =
            response.results.into_iter().flat_map(|result| result.timeseries).collect();
        slices.advance(series.iter().map(|series| series.samples.len() + series.histograms.len()).sum());
        return Ok(Some(series));
    }
    Ok(None)
}
