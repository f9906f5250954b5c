//! The exemplars of the shop, and the pages that stand in for its tracing and logging systems.

use std::time::Duration;

use axum::extract::{Path, RawQuery};
use saturn_cluster::clock;
use saturn_formats::prometheus::remote_write::put_series_message;
use saturn_model::{Exemplar, Labels, TimestampMs};
use xxhash_rust::xxh3::xxh3_128;

use super::nodes::send;
use super::shop::Shop;
use super::{Demo, samples};

/// How often each of the sampled series gets an exemplar.
pub(super) const EXEMPLAR_INTERVAL_MS: i64 = 120_000;

/// Stores the link templates that lead to the pages below.
pub(super) async fn connect(demo: &Demo, base: &str) -> anyhow::Result<()> {
    let links = format!(
        "links:\n  - {{preset: jaeger, url: '{base}/demo', name: Trace}}\n  \
         - {{name: Logs, url: '{base}/demo/logs?service=${{service}}&from=${{__from:iso}}&to=${{__to:iso}}'}}\n"
    );
    send(demo, |http, url| http.post(format!("{url}/api/v1/link_templates")).body(links.clone())).await
}

/// Appends an exemplar of each of the shop's sampled series to a remote-write request.
pub(super) fn put_exemplars(request: &mut Vec<u8>, shop: &Shop, time_ms: i64) {
    for (labels, value) in shop.sampled_requests() {
        let id = format!("{:032x}", xxh3_128(format!("{labels}{time_ms}").as_bytes()));
        let own = Labels::from_pairs([("trace_id", &id[..])]).expect("a valid name");
        put_series_message(
            request,
            labels.iter(),
            &[],
            &[Exemplar { timestamp: TimestampMs(time_ms), value, labels: own }],
        );
    }
}

/// Writes exemplars periodically. Never returns.
pub(super) async fn write_exemplars(demo: &Demo) -> anyhow::Error {
    loop {
        tokio::time::sleep(Duration::from_millis(EXEMPLAR_INTERVAL_MS.unsigned_abs() / 4)).await;
        let mut request = Vec::new();
        put_exemplars(&mut request, &demo.shop.lock(), clock::unix_ms());
        // Nodes of the demo may be down.
        let _ = samples::write(demo, &request).await;
    }
}

pub(super) async fn trace(Path(id): Path<String>) -> String {
    format!(
        "Trace {id}\n\nSaturn stores no traces. In production, this link opens the trace in Jaeger or Tempo.\n"
    )
}

pub(super) async fn logs(RawQuery(query): RawQuery) -> String {
    let pairs = form_urlencoded::parse(query.as_deref().unwrap_or_default().as_bytes());
    let lines: String = pairs.map(|(name, value)| format!("{name}: {value}\n")).collect();
    format!(
        "Logs\n\n{lines}\nSaturn stores no logs. In production, this link opens them in Loki or Elasticsearch.\n"
    )
}
