//! Tests `saturnctl import` with the blocks of Thanos, live samples, limits, damage and losses.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS, MINUTE_MS};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, ObjectStore, eventually, now_ms};
use saturn_formats::prometheus::blocks::BlockWriter;
use saturn_formats::prometheus::remote_read::{Chunk, xor_chunks};
use saturn_model::Labels;
use saturn_model::varint::put_varint;
use serde_json::{Value, json};

const TENANT: &str = "shop";

/// A cluster, and a directory of blocks.
struct Fixture {
    cluster: Cluster,
    blocks: PathBuf,
    today: i64,
}

impl Fixture {
    async fn start(options: ClusterOptions) -> Result<Self> {
        let extra_args = [&options.extra_args[..], &["--web.enable-admin-api".to_owned()]].concat();
        let cluster = Cluster::start_with(ClusterOptions { extra_args, ..options }).await?;
        Ok(Self { blocks: cluster.dir().join("blocks"), cluster, today: now_ms() / DAY_MS * DAY_MS })
    }

    async fn single() -> Result<Self> {
        Self::start(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await
    }

    fn day(&self, ago: i64) -> i64 {
        self.today - ago * DAY_MS
    }

    fn date(&self, ago: i64) -> String {
        format!("{:.10}", jiff::Timestamp::from_millisecond(self.day(ago)).expect("a valid time").to_string())
    }

    /// Writes a block in which this many series of `orders` have the same chunks.
    fn block(&self, series: usize, chunks: &[Chunk], thanos: Value) -> Result<PathBuf> {
        let mut block = BlockWriter::create(&self.blocks)?;
        for number in 0..series {
            block.add(
                &Labels::from_pairs([("__name__", "orders"), ("n", &format!("{number:0100}"))])?,
                chunks,
                0,
            )?;
        }

        let dir = block.finish()?;
        let mut meta: Value = serde_json::from_slice(&std::fs::read(dir.join("meta.json"))?)?;
        meta["thanos"] = thanos;
        std::fs::write(dir.join("meta.json"), meta.to_string())?;
        Ok(dir)
    }

    /// Checks the exit code and the output of a command.
    fn run(&self, args: &[&str], code: i32, texts: &[&str]) -> Result<()> {
        let output = self.cluster.saturnctl_command(0, &[args, &["--tenant", TENANT]].concat()).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(
            output.status.code() == Some(code) && texts.iter().all(|part| text.contains(part)),
            "{args:?}: {}: {text}",
            output.status
        );
        Ok(())
    }

    fn import(&self, flags: &[&str], code: i32, texts: &[&str]) -> Result<()> {
        self.run(
            &[&["import", "prometheus-blocks", &self.blocks.display().to_string()], flags].concat(),
            code,
            texts,
        )
    }

    async fn check(&self, query: &str, time_ms: i64, expected: &str) -> Result<()> {
        let response = self.cluster.endpoint(0, TENANT).query(query, time_ms).await?.complete()?;
        ensure!(response.single()? == expected, "{query}: {response:?}");
        Ok(())
    }
}

/// The value 1 at each of these minutes.
fn ones(start: i64, minutes: impl Iterator<Item = i64>) -> Vec<Chunk> {
    let times = Vec::from_iter(minutes.map(|minute| start + minute * MINUTE_MS));
    xor_chunks(&times, &vec![1.0; times.len()])
}

/// A day of hours with 60 samples from 1 to 9, whose mean is 7.
fn hourly_aggregates(day: i64) -> Chunk {
    let ends = Vec::from_iter((1..=24).map(|hour| day + hour * HOUR_MS - 1));
    let mut data = Vec::new();
    for value in [60.0, 420.0, 1.0, 9.0] {
        let column = xor_chunks(&ends, &[value; 24]).remove(0).data;
        put_varint(&mut data, column.len() as u64);
        data.push(1);
        data.extend(column);
    }
    data.push(0);
    Chunk { min_time_ms: ends[0], max_time_ms: ends[23], encoding: 255, data }
}

fn flip_bit(file: &Path, at: usize) -> Result<()> {
    let mut bytes = std::fs::read(file)?;
    bytes[at] ^= 1;
    Ok(std::fs::write(file, bytes)?)
}

#[tokio::test]
async fn replicas_are_merged_and_downsampled_blocks_fill_the_tiers() -> Result<()> {
    let fixture = Fixture::single().await?;
    let replica = |name| json!({"labels": {"site": "eu", "prometheus_replica": name}});
    fixture.block(2, &ones(fixture.day(3), (0..100).chain(130..300)), replica("a"))?;
    fixture.block(2, &ones(fixture.day(3) + 7000, 0..250), replica("b"))?;
    fixture.block(
        1,
        &[hourly_aggregates(fixture.day(60))],
        json!({"downsample": {"resolution": HOUR_MS}}),
    )?;
    std::fs::create_dir(fixture.blocks.join("01ARZ3NDEKTSV4RRFFQ69G5FAV"))?;

    let downsampled = format!("only downsampled data of {}", fixture.date(60));
    for _ in 0..2 {
        fixture.import(
            &[],
            0,
            &["imported 2040 ", "prometheus_replica", "01ARZ3NDEKTSV4RRFFQ69G5FAV", &downsampled],
        )?;
        fixture.check(r#"sum(sum_over_time(orders{site="eu"}[5d]))"#, fixture.today, "600").await?;
        for (function, expected) in [("count", "1440"), ("avg", "7"), ("min", "1"), ("max", "9")] {
            fixture
                .check(&format!("round({function}_over_time(orders[1d]), 0.001)"), fixture.day(59), expected)
                .await?;
        }
        fixture.cluster.flush_and_compact().await?;
    }

    let warning = format!("only a few of their samples: {}\n", fixture.date(60));
    fixture.run(&["export", "openmetrics", "--last=65d"], 3, &[&warning])?;
    fixture.run(&["export", "openmetrics", "--last=65d", "--partial"], 0, &[&warning])?;

    let endpoint = fixture.cluster.endpoint(0, TENANT);
    let exported = endpoint.post_form("/api/v1/export", &[("match[]", "orders".to_owned())]).await?;
    exported.check(200, &format!(r#""downsampledDays":[{}]"#, fixture.day(60)))?;
    ensure!(exported.text.matches("downsampledDays").count() == 1);
    fixture.cluster.finish().await
}

#[tokio::test]
async fn a_series_keeps_its_own_label_over_an_external_one() -> Result<()> {
    let fixture = Fixture::single().await?;
    fixture.block(2, &ones(fixture.day(3), 0..10), json!({"labels": {"n": "outer", "site": "eu"}}))?;

    fixture.import(&[], 0, &["imported 20 "])?;
    fixture.check(r#"count(count_over_time(orders{site="eu", n!="outer"}[5d]))"#, fixture.today, "2").await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn aggregates_that_give_way_to_raw_samples_are_counted() -> Result<()> {
    let fixture = Fixture::single().await?;
    fixture.run(&["tenant", "set", "retention=forever"], 0, &[])?;
    fixture.block(1, &[hourly_aggregates(fixture.day(9))], json!({"downsample": {"resolution": HOUR_MS}}))?;
    fixture.block(1, &ones(fixture.day(9) + 7, 100..110), json!({}))?;

    let blocks = fixture.blocks.display().to_string();
    let output = fixture
        .cluster
        .saturnctl(0, &["import", "prometheus-blocks", &blocks, "--tenant", TENANT, "-o=json"])?;
    let summary: Value = serde_json::from_str(&output)?;
    let [imported, skipped] = ["samples", "coveredSamples"].map(|name| summary[name].as_u64().unwrap());
    ensure!(imported + skipped == 1440, "{summary}");
    fixture.check("count_over_time(orders[3d])", fixture.day(7), &imported.to_string()).await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn each_deduplication_interval_has_one_sample_whichever_writer_is_first() -> Result<()> {
    let fixture = Fixture::single().await?;
    fixture.run(&["tenant", "set", "dedup_interval=1m"], 0, &[])?;
    let start = fixture.day(3) - HOUR_MS;
    let write = async |minutes: std::ops::Range<i64>| {
        let samples = Vec::from_iter(minutes.map(|minute| (start + minute * MINUTE_MS + 7000, 1.0)));
        let live = Series::new(&[("__name__", "orders"), ("n", &"0".repeat(100))], &samples);
        fixture.cluster.endpoint(0, TENANT).write(&[live]).await?.check(204, "").map(drop)
    };
    fixture.block(1, &ones(start + 20_000, 0..120), json!({}))?;

    write(50..70).await?;
    fixture.import(&[], 0, &[])?;
    fixture.check("count_over_time(orders[5d])", fixture.today, "120").await?;

    write(90..120).await?;
    fixture.import(&["--verify-only"], 0, &[])?;
    fixture.check("count_over_time(orders[5d])", fixture.today, "120").await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn the_archive_status_names_the_days_that_wait_for_an_import() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let fixture = Fixture::start(ClusterOptions {
        nodes: 1,
        extra_args: vec![format!("--archive.url={}", archive.path().display())],
        intervals: vec![("archive", Duration::from_millis(200)), ("maintenance", Duration::from_hours(1))],
        ..ClusterOptions::default()
    })
    .await?;
    let wait_until_listed = async |expected: bool| {
        eventually("the status is current", Duration::from_secs(60), async || {
            let status = fixture.cluster.saturnctl(0, &["archive", "status"])?;
            Ok((status.contains("an import is adding to this day") == expected).then_some(()))
        })
        .await
    };

    fixture.block(1, &ones(fixture.day(3), 0..100), json!({}))?;
    fixture.import(&[], 0, &[])?;
    wait_until_listed(true).await?;

    fixture.cluster.saturnctl(0, &["archive", "save"])?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    wait_until_listed(false).await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn imports_reach_the_archive_also_after_a_restart() -> Result<()> {
    let archive = tempfile::tempdir()?;
    let options = || ClusterOptions {
        nodes: 1,
        extra_args: vec![format!("--archive.url={}", archive.path().display())],
        ..ClusterOptions::default()
    };
    let mut fixture = Fixture::start(options()).await?;
    fixture.block(
        20,
        &[hourly_aggregates(fixture.day(60))],
        json!({"downsample": {"resolution": HOUR_MS}}),
    )?;
    fixture.import(&["--label=site=eu"], 0, &[])?;
    fixture.cluster.saturnctl(0, &["archive", "save"])?;

    fixture.import(&["--label=site=us"], 0, &[])?;
    fixture.cluster.terminate(0).await?;
    fixture.cluster.restart(0).await?;
    fixture.block(1, &ones(fixture.day(3), 0..100), json!({}))?;
    fixture.import(&["--last=5d"], 0, &[])?;
    fixture.cluster.saturnctl(0, &["archive", "save"])?;
    fixture.cluster.finish().await?;

    let mut restored = Fixture::start(options()).await?;
    restored.cluster.tolerate(LogTolerance::Warnings);
    restored.cluster.saturnctl(0, &["archive", "restore", "--yes"])?;
    restored.check("sum(count_over_time(orders[70d]))", restored.today, "57700").await?;
    restored.cluster.finish().await
}

#[tokio::test]
async fn raw_samples_replace_only_their_own_downsampled_data() -> Result<()> {
    let intervals = vec![("maintenance", Duration::from_millis(200))];
    let fixture = Fixture::start(ClusterOptions { nodes: 1, intervals, ..ClusterOptions::default() }).await?;
    let endpoint = fixture.cluster.endpoint(0, TENANT);
    let stored = async || {
        anyhow::Ok(
            endpoint.query("orders[2d]", fixture.day(39)).await?.series()[0]["values"]
                .as_array()
                .unwrap()
                .len(),
        )
    };
    fixture.block(1, &ones(fixture.day(40), 0..1440), json!({}))?;
    fixture.import(&["--force"], 0, &[])?;
    eventually("the day is downsampled", Duration::from_secs(60), async || {
        Ok((stored().await? < 1440).then_some(()))
    })
    .await?;

    let hourly = fixture.block(
        1,
        &[hourly_aggregates(fixture.day(900))],
        json!({"downsample": {"resolution": HOUR_MS}}),
    )?;
    fixture.import(&["--end=-100d"], 1, &["keeps downsampled data for 730d"])?;
    fixture.run(&["tenant", "set", "retention=forever"], 0, &[])?;
    fixture.import(&[], 0, &["imported 2880 "])?;
    fixture.cluster.flush_and_compact().await?;
    ensure!(stored().await? == 1440);

    std::fs::remove_dir_all(hourly)?;
    fixture.block(1, &ones(fixture.day(900) + 7, 100..200), json!({}))?;
    fixture.import(&[], 0, &["imported 1440 ", "skipped 100 samples"])?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn a_damaged_block_and_a_missing_day_are_named() -> Result<()> {
    let fixture = Fixture::single().await?;
    let blocks = [2, 3, 4].map(|ago| fixture.block(3, &ones(fixture.day(ago), 0..100), json!({})).unwrap());
    flip_bit(&blocks[1].join("chunks/000001"), 20)?;
    fixture.import(&[], 1, &["imported 800 ", &blocks[1].display().to_string(), "a chunk is damaged"])?;
    fixture.run(&["import", "status"], 0, &["failed", "a chunk is damaged"])?;

    // The saved progress still counts the deleted day as imported.
    flip_bit(&blocks[1].join("chunks/000001"), 20)?;
    let form = [("match[]", "orders".to_owned()), ("end", (fixture.day(3) / 1000 - 1).to_string())];
    fixture
        .cluster
        .endpoint(0, TENANT)
        .post_form("/api/v1/admin/tsdb/delete_series", &form)
        .await?
        .check(204, "")?;
    let missing = format!("{}: Saturn lacks 300 samples: 300 of orders", fixture.date(4));
    fixture.import(&[], 3, &["resuming", &missing])?;
    fixture.import(&["--verify-only"], 3, &["found 600 ", &missing])?;

    fixture.import(&[], 0, &["imported 900 "])?;
    fixture.check("sum(count_over_time(orders[5d]))", fixture.today, "900").await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn history_has_its_own_limits_and_parts_cover_all_of_it() -> Result<()> {
    let fixture = Fixture::single().await?;
    fixture.block(6000, &ones(fixture.day(3), 0..1), json!({}))?;
    fixture.block(10, &ones(fixture.day(17), 0..1), json!({}))?;
    fixture.run(
        &["tenant", "set", "series_max=10", "write_body_bytes_max=300000", "import_series_per_day_max=1000"],
        0,
        &[],
    )?;
    fixture.import(&["--last=5d"], 3, &["err-saturn-import-series-limit"])?;

    fixture.run(&["tenant", "unset", "import_series_per_day_max"], 0, &[])?;
    for part in ["--part=0", "--part=1"] {
        fixture.import(&["--parts=2", part], 0, &[])?;
    }
    fixture.check("sum(count_over_time(orders[20d]))", fixture.today, "6010").await?;

    fixture.run(&["tenant", "set", "import_rate=1"], 0, &[])?;
    fixture.import(&["--retry-for=100ms", "--parallel=1"], 1, &["(import_rate)"])?;

    let live = Series::new(&[("__name__", "live")], &[(now_ms(), 1.0)]);
    fixture.cluster.endpoint(0, TENANT).write(&[live]).await?.check(204, "")?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn a_live_sample_stays_although_a_replica_has_missed_it() -> Result<()> {
    let mut fixture = Fixture::start(ClusterOptions { nodes: 3, ..ClusterOptions::default() }).await?;
    fixture.cluster.tolerate(LogTolerance::Warnings);
    fixture.block(1, &ones(fixture.day(3), 0..100), json!({}))?;

    fixture.cluster.terminate(0).await?;
    let live = Series::new(&[("__name__", "orders"), ("n", &"0".repeat(100))], &[(fixture.day(3), 0.5)]);
    fixture.cluster.endpoint(1, TENANT).write(&[live]).await?.check(204, "")?;
    fixture.cluster.restart(0).await?;

    // The results cache has the first result.
    let endpoint = fixture.cluster.endpoint(0, TENANT);
    let sums = async || {
        endpoint
            .query_range("sum_over_time(orders[2d])", fixture.day(2), fixture.day(2) + HOUR_MS, HOUR_MS)
            .await
    };
    ensure!(sums().await?.series()[0]["values"][0][1] == "0.5");
    fixture.import(&[], 0, &["imported 100 "])?;
    ensure!(sums().await?.series()[0]["values"][0][1] == "99.5");
    fixture.cluster.finish().await
}

#[tokio::test]
async fn a_replacement_leaves_the_samples_of_the_source_and_can_be_repeated() -> Result<()> {
    let mut fixture = Fixture::start(ClusterOptions { nodes: 3, ..ClusterOptions::default() }).await?;
    fixture.cluster.tolerate(LogTolerance::Warnings);
    let start = fixture.day(4);
    let stored = |number: usize, offset_ms: i64| {
        let samples =
            Vec::from_iter((0..3 * 1440).map(|minute| (start + minute * MINUTE_MS + offset_ms, 5.0)));
        Series::new(&[("__name__", "orders"), ("n", &format!("{number:0100}"))], &samples)
    };
    // The source has the timestamps of the first series, which include two midnights, and lacks the third.
    let live = [stored(0, 0), stored(1, 40_000), stored(2, 0)];
    fixture.cluster.endpoint(0, TENANT).write(&live).await?.check(204, "")?;
    fixture.block(2, &ones(start, 0..3 * 1440), json!({}))?;

    fixture.import(&["--replace", "--verify-only"], 3, &["lacks 2880 samples"])?;
    fixture.cluster.terminate(2).await?;
    fixture.import(&["--replace"], 0, &["imported 8640 ", "replaced 8639 "])?;
    fixture.cluster.restart(2).await?;

    for flags in [&["--replace"][..], &[], &["--replace", "--verify-only"]] {
        fixture.import(flags, 0, &[])?;
        for (number, expected) in [(0, "1440"), (1, "1440"), (2, "7200")] {
            let series = format!(r#"orders{{n="{number:0100}"}}"#);
            fixture.check(&format!("sum_over_time({series}[1d])"), fixture.day(2), expected).await?;
        }
        fixture.check("sum(orders)", fixture.day(2), "7").await?;
        fixture.cluster.flush_and_compact().await?;
    }
    fixture.cluster.finish().await
}

#[tokio::test]
async fn a_file_fills_gaps_like_other_sources() -> Result<()> {
    let fixture = Fixture::single().await?;
    fixture.block(1, &ones(fixture.day(3), 0..50), json!({}))?;
    fixture.import(&["--match=orders", "--match=refunds"], 0, &["no series that match refunds"])?;

    let line =
        |minute: i64| format!("orders{{n=\"{:0100}\"}} 2 {}\n", 0, fixture.day(3) / 1000 + 60 * minute - 20);
    let file = fixture.cluster.dir().join("orders.txt").display().to_string();
    std::fs::write(&file, (1..100).rev().map(line).collect::<String>() + "# EOF\n")?;
    for (flags, expected) in [(&[][..], "148"), (&["--replace"], "198")] {
        fixture.run(&[&["import", "openmetrics", &file], flags].concat(), 0, &[])?;
        fixture.check("sum_over_time(orders[2d])", fixture.day(2), expected).await?;
    }
    fixture.cluster.finish().await
}

#[tokio::test]
async fn replicas_that_are_imported_at_once_count_once() -> Result<()> {
    let fixture = Fixture::start(ClusterOptions { nodes: 3, ..ClusterOptions::default() }).await?;
    let blocks = [0, 7000]
        .map(|offset| fixture.block(200, &ones(fixture.day(3) + offset, 0..1440), json!({})).unwrap());

    let imports = [0, 1].map(|node| {
        fixture.cluster.spawn_saturnctl(
            node,
            &["import", "prometheus-blocks", blocks[node].to_str().unwrap(), "--tenant", TENANT],
        )
    });
    for import in imports {
        import.await??;
    }
    fixture.check("sum(count_over_time(orders[5d]))", fixture.today, "288000").await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn a_rounded_counter_that_is_idle_for_days_has_no_reset() -> Result<()> {
    let fixture = Fixture::single().await?;
    let now = now_ms();
    let idle = |hours: std::ops::Range<i64>, value| {
        [Series::new(
            &[("__name__", "seconds_sum")],
            &Vec::from_iter(hours.map(|hour| (now + hour * HOUR_MS, value))),
        )]
    };
    fixture.cluster.endpoint(0, "old").write(&idle(-400..0, 0.8)).await?.check(204, "")?;
    fixture.cluster.endpoint(0, TENANT).write(&idle(-3..1, 0.1 + 0.7)).await?.check(204, "")?;

    fixture.run(
        &["import", "victoriametrics", &format!("{}/t/old", fixture.cluster.url(0)), "--last=20d"],
        0,
        &["imported 400 "],
    )?;
    fixture.check("changes(seconds_sum[20d])", now, "0").await?;
    fixture.cluster.finish().await
}

#[tokio::test]
async fn other_metrics_in_saturn_do_not_make_the_verification_read_a_day_again() -> Result<()> {
    let fixture = Fixture::single().await?;
    for (tenant, metric) in [("old", "orders"), ("old", "refunds"), (TENANT, "recorded")] {
        let series = Series::new(&[("__name__", metric)], &[(fixture.day(3), 1.0)]);
        fixture.cluster.endpoint(0, tenant).write(&[series]).await?.check(204, "")?;
    }

    let source = format!("{}/t/old", fixture.cluster.url(0));
    fixture.run(&["import", "prometheus", &source, "--last=5d"], 0, &["imported 2 "])?;
    let metrics = fixture.cluster.endpoint(0, TENANT).get("/metrics", &[]).await?;
    metrics.check(200, "saturn_import_batches_total{outcome=\"accepted\"} 1\n")?;
    fixture.cluster.finish().await
}

mod system {
    use super::*;

    #[tokio::test]
    async fn a_block_of_several_days_is_read_from_a_bucket() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let store = ObjectStore::start(dir.path()).await?;
        let fixture = Fixture::start(ClusterOptions {
            nodes: 1,
            environment: store.environment(),
            ..ClusterOptions::default()
        })
        .await?;
        let block = fixture.block(
            5,
            &ones(fixture.day(9), 0..6 * 1440),
            json!({"labels": {"__org_id__": "shop"}}),
        )?;
        for file in ["index", "chunks/000001", "meta.json"] {
            let url = format!(
                "http://{}/{}/shop/{}/{file}",
                store.address(),
                ObjectStore::BUCKET,
                block.file_name().unwrap().display()
            );
            let request = reqwest::Client::new().put(url).header("content-type", "application/octet-stream");
            request.body(std::fs::read(block.join(file))?).send().await?.error_for_status()?;
        }

        fixture.run(
            &["import", "prometheus-blocks", &format!("s3://{}/shop", ObjectStore::BUCKET)],
            0,
            &["imported 43200 "],
        )?;
        fixture.check("sum(count_over_time(orders[10d]))", fixture.today, "43200").await?;
        fixture.cluster.finish().await
    }
}
