//! The client of the bulk import API.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, RequestBuilder};
use saturn_model::Labels;
use saturn_proto::import::{
    BATCH_TYPE, BatchParameters, BatchReport, COUNTS_PATH, CountReport, CountRequest, DAY_MS, PROGRESS_PATH,
    ProgressUpdate, SAMPLES_PATH,
};
use saturn_storage::HistoryRecord;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::args::JobArgs;
use crate::api::ApiClient;
use crate::transfer::http::{self, Backoff, FIRST_CONTACT, Failure, HttpError, retry};
use crate::transfer::selection::{Times, within_day};

const BATCH_BYTES_MAX: usize = 8 << 20;
/// Proxies accept a request of this size by default.
const SMALL_BATCH_BYTES: usize = 512 << 10;
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The cluster and tenant that an import writes to.
pub(super) struct Target<'a> {
    api: &'a ApiClient,
    pub(super) args: &'a JobArgs,
    is_rounded: bool,
    /// Whether all samples of a series and day must be in one batch.
    pub(super) needs_whole_series: bool,
    /// It shrinks when a batch is too large, and slowly grows back.
    batch_bytes: AtomicUsize,
}

#[derive(Deserialize)]
struct Success<T> {
    data: T,
}

impl<'a> Target<'a> {
    /// The samples of a file may be in any order, so its parts would look like different writers.
    pub(super) fn new(api: &'a ApiClient, args: &'a JobArgs, is_rounded: bool, is_file: bool) -> Self {
        Self {
            api,
            args,
            is_rounded,
            needs_whole_series: args.replace || is_file,
            batch_bytes: BATCH_BYTES_MAX.into(),
        }
    }

    pub(super) fn batch_bytes(&self) -> usize {
        self.batch_bytes.load(Ordering::Relaxed)
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.api.request(method, path, self.args.tenant.name())
    }

    fn call<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, HttpError> {
        let bytes = http::send(self.api, request)?.into_bytes(RESPONSE_BYTES_MAX);
        let response = bytes.and_then(|bytes| Ok(serde_json::from_slice::<Success<T>>(&bytes)?));
        response.map(|response| response.data).map_err(|error| HttpError::interrupted(self.api, error))
    }

    /// Fetches the checkpoints of an import by task. This is the first request.
    pub(super) fn checkpoints(&self, name: &str) -> anyhow::Result<BTreeMap<String, String>> {
        let fetch = || self.call(self.request(Method::GET, PROGRESS_PATH).query(&[("name", name)]));
        match retry(FIRST_CONTACT, fetch) {
            Err(error) if error.status() == Some(404) => Err(anyhow!(
                "{} has no bulk import API: upgrade the cluster, or use the saturnctl of its release",
                self.api.address()
            )),
            Err(error) if error.status().is_some() => Ok(retry(self.args.retry_for, fetch)?),
            outcome => Ok(outcome?),
        }
    }

    pub(super) fn save(&self, update: &ProgressUpdate, retry_for: Duration) -> Result<(), HttpError> {
        retry(retry_for, || self.call(self.request(Method::POST, PROGRESS_PATH).json(update)))
    }

    /// Sends the records of a day, in several requests if they are too large. `samples` is their number, and `times` the
    /// range that the source was read in.
    pub(super) fn send(
        &self,
        day: i64,
        times: &Times,
        records: &Bytes,
        samples: usize,
        dry_run: bool,
    ) -> anyhow::Result<Vec<BatchReport>> {
        let parameters = BatchParameters {
            day: day * DAY_MS,
            interleave: self.args.interleave,
            replace: self.args.replace,
            start: self.args.replace.then_some(*within_day(times, day).start()),
            end: self.args.replace.then_some(*within_day(times, day).end()),
            rounded: self.is_rounded,
            dry_run,
        };
        let mut reports = Vec::new();
        self.send_part(parameters, records, &mut reports)?;

        let has_only_filled = |report: &BatchReport| report.replaced.is_none() && !report.metrics.is_empty();
        ensure!(
            !self.args.replace || !reports.iter().any(has_only_filled),
            "{} cannot replace samples: upgrade the cluster",
            self.api.address()
        );
        let reported: u64 = reports.iter().map(|report| report.samples.total()).sum();
        ensure!(
            reported == samples as u64,
            "{} accounted for {reported} of {samples} samples",
            self.api.address()
        );
        Ok(reports)
    }

