//! Encodes and sends the workload as its senders do.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::WorkloadSeries;
use crate::Endpoint;
use crate::remote_write::{compress, encode_labels, put_exemplar, put_histograms, put_series};

const REQUEST_BYTES: usize = 512 << 10;
const RETRY_LIMIT: Duration = Duration::from_secs(180);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the compressed remote-write requests with the samples of a time range. `replica` names the sender if it is
/// one of an HA pair.
pub fn write_requests(series: &[WorkloadSeries], times: Range<i64>, replica: Option<&str>) -> Vec<Vec<u8>> {
    let mut requests = Vec::new();
    let mut request = Vec::new();
    for one in series {
        put_samples(&mut request, one, times.clone(), replica);
        if request.len() >= REQUEST_BYTES {
            requests.push(compress(&request));
            request.clear();
        }
    }

    if !request.is_empty() {
        requests.push(compress(&request));
    }
    requests
}

fn put_samples(request: &mut Vec<u8>, series: &WorkloadSeries, times: Range<i64>, replica: Option<&str>) {
    let floats = series.floats(times.clone());
    let histograms = series.histograms(times);
    if floats.is_empty() && histograms.is_empty() {
        return;
    }

    let mut labels = series.labels.clone();
    if let Some(replica) = replica {
        labels.insert(1, ("__replica__".to_owned(), replica.to_owned()));
    }

    // The stale marker of a histogram is a float, and must come last.
    if !histograms.is_empty() {
        let borrowed = Vec::from_iter(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        put_histograms(request, &borrowed, &[], &histograms);
    }
    if let Some(&(time, _)) = floats.first() {
        let labels = encode_labels(&labels);
        put_series(request, &labels, &floats);
        if series.label("le") == "1.0" {
            put_exemplar(request, &labels, &format!("{:016x}{time:016x}", series.value_seed), (time, 0.7));
        }
    }
}

/// Returns an OTLP request in JSON that has the increases of counters in a time range, as deltas of the metric `name`.
pub fn otlp_deltas(name: &str, counters: &[WorkloadSeries], times: Range<i64>) -> Value {
    let mut points = Vec::new();
    for series in counters {
        let labels = series.labels.iter().filter(|(name, _)| name != "__name__");
        let attributes =
            Vec::from_iter(labels.map(|(name, value)| json!({"key": name, "value": {"stringValue": value}})));

        let samples = series.floats(times.start - 2 * series.interval_ms..times.end);
        for (&(start, before), &(end, after)) in samples.iter().zip(samples.iter().skip(1)) {
            if times.contains(&end) && !after.is_nan() {
                points.push(json!({
                    "attributes": attributes,
                    "startTimeUnixNano": format!("{start}000000"),
                    "timeUnixNano": format!("{end}000000"),
                    "asDouble": if after < before { after } else { after - before },
                }));
            }
        }
    }

    let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
    json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": name, "sum": sum}]}]}]})
}

/// Sends requests to the endpoints in turn, like a sender behind a load balancer. It retries 5xx, and fails where a
/// sender would drop samples.
pub async fn deliver(endpoints: &[Endpoint], requests: &[Vec<u8>]) -> Result<()> {
    let mut targets = endpoints.iter().cycle();
    for request in requests {
        let deadline = Instant::now() + RETRY_LIMIT;
        let response = loop {
            let target = targets.next().context("no endpoint")?;
            match target.write_body(request.clone()).await {
                Ok(response) if response.status < 500 => break response,
                failure => ensure!(Instant::now() < deadline, "a write is not answered: {failure:?}"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        ensure!(response.status < 300, "a sender would drop this request: {response:?}");
    }
    Ok(())
}
