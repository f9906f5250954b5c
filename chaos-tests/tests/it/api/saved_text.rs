//! Tests that the API and `saturnctl` accept text as Windows saves it, and name the line of invalid encoding.

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, now_ms};

fn windows_utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn bodies_and_files_are_decoded_or_rejected_with_the_line() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let post =
        async |path: &str, body: Vec<u8>| endpoint.send(endpoint.request("POST", path)?.body(body)).await;
    let group =
        "name: g\nlabels: {town: Köln}\npartial_response_strategy: warn\nrules: [{record: a, expr: b}]\n";
    let alertmanager = "alertmanager_config: |\n  {route: {receiver: Köln}, receivers: [{name: Köln}]}\n";
    for (path, text, status, stored_at) in [
        ("/config/v1/rules/ns", group, 202, "/config/v1/rules/ns/g"),
        ("/am/api/v1/alerts", alertmanager, 201, "/am/api/v1/alerts"),
        ("/api/v1/dashboards", "{\"uid\": \"d\",\n\"title\": \"Köln\"}\n", 200, "/api/v1/dashboards/d"),
        ("/api/v2/alerts", "[{\"labels\":\n{\"alertname\": \"Köln\"}}]\n", 200, "/api/v2/alerts"),
    ] {
        let latin1 = text.chars().map(|character| character as u8).collect();
        post(path, latin1).await?.check(400, "line 2: invalid UTF-8")?;
        post(path, windows_utf16(text)).await?.check(status, "")?;
        endpoint.get(stored_at, &[]).await?.check(200, "Köln")?;
    }
    endpoint.get("/config/v1/rules/ns/g", &[]).await?.check(200, "partial_response_strategy: warn")?;

    // The timestamp is in milliseconds, although OpenMetrics has seconds.
    let (file, time_ms) = (cluster.dir().join("samples.txt"), now_ms() - 5000);
    std::fs::write(&file, windows_utf16(&format!("orders{{town=\"Köln\"}}\u{a0}5 {time_ms}\n# EOF\n")))?;
    cluster.saturnctl(0, &["import", "openmetrics", &file.display().to_string(), "--tenant=shop"])?;
    let result = endpoint.query("orders{town='Köln'}", time_ms).await?;
    ensure!(result.single()? == "5", "{}", result.result);
    cluster.finish().await
}
