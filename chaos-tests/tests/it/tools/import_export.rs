//! Tests the import of history from Prometheus and VictoriaMetrics, and the export to files that Prometheus
//! reads.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::migration::{MigrationOptions, migrate};
use saturn_chaos_tests::remote_write::{self, NativeHistogram};
use saturn_chaos_tests::{
    Cluster, Endpoint, Prometheus, PrometheusOptions, VictoriaMetrics, eventually, external_binary, now_ms,
};

const LIMIT: Duration = Duration::from_secs(30);
const ALL: &str = "{__name__!=\"\"}";

/// Queries that show whether all samples are present. VictoriaMetrics drops NaN and rounds large numbers, so
/// only the last queries apply to it.
const QUERIES: [&str; 4] = [
    "count by (__name__) (last_over_time({job=\"prometheus\"}[1h]))",
    "sum by (__name__) (last_over_time({job=\"prometheus\", __name__!~\".*_seconds.*\"}[1h]))",
    "sum(count_over_time(up[1h]))",
    "sum(count_over_time(prometheus_http_request_duration_seconds_bucket[1h]))",
];

async fn query_results(endpoint: &Endpoint, queries: &[&str], time_ms: i64) -> Result<String> {
    let mut results = String::new();
    for query in queries {
        let answer = endpoint.query(query, time_ms).await?.complete()?;
        let mut lines: Vec<String> = answer.series().iter().map(ToString::to_string).collect();
        lines.sort();
        results.push_str(&lines.join("\n"));
    }
    Ok(results)
}

#[tokio::test]
async fn invalid_files_are_rejected_with_clear_errors() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let file = cluster.dir().join("samples.txt").display().to_string();
    for (text, reason) in [
        ("a 1\n# EOF\n", "line 1: the sample has no timestamp"),
        ("a 1 1767225600.000\n", "does not end with # EOF"),
        ("a{x=1} 1 5\n# EOF\n", "line 1: label value must be quoted"),
        ("a 1 99999999999\nb 1 5\n# EOF\n", "retention=forever"),
    ] {
        std::fs::write(&file, text)?;
        let args =
            ["import", "openmetrics", &file, if reason.contains("forever") { "-o=table" } else { "--force" }];
        let refused = cluster.saturnctl(0, &args).err().context(text)?;
        ensure!(format!("{refused:#}").contains(reason), "{refused:#}");
    }
    cluster.finish().await
}

/// Builds a write request with two float series and two native histogram series, each with 300 samples from
/// `start` on.
fn mixed_request(start: i64) -> Vec<u8> {
    let mut request = Vec::new();
    let times = || (0..300_i32).map(|at| (start + i64::from(at * 3000 + at % 7), f64::from(at % 170)));
    for (kind, whole) in [("whole", true), ("float", false)] {
        let labels =
            remote_write::encode_labels(&[("__name__".into(), "f".into()), ("kind".into(), kind.into())]);
        let floats: Vec<_> = times().map(|(time, value)| (time, value / 7.0)).collect();
        remote_write::put_series(&mut request, &labels, &floats);
        let histogram = |(timestamp_ms, value): (i64, f64)| NativeHistogram {
            timestamp_ms,
            schema: 0,
            is_integer: whole,
            count: value * value + value + 4.0,
            zero_count: 0.0,
            sum: value / 3.0,
            first_index: -2,
            buckets: vec![value * value + 1.0, 2.0, value + 1.0],
            bounds: Vec::new(),
            reset_hint: 0,
        };
        remote_write::put_histograms(
            &mut request,
            &[("__name__", "h"), ("kind", kind)],
            &[],
            &times().map(histogram).collect::<Vec<_>>(),
        );
    }
    remote_write::compress(&request)
}

#[tokio::test]
async fn exports_include_native_histograms() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let sent = cluster.endpoint(0, "sent");
    sent.write_body(mixed_request(now_ms() - 1_000_000)).await?.check(204, "")?;

    let blocks = cluster.dir().join("blocks").display().to_string();
    cluster.saturnctl(0, &["export", "prometheus-blocks", "--dir", &blocks, "--last=1h", "--tenant=sent"])?;
    cluster.saturnctl(0, &["import", "prometheus-blocks", &blocks, "--tenant=copy"])?;
    let queries = ["f[1h]", "h[1h]"];
    let expected = query_results(&sent, &queries, now_ms()).await?;
    ensure!(query_results(&cluster.endpoint(0, "copy"), &queries, now_ms()).await? == expected);

    let file = cluster.dir().join("table.parquet").display().to_string();
    let args = ["export", "parquet", "--file", &file, "--last=1h", "--tenant=sent", "--histograms"];
    let output = cluster.saturnctl_command(0, &args).output()?;
    ensure!(output.status.success() && output.stderr == b"exported 1200 samples\n", "{output:?}");
    cluster.finish().await
}

