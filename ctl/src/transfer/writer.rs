//! Writes series to a node by remote-write, as fast as the node accepts them.

use std::time::Duration;

use anyhow::bail;
use prost::Message as _;
use saturn_formats::prometheus::remote_read::{Label, QueryResult, TimeSeries};
use saturn_formats::prometheus::remote_write2::DROPPED_HEADER;
use serde::Serialize;

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error, print_stderr};
use crate::terminal::table::pluralize;

/// Maximum number of samples per request. A native histogram counts as `HISTOGRAM_WEIGHT` samples.
const SAMPLES_MAX: usize = 20_000;
const HISTOGRAM_WEIGHT: usize = 20;
/// Delay before a retry, if the node sends no `Retry-After`.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of consecutive attempts before the import gives up.
const ATTEMPTS_MAX: u32 = 300;

/// Statistics of an import.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "Written")]
pub(super) struct ImportSummary {
    pub(super) samples: u64,
    /// Samples that the tenant's ingest settings dropped. They do not count as imported.
    dropped_samples: u64,
    /// Requests in which the node permanently rejected some samples.
    refused_requests: u64,
}

/// Buffers series and sends them in full remote-write requests.
pub(super) struct RemoteWriter<'a> {
    api: &'a ApiClient,
    tenant: Option<&'a str>,
    /// Labels to add to series that lack them.
    labels: &'a [(String, String)],
    buffer: Vec<TimeSeries>,
    weight: usize,
    pub(super) summary: ImportSummary,
}

impl<'a> RemoteWriter<'a> {
    pub(super) fn new(api: &'a ApiClient, tenant: Option<&'a str>, labels: &'a [(String, String)]) -> Self {
        Self { api, tenant, labels, buffer: Vec::new(), weight: 0, summary: ImportSummary::default() }
    }

    /// Adds samples of a series, in ascending time order.
    pub(super) async fn push(&mut self, mut series: TimeSeries) -> anyhow::Result<()> {
        for (name, value) in self.labels {
            if series.labels.iter().all(|label| label.name != *name) {
                series.labels.push(Label { name: name.clone(), value: value.clone() });
                series.labels.sort_by(|a, b| a.name.cmp(&b.name));
            }
        }
        let part = || TimeSeries { labels: series.labels.clone(), ..TimeSeries::default() };
        for samples in series.samples.chunks(SAMPLES_MAX) {
            self.add(TimeSeries { samples: samples.to_vec(), ..part() }).await?;
        }
        for histograms in series.histograms.chunks(SAMPLES_MAX / HISTOGRAM_WEIGHT) {
            self.add(TimeSeries { histograms: histograms.to_vec(), ..part() }).await?;
        }
        Ok(())
    }

    async fn add(&mut self, series: TimeSeries) -> anyhow::Result<()> {
        self.weight += series.samples.len() + HISTOGRAM_WEIGHT * series.histograms.len();
        self.summary.samples += (series.samples.len() + series.histograms.len()) as u64;
        self.buffer.push(series);
        if self.weight >= SAMPLES_MAX { self.send().await } else { Ok(()) }
    }

    /// Sends the buffered series.
    pub(super) async fn send(&mut self) -> anyhow::Result<()> {
        self.weight = 0;
        let timeseries = std::mem::take(&mut self.buffer);
        if timeseries.is_empty() {
            return Ok(());
        }
        // `QueryResult` has its series under the same field number as a write request.
        let message = QueryResult { timeseries }.encode_to_vec();
        for _ in 0..ATTEMPTS_MAX {
            let (status, headers, body) =
                self.api.post_protobuf("/api/v1/write", self.tenant, &message).await?;
            let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u64>().ok();
            self.summary.dropped_samples += number(DROPPED_HEADER).unwrap_or(0);
            if status.is_success() {
                return Ok(());
            }
            let text = String::from_utf8_lossy(&body);
            if status.as_u16() == 429 || status.is_server_error() {
                tokio::time::sleep(number("retry-after").map_or(RETRY_DELAY, Duration::from_secs)).await;
            } else if status.as_u16() == 400 {
                // The node has stored the other samples of the request.
                if self.summary.refused_requests == 0 {
                    print_error(&format!("the node rejected some samples: {}", text.trim()));
                }
                self.summary.refused_requests += 1;
                return Ok(());
            } else {
                bail!("{} returned {status}: {}", self.api.address(), text.trim());
            }
        }
        bail!("{} is not accepting samples: try again later", self.api.address())
    }

    /// Sends the remaining series, and prints a summary.
    pub(super) async fn finish(mut self, output: Output) -> anyhow::Result<Exit> {
        self.send().await?;
        self.summary.samples = self.summary.samples.saturating_sub(self.summary.dropped_samples);
        output
            .print(&self.summary, |summary| format!("imported {}\n", pluralize(summary.samples, "sample")))?;
        if self.summary.dropped_samples > 0 {
            print_error(&format!(
                "the node dropped {} by relabeling or HA deduplication: see `saturnctl tenant ingest`",
                pluralize(self.summary.dropped_samples, "sample")
            ));
        }
        if self.summary.refused_requests > 0 {
            print_stderr(&format!(
                "samples were rejected in {}\n",
                pluralize(self.summary.refused_requests, "request")
            ));
            return Ok(Exit::Problem);
        }
        Ok(Exit::Success)
    }
}