    fn send_part(
        &self,
        parameters: BatchParameters,
        records: &Bytes,
        reports: &mut Vec<BatchReport>,
    ) -> anyhow::Result<()> {
        let mut backoff = Backoff::new(self.args.retry_for);
        loop {
            let request =
                self.request(Method::POST, SAMPLES_PATH).query(&parameters).header(CONTENT_TYPE, BATCH_TYPE);
            let error = match self.call(request.body(records.clone())) {
                Ok(report) => {
                    reports.push(report);
                    self.batch_bytes.store(
                        (self.batch_bytes() + self.batch_bytes() / 50).min(BATCH_BYTES_MAX),
                        Ordering::Relaxed,
                    );
                    return Ok(());
                }
                Err(error) => error,
            };

            // A server or proxy may close the connection instead of rejecting a large body, or give up waiting for it.
            let may_be_too_large = (error.kind == Failure::Interrupted || error.status() == Some(504))
                && records.len() > SMALL_BATCH_BYTES;
            let is_too_large = error.status() == Some(413);
            let parsed = parse(records)?;
            if let Some(middle) = self.middle(&parsed).filter(|_| is_too_large || may_be_too_large) {
                self.batch_bytes
                    .fetch_min((records.len() / 2).max(SMALL_BATCH_BYTES / 32), Ordering::Relaxed);
                self.send_part(parameters, &records.slice(..middle), reports)?;
                return self.send_part(parameters, &records.slice(middle..), reports);
            }
            if is_too_large {
                let mut report = BatchReport::default();
                report.samples.rejected = parsed.iter().map(|(_, record)| record.count as u64).sum();
                report.rejections.push(format!("{}: {error}", Labels::from_encoded(parsed[0].1.labels)?));
                reports.push(report);
                return Ok(());
            }

            ensure!(error.is_temporary(), "{error}");
            backoff.wait(error).map_err(|error| anyhow!("{error}"))?;
        }
    }

    /// The offset at which to divide a batch. That is between two series if possible, and always for a replacement.
    fn middle(&self, records: &[(usize, HistoryRecord<'_>)]) -> Option<usize> {
        let (last, _) = records.last()?;
        let cuts = records
            .array_windows()
            .map(|[(_, before), (offset, after)]| (before.labels == after.labels, *offset));
        cuts.filter(|(is_within_series, _)| !(*is_within_series && self.args.replace))
            .min_by_key(|(is_within_series, offset)| (*is_within_series, offset.abs_diff(last / 2)))
            .map(|(_, offset)| offset)
    }

    /// Counts the samples of the series with these labels by metric. Returns `None` if the credentials may only write, or
    /// may read only some series.
    pub(super) fn count(
        &self,
        times: &Times,
        labels: &BTreeMap<String, String>,
    ) -> anyhow::Result<Option<BTreeMap<String, u64>>> {
        let mut request =
            CountRequest { start_ms: *times.start(), end_ms: *times.end(), labels: labels.clone(), from: 0 };
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        loop {
            let report: CountReport = match retry(self.args.retry_for, || {
                self.call(self.request(Method::POST, COUNTS_PATH).json(&request))
            }) {
                Err(error) if !error.is_temporary() => return Ok(None),
                outcome => outcome?,
            };
            for (metric, count) in report.metrics {
                *counts.entry(metric).or_default() += count;
            }

            let Some(next) = report.next else { return Ok(Some(counts)) };
            request.from = next;
        }
    }
}

/// The records of a batch, with their offsets.
fn parse(batch: &[u8]) -> anyhow::Result<Vec<(usize, HistoryRecord<'_>)>> {
    let (mut records, mut offset) = (Vec::new(), 0);
    while offset < batch.len() {
        let record = HistoryRecord::read(&batch[offset..])?;
        records.push((offset, record));
        offset += record.bytes;
    }
    Ok(records)
}