mod system {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn four_weeks_move_in_although_the_client_and_a_node_are_killed() -> Result<()> {
        let options = MigrationOptions {
            scale: 0.002,
            interval_factor: 16,
            parallel: 1,
            with_default_shards: false,
            baseline: Duration::ZERO,
            write_every: Duration::from_secs(1),
            with_low_priority: false,
        };
        for result in migrate(options).await? {
            // At this size, a batch is most of a day.
            ensure!(result.samples > 100_000 && result.repeated < 3.0 / 28.0, "{result:?}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn history_is_imported_from_and_exported_to_other_systems() -> Result<()> {
        let cluster = Cluster::start(1).await?;
        let dir = cluster.dir().to_owned();
        let options =
            PrometheusOptions { scrape_interval: Duration::from_secs(1), ..PrometheusOptions::default() };
        let prometheus = Prometheus::start(&dir, &options).await?;
        let source = prometheus.endpoint();
        eventually("Prometheus has scraped itself", LIMIT, async || {
            let answer = source.query("sum(count_over_time(up[1h])) > 8", now_ms()).await?;
            Ok((!answer.is_empty()).then_some(()))
        })
        .await?;
        let end = now_ms() - 1000;
        let seconds = (end / 1000).to_string();

        let url = source.url().to_owned();
        let times = ["--start", "now-1h", "--end", &seconds];
        let import = |kind: &str, from: &str, tenant: &str| {
            let args = [&["import", kind, from, "--tenant", tenant][..], &times[..]].concat();
            cluster.saturnctl(0, &args)
        };
        let text = import("prometheus", &url, "a")?;
        ensure!(text.starts_with("imported "), "{text}");
        let end_ms = end / 1000 * 1000;
        let expected = query_results(&source, &QUERIES, end_ms).await?;
        let got = query_results(&cluster.endpoint(0, "a"), &QUERIES, end_ms).await?;
        ensure!(got == expected, "{got}\ninstead of\n{expected}");

        // Export to a file, let Prometheus create blocks from it, and import those blocks.
        let file = dir.join("samples.txt").display().to_string();
        let args = ["export", "openmetrics", "--tenant", "a", "--file", &file, "--match", ALL];
        cluster.saturnctl(0, &[&args[..], &times[..]].concat())?;
        let exported = std::fs::read_to_string(&file)?;
        let samples = exported.lines().filter(|line| !line.starts_with('#')).count();
        ensure!(samples > 1000, "{samples} samples");
        let blocks = dir.join("blocks");
        let promtool = external_binary("promtool", "prometheus")?;
        let create = ["tsdb", "create-blocks-from", "openmetrics", &file];
        let output = Command::new(&promtool).args(create).arg(&blocks).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let output = Command::new(&promtool).args(["tsdb", "list"]).arg(&blocks).output()?;
        let list = String::from_utf8_lossy(&output.stdout).into_owned();
        // The columns are ULID, first and last time, duration, samples, chunks, series and size.
        let count = |line: &str| line.split_whitespace().nth(4).and_then(|count| count.parse::<usize>().ok());
        let in_blocks: usize = list.lines().skip(1).filter_map(count).sum();
        ensure!(in_blocks == samples, "{in_blocks} of {samples} samples: {list}");
        cluster.saturnctl(0, &["import", "openmetrics", &file, "--tenant", "b"])?;
        let got = query_results(&cluster.endpoint(0, "b"), &QUERIES, end_ms).await?;
        ensure!(got == expected, "{got}\ninstead of\n{expected}");

        let text = cluster
            .saturnctl(0, &["import", "prometheus-blocks", &blocks.display().to_string(), "--tenant", "d"])?;
        let got = query_results(&cluster.endpoint(0, "d"), &QUERIES, end_ms).await?;
        ensure!(
            got == expected && text.contains(&samples.to_string()),
            "{text}{got}\ninstead of\n{expected}"
        );

        // The same round trip through VictoriaMetrics.
        let server = VictoriaMetrics::start(&dir).await?;
        let victoria = server.endpoint();
        // The text format of VictoriaMetrics has timestamps in milliseconds.
        let in_ms = |line: &str| {
            let (rest, time) = line.rsplit_once(' ')?;
            Some(format!("{rest} {}\n", time.replace('.', "")))
        };
        let body: String = exported.lines().filter(|line| !line.starts_with('#')).filter_map(in_ms).collect();
        let request = victoria.request("POST", "/api/v1/import/prometheus")?.body(body);
        let reply = victoria.send(request).await?;
        ensure!(reply.status == 204, "{reply:?}");
        eventually("VictoriaMetrics has the samples", LIMIT, async || {
            let reply = victoria.get("/api/v1/export", &[("match[]", "up")]).await?;
            Ok((!reply.text.is_empty()).then_some(()))
        })
        .await?;
        import("victoriametrics", victoria.url(), "c")?;
        let expected = query_results(&source, &QUERIES[2..], end_ms).await?;
        let got = query_results(&cluster.endpoint(0, "c"), &QUERIES[2..], end_ms).await?;
        ensure!(got == expected, "{got}\ninstead of\n{expected}");

        drop(prometheus);
        cluster.finish().await
    }

    #[tokio::test]
    async fn block_import_includes_histograms_and_honours_tombstones() -> Result<()> {
        let cluster = Cluster::start(1).await?;
        let flags = [
            "--web.enable-admin-api",
            "--web.enable-remote-write-receiver",
            "--enable-feature=native-histograms",
        ];
        let options = PrometheusOptions {
            extra_args: flags.map(str::to_owned).to_vec(),
            ..PrometheusOptions::default()
        };
        let first = Prometheus::start(cluster.dir(), &options).await?;
        let start = now_ms() - 1_000_000;
        let reply = first.endpoint().write_body(mixed_request(start)).await?;
        ensure!(reply.status == 204, "{reply:?}");
        first.endpoint().post_form("/api/v1/admin/tsdb/snapshot", &[]).await?;
        let only_entry =
            |dir: std::path::PathBuf| anyhow::Ok(dir.read_dir()?.next().context("it is empty")??.path());
        let block = only_entry(only_entry(cluster.dir().join("prometheus/snapshots"))?)?;

        // Only a block that a server has loaded gets tombstones.
        let dir = cluster.dir().join("second");
        let data = dir.join("prometheus");
        std::fs::create_dir_all(&data)?;
        let moved = data.join(block.file_name().context("a name")?);
        std::fs::rename(block, &moved)?;
        let second = Prometheus::start(&dir, &options).await?;
        let form = [("match[]", r#"f{kind="whole"}"#.to_owned()), ("end", (start / 1000 + 100).to_string())];
        let reply = second.endpoint().post_form("/api/v1/admin/tsdb/delete_series", &form).await?;
        ensure!(reply.status == 204, "{reply:?}");

        let import = |tenant| {
            cluster.saturnctl(
                0,
                &[
                    "import",
                    "prometheus-blocks",
                    &data.display().to_string(),
                    "--match",
                    "{kind!=''}",
                    "--tenant",
                    tenant,
                ],
            )
        };
        import("a")?;
        // Prometheus 2.42 misreads float histograms in its own blocks, so histograms are compared with what was sent.
        let (sent, end) = (cluster.endpoint(0, "sent"), now_ms());
        sent.write_body(mixed_request(start)).await?;
        for (query, source) in [("f[1h]", second.endpoint()), ("h[1h]", sent)] {
            let expected = query_results(&source, &[query], end).await?;
            let got = query_results(&cluster.endpoint(0, "a"), &[query], end).await?;
            ensure!(got == expected && got.lines().count() == 2, "{got}\ninstead of\n{expected}");
        }
        drop((first, second));

        let thanos = format!(
            r#"{{"minTime":{start},"maxTime":{end},"thanos":{{"labels":{{"site":"x","__org_id__":"t"}}}}}}"#
        );
        std::fs::write(moved.join("meta.json"), thanos)?;
        import("b")?;
        let names = cluster.endpoint(0, "b").data("/api/v1/labels", &[]).await?;
        ensure!(names == serde_json::json!(["__name__", "kind", "site"]), "{names}");
        let mut chunks = std::fs::read(moved.join("chunks/000001"))?;
        chunks[20] ^= 1;
        std::fs::write(moved.join("chunks/000001"), chunks)?;
        let refused = format!("{:?}", import("c"));
        ensure!(refused.contains("a chunk is damaged"), "{refused}");
        cluster.finish().await
    }
}
