//! Reads samples by remote-read, from Prometheus, Mimir, Thanos or Saturn.

use anyhow::{Context as _, bail};
use prost::Message as _;
use saturn_model::Matcher;
use saturn_proto::prometheus::remote_read::{LabelMatcher, Query, ReadRequest, ReadResponse, TimeSeries};
use saturn_proto::snappy;

use super::writer::Writer;
use super::{FromServer, Pieces, What};
use crate::api::Api;
use crate::terminal::progress::Progress;

/// Maximum size of a decompressed response.
const ANSWER_BYTES_MAX: usize = 4 << 30;

pub(super) async fn import(args: &FromServer, writer: &mut Writer<'_>) -> anyhow::Result<()> {
    let server = Api::foreign(&args.url, &args.source_header)?;
    let mut pieces = Pieces::new(args.what.bounds_ms()?);
    let mut progress = Progress::start();
    while let Some(series) = read_piece(&server, None, &args.what, &mut pieces).await? {
        for series in series {
            writer.push(series).await?;
        }
        pieces.show(&mut progress, writer.written.samples);
    }
    progress.clear();
    Ok(())
}

/// Reads the series of the next time slice, or returns `None` after the last one. If the server rejects a
/// slice as too large, retries with a shorter one.
pub(super) async fn read_piece(
    server: &Api,
    tenant: Option<&str>,
    what: &What,
    pieces: &mut Pieces,
) -> anyhow::Result<Option<Vec<TimeSeries>>> {
    let matchers = what.matchers()?;
    let path = if what.partial { "/api/v1/read?partial_response=true" } else { "/api/v1/read" };
    while let Some((start, end)) = pieces.next() {
        let query = |matchers: &Vec<Matcher>| Query {
            start_timestamp_ms: start,
            end_timestamp_ms: end,
            matchers: matchers.iter().map(LabelMatcher::from).collect(),
        };
        let request = ReadRequest { queries: matchers.iter().map(query).collect(), ..ReadRequest::default() };
        let (status, _, body) = server.message(path, tenant, &request.encode_to_vec()).await?;
        if !status.is_success() {
            let text = String::from_utf8_lossy(&body);
            if text.contains("limit") && pieces.shorten() {
                continue;
            }
            bail!("{}/api/v1/read answers {status}: {}", server.address(), text.trim());
        }
        let no_answer = || format!("{}/api/v1/read does not answer as remote-read does", server.address());
        let body = snappy::decompress(&body, ANSWER_BYTES_MAX).with_context(no_answer)?;
        let response = ReadResponse::decode(body.as_slice()).with_context(no_answer)?;
        let series: Vec<TimeSeries> =
            response.results.into_iter().flat_map(|result| result.timeseries).collect();
        pieces.done(series.iter().map(|series| series.samples.len() + series.histograms.len()).sum());
        return Ok(Some(series));
    }
    Ok(None)
}
