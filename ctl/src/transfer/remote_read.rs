//! Reads series one at a time by remote read, from Prometheus, Mimir or Saturn.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use prost::Message as _;
use reqwest::Method;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};
use saturn_formats::prometheus::blocks::decode_chunk;
use saturn_formats::prometheus::remote_read::{
    ChunkedSeries, DOWNSAMPLED_HEADER, LabelMatcher, Query, ReadRequest, ReadResponse, TimeSeries, read_frame,
};
use saturn_formats::snappy;
use saturn_model::{InvalidLabels, Labels, Matcher};

use super::http::{self, Body, HttpError};
use super::selection::{Times, days_of, intersection};
use crate::api::ApiClient;

/// Maximum size of a response that is not streamed.
const RESPONSE_BYTES_MAX: usize = 24 << 20;
/// Streamed chunks, and otherwise samples.
const RESPONSE_TYPES: [i32; 2] = [1, 0];

/// A server with a remote read endpoint.
#[derive(Clone, Copy)]
pub(super) struct RemoteRead<'a> {
    pub(super) server: &'a ApiClient,
    pub(super) tenant: Option<&'a str>,
    pub(super) allows_partial: bool,
}

/// The series of a response. They may have samples outside of the requested time range.
pub(super) struct SeriesStream<'a> {
    server: &'a ApiClient,
    /// The days of which the server has only downsampled data.
    pub(super) downsampled: BTreeSet<i64>,
    /// The rest of a streamed response.
    body: Option<Body>,
    chunked: VecDeque<ChunkedSeries>,
    sampled: VecDeque<TimeSeries>,
}

impl<'a> RemoteRead<'a> {
    pub(super) fn read(self, matchers: &[Matcher], times: &Times) -> Result<SeriesStream<'a>, HttpError> {
        let Self { server, tenant, allows_partial } = self;
        let query = Query {
            start_timestamp_ms: *times.start(),
            end_timestamp_ms: *times.end(),
            matchers: matchers.iter().map(LabelMatcher::from).collect(),
        };
        let message = ReadRequest { queries: vec![query], accepted_response_types: RESPONSE_TYPES.to_vec() };
        let path = if allows_partial { "/api/v1/read?partial_response=true" } else { "/api/v1/read" };
        let request = server
            .request(Method::POST, path, tenant)
            .header(CONTENT_TYPE, "application/x-protobuf")
            .header(CONTENT_ENCODING, "snappy")
            .header("x-prometheus-remote-read-version", "0.1.0")
            .body(snappy::compress(&message.encode_to_vec()));
        let body = http::send(server, request)?;

        let ranges = body.header(DOWNSAMPLED_HEADER).split(',').filter_map(|range| {
            let (start, end) = range.split_once('-')?;
            Some(intersection(times, &(start.parse().ok()?..=end.parse::<i64>().ok()?.saturating_sub(1))))
        });
        let downsampled = ranges.flat_map(|range| days_of(&range)).collect();

        let mut stream = SeriesStream {
            server,
            downsampled,
            body: None,
            chunked: VecDeque::new(),
            sampled: VecDeque::new(),
        };
        if body.header("content-type").starts_with("application/x-streamed-protobuf") {
            stream.body = Some(body);
        } else {
            stream.sampled = sampled(body).map_err(|error| HttpError::interrupted(server, error))?;
        }
        Ok(stream)
    }
}

fn sampled(body: Body) -> io::Result<VecDeque<TimeSeries>> {
    let bytes = snappy::decompress(&body.into_bytes(RESPONSE_BYTES_MAX)?, RESPONSE_BYTES_MAX)
        .map_err(io::Error::other)?;
    let response = ReadResponse::decode(bytes.as_slice())?;
    Ok(response.results.into_iter().flat_map(|result| result.timeseries).collect())
}

impl SeriesStream<'_> {
    /// Joins the consecutive frames of a series.
    fn next_series(&mut self) -> io::Result<Option<TimeSeries>> {
        let Some(body) = &mut self.body else { return Ok(self.sampled.pop_front()) };
        let mut joined: Option<TimeSeries> = None;
        loop {
            let Some(next) = self.chunked.pop_front() else {
                let Some(frame) = read_frame(body)? else { return Ok(joined) };
                self.chunked = frame.chunked_series.into();
                continue;
            };
            if joined.as_ref().is_some_and(|series| series.labels != next.labels) {
                self.chunked.push_front(next);
                return Ok(joined);
            }

            let series =
                joined.get_or_insert_with(|| TimeSeries { labels: next.labels, ..TimeSeries::default() });
            for chunk in next.chunks {
                decode_chunk(chunk.encoding, &chunk.data, series).map_err(io::Error::other)?;
            }
        }
    }
}

impl Iterator for SeriesStream<'_> {
    type Item = Result<TimeSeries, HttpError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_series().map_err(|error| HttpError::interrupted(self.server, error)).transpose()
    }
}

pub(super) fn labels_of(series: &TimeSeries) -> Result<Labels, InvalidLabels> {
    Labels::from_pairs(series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str())))
}
