//! Tests the routes and formats that clients of Mimir, Thanos and VictoriaMetrics use.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{
    Cluster, Endpoint, HttpResponse, Process, eventually, external_binary, free_ports, now_ms,
};
use serde_json::{Value, json};

use crate::access::keys::{authenticated_cluster, create};

const LIMIT: Duration = Duration::from_secs(30);
const ALL: (&str, &str) = ("match[]", "{__name__!=''}");

async fn post(endpoint: &Endpoint, path: &str, body: impl Into<reqwest::Body>) -> Result<HttpResponse> {
    endpoint.send(endpoint.request("POST", path)?.body(body)).await
}

/// The samples of JSON lines by series, in the order in which they appear.
fn samples(lines: &str) -> Result<BTreeMap<String, Vec<(Value, Value)>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for line in lines.lines() {
        let line: Value = serde_json::from_str(line)?;
        let list = |name: &str| line[name].as_array().cloned().unwrap_or_default();
        let labels: BTreeMap<String, String> = serde_json::from_value(line["metric"].clone())?;
        all.entry(format!("{labels:?}"))
            .or_default()
            .extend(list("timestamps").into_iter().zip(list("values")));
    }
    Ok(all)
}

#[tokio::test]
async fn other_routes_have_the_same_tenants_and_permissions() -> Result<()> {
    let (cluster, now_ms) = (authenticated_cluster(1).await?, now_ms());
    let anonymous = Endpoint::plain(&cluster.url(0));
    let client = |args: &[&str]| {
        let key = create(&cluster, &[&["--tenant", "7"], args].concat())?;
        anyhow::Ok(anonymous.clone().with_key(&key))
    };
    let (writer, reader) = (client(&["--scope", "write"])?, client(&["--scope", "read"])?);
    let body =
        |name: &str, time_ms| compress(&encode(&[Series::new(&[("__name__", name)], &[(time_ms, 1.0)])]));
    let paths =
        ["/api/prom/push", "/api/v1/receive", "/insert/7/prometheus/api/v1/write", "/insert/7:0/prometheus"];
    for (at, path) in paths.into_iter().enumerate() {
        post(&writer, path, body(&format!("m{at}"), now_ms)).await?.check(204, "")?;
        post(&reader, path, body("denied", now_ms)).await?.check(403, "")?;
        post(&anonymous, path, body("denied", now_ms)).await?.check(401, "")?;
        let of_other = writer.clone().with_header("THANOS-TENANT", "8");
        let (status, text) =
            if path.contains('7') { (400, "conflicting tenants") } else { (403, "tenant 8") };
        post(&of_other, path, body("denied", now_ms)).await?.check(status, text)?;
    }
    post(&writer, "/insert/7/influx/write", "m value=1").await?.check(204, "")?;
    post(&writer, "/insert/7:2/influx/write", "m value=1").await?.check(403, "tenant 7-2")?;
    post(&writer, "/insert/multitenant/influx/write", "m value=1").await?.check(400, "ACCOUNT:PROJECT")?;
    post(&writer, "/select/7/prometheus/api/v1/write", body("denied", now_ms)).await?.check(404, "")?;
    post(&writer, "/api/v1/write", body("ended", now_ms - 1_800_000)).await?.check(204, "")?;

    let query = [("query", "count({__name__!=''})")];
    reader.get("/select/7/prometheus/api/v1/query", &query).await?.check(200, "\"5\"")?;
    reader.get("/select/8/prometheus/api/v1/query", &query).await?.check(403, "tenant 8")?;
    reader.get("/insert/7/prometheus/api/v1/query", &query).await?.check(404, "")?;
    let widest =
        [ALL, ("start", "-292273086-05-16T16:47:06Z"), ("end", "292277025-08-18T07:12:54.999999999Z")];
    for path in ["/api/v1/series", "/api/v1/label/__name__/values", "/api/v1/export"] {
        reader.get(path, &widest).await?.check(200, "ended")?;
    }

    anonymous.get("/ready", &[]).await?.check(200, "ready")?;
    let (active, selector) =
        ("/prometheus/api/v1/cardinality/active_series", [("selector", "{__name__=~'m[01]|ended'}")]);
    reader.get(active, &selector).await?.check(200, r#"{"data":[{"__name__":"m0"},{"__name__":"m1"}]}"#)?;
    let restricted = client(&["--scope", "read", "--selector", "m1", "--selector", "{__name__=~'.1'}"])?;
    restricted.get(active, &selector).await?.check(200, r#"{"data":[{"__name__":"m1"}]}"#)?;
    let exported = restricted.get("/select/7/prometheus/api/v1/export", &[ALL]).await?.text;
    ensure!(
        exported
            == format!("{{\"metric\":{{\"__name__\":\"m1\"}},\"values\":[1],\"timestamps\":[{now_ms}]}}\n"),
        "{exported}"
    );
    cluster.finish().await
}

mod system {
    use super::*;

    #[tokio::test]
    async fn json_lines_beyond_the_request_limits_survive_a_round_trip() -> Result<()> {
        let (cluster, now_ms) = (Cluster::start(1).await?, now_ms());
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let mut command = Command::new(external_binary("victoria-metrics", "victoria-metrics")?);
        command.arg(format!("-httpListenAddr={address}"));
        command.arg(format!("-storageDataPath={}", cluster.dir().join("victoria").display()));
        let _process = Process::spawn("victoria-metrics", &mut command, &cluster.dir().join("victoria.log"))?;
        let (saturn, victoria) =
            (cluster.endpoint(0, "small"), Endpoint::plain(&format!("http://{address}")));
        let limits = [
            "write_body_bytes_max=65536",
            "write_decoded_bytes_max=65536",
            "query_samples_max=1500",
            "query_series_max=7",
        ];
        cluster.saturnctl(0, &[&["tenant", "set", "--tenant", "small"][..], &limits].concat())?;
        eventually("the limits apply", LIMIT, async || {
            let limits: Value = serde_json::from_str(&saturn.get("/api/v1/user_limits", &[]).await?.text)?;
            Ok((limits["max_fetched_series_per_query"] == 7).then_some(()))
        })
        .await?;

        let line = |series: i64| {
            let times: Vec<_> = (0..1000).map(|at| now_ms - 1_000_000 + at * 1000).collect();
            let metric = json!({"__name__": format!("m{}", series % 2), "series": series.to_string()});
            format!(
                "{}\n",
                json!({"metric": metric, "values": Vec::from_iter(series..series + 1000), "timestamps": times})
            )
        };
        let sent: String = (0..6).map(line).collect();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::none());
        write!(gzip, "\u{feff}{}", sent.replace('\n', "\r\n\r\n"))?;
        post(&saturn.clone().with_header("Content-Encoding", "gzip"), "/api/v1/import", gzip.finish()?)
            .await?
            .check(204, "")?;
        let exported = saturn.get("/api/v1/export", &[ALL, ("match[]", "m1")]).await?.text;
        ensure!(samples(&exported)? == samples(&sent)?, "{exported:.1000}");

        eventually("VictoriaMetrics imports the export", LIMIT, async || {
            Ok(post(&victoria, "/api/v1/import", exported.clone()).await.ok())
        })
        .await?
        .check(204, "")?;
        let returned = eventually("VictoriaMetrics has the samples", LIMIT, async || {
            victoria.get("/internal/force_flush", &[]).await?;
            let text = victoria.get("/api/v1/export", &[ALL]).await?.text;
            Ok((samples(&text)?.values().map(Vec::len).sum::<usize>() == 6000).then_some(text))
        })
        .await?;
        let other = cluster.endpoint(0, "other");
        post(&other, "/api/v1/import", format!("nonsense\n{returned}"))
            .await?
            .check(400, "line 1: expected")?;
        ensure!(samples(&other.get("/api/v1/export", &[ALL]).await?.text)? == samples(&sent)?);

        let too_long = format!("{}{}", (6..8).map(line).collect::<String>(), " ".repeat(70_000));
        post(&saturn, "/api/v1/import", too_long).await?.check(413, "line 3 exceeds the limit")?;
        saturn.get("/api/v1/export", &[ALL]).await?.check(422, "query_series_max")?;
        cluster.finish().await
    }
}
