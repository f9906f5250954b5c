//! Writes the current exemplars of the shop, and serves the pages that stand in for its tracing and logging systems.

use std::time::Duration;

use axum::extract::{Path, RawQuery};
use saturn_cluster::clock;

use super::Demo;
use super::nodes::send;
use super::samples::{self, EXEMPLAR_INTERVAL_MS, put_exemplars};

/// Stores the link templates that lead to the pages below.
pub(super) async fn connect(demo: &Demo, base: &str) -> anyhow::Result<()> {
    let links = format!(
        "links:\n  - {{preset: jaeger, url: '{base}/demo', name: Trace}}\n  \
         - {{name: Logs, url: '{base}/demo/logs?service=${{service}}&from=${{__from:iso}}&to=${{__to:iso}}'}}\n"
    );
    send(demo, |http, url| http.post(format!("{url}/api/v1/link_templates")).body(links.clone())).await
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
