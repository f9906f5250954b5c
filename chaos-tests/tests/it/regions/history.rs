//! Tests that a standby gets all of a tenant's history, and what that costs.

use std::path::Path;

use anyhow::{Result, ensure};
use saturn_chaos_tests::now_ms;
use saturn_chaos_tests::remote_write::{Series, compress, encode_labels, put_exemplar, put_series};
use saturn_chaos_tests::workload::{DAY_MS, HOUR_MS, MINUTE_MS, Workload, deliver, write_requests};
use serde_json::Value;

use super::pair::{
    Pair, Region, SPIKY_TOTALS, day, minutes, spiky_day, spiky_totals, wait_until_downsampled,
};
use super::write;

async fn exemplars_and_metadata(region: &Region) -> Result<[Value; 2]> {
    let endpoint = region.endpoint();
    Ok([
        endpoint.data("/api/v1/query_exemplars", &[("query", "traced")]).await?,
        endpoint.data("/api/v1/metadata", &[]).await?,
    ])
}

async fn write_exemplar(region: &Region, trace: &str) -> Result<()> {
    let labels = encode_labels(&[("__name__".to_owned(), "traced".to_owned())]);
    let sample = (now_ms(), 1.0);
    let mut request = Vec::new();
    put_series(&mut request, &labels, &[sample]);
    put_exemplar(&mut request, &labels, trace, sample);
    region.endpoint().write_body(compress(&request)).await?.check(204, "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiers_exemplars_and_metadata_are_copied() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let old = day(10);
    eu.set("retention=3d retention_30m=90d").await?;
    eu.write(spiky_day(old)).await?;
    wait_until_downsampled(&eu.cluster, &eu.endpoint(), old).await?;
    write_exemplar(eu, "first").await?;
    let text = "# HELP queue Waiting orders.\n# TYPE queue gauge\nqueue 3\n";
    eu.endpoint().send(eu.endpoint().request("POST", "/metrics/job/shop")?.body(text)).await?;

    pair.replicate().await?;
    ensure!(spiky_totals(&us.endpoint(), old).await? == SPIKY_TOTALS);

    // A late sample in the downsampled day is compacted into it while the standby is away.
    pair.set_cut(true);
    eu.write(Series::new(&[("__name__", "orders")], &[(old + DAY_MS - 1, 32.0)])).await?;
    eu.cluster.flush_and_compact().await?;
    write_exemplar(eu, "second").await?;
    pair.set_cut(false);
    us.catch_up().await?;

    ensure!(spiky_totals(&us.endpoint(), old).await? == ["5761", "24800"]);
    let copied = exemplars_and_metadata(us).await?;
    ensure!(copied == exemplars_and_metadata(eu).await?, "{copied:?}");
    ensure!(
        copied[0].to_string().contains("second") && copied[1].to_string().contains("Waiting"),
        "{copied:?}"
    );
    pair.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn series_that_have_ended_are_not_subject_to_limits() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    let pods = |name: &str, time_ms: i64, count: usize| {
        let pod = |number| {
            Series::new(&[("__name__", name), ("pod", &format!("{time_ms}-{number}"))], &[(time_ms, 1.0)])
        };
        Vec::from_iter((0..count).map(pod))
    };
    for time_ms in [day(3), now_ms() - 5 * HOUR_MS, now_ms() - 90 * MINUTE_MS] {
        write(&eu.endpoint(), &pods("ended", time_ms, 600)).await?;
    }
    eu.write(Series::new(&[("__name__", "ended"), ("long", &"x".repeat(200))], &[(day(3), 1.0)])).await?;
    us.set("series_max=500 label_value_bytes_max=100").await?;

    pair.replicate().await?;
    write(&eu.endpoint(), &pods("live", now_ms(), 150)).await?;
    us.catch_up().await?;
    ensure!([us.count("ended").await?, us.count("live").await?] == [1801, 150]);
    pair.finish().await
}

/// The size of the tables with the samples and the index.
fn table_bytes(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() && !path.to_string_lossy().ends_with("raft") {
            bytes += table_bytes(&path)?;
        } else if path.extension().is_some_and(|extension| extension == "sst") {
            bytes += path.metadata()?.len();
        }
    }
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_traffic_is_in_proportion_to_what_the_standby_lacks() -> Result<()> {
    let pair = Pair::start().await?;
    let Pair { eu, us } = &pair;
    eu.set("retention=3d retention_30m=90d write_rate_max=unlimited").await?;
    for ago in [6, 2] {
        let times = day(ago)..day(ago) + 3 * HOUR_MS;
        let workload = Workload { seed: 1, scale: 0.01, times: times.clone(), history_days: 0 };
        deliver(&[eu.endpoint()], &write_requests(&workload.series(|_| true), times, None)).await?;
    }
    eu.write(spiky_day(day(6))).await?;
    wait_until_downsampled(&eu.cluster, &eu.endpoint(), day(6)).await?;
    eu.cluster.flush_and_compact().await?;
    let on_disk = table_bytes(&eu.cluster.nodes()[0].data_dir)?;

    eu.write(minutes("recent", now_ms() - 30 * MINUTE_MS, 29)).await?;
    pair.replicate().await?;
    let first_copy = pair.data_bytes();
    for ago in [6, 2] {
        let query = "sum(count_over_time(http_requests_total[1d] offset -1d))";
        let [own, copied] = [eu, us].map(Region::endpoint);
        ensure!(
            own.query(query, day(ago)).await?.single()? == copied.query(query, day(ago)).await?.single()?
        );
    }

    // The standby begins with a verification of its own.
    us.verify().await?;
    let before = pair.data_bytes();
    ensure!(us.verify().await? == 0, "the copies are equal");
    let verification = pair.data_bytes() - before;
    println!("on disk: {on_disk} bytes; first copy: {first_copy}; verification: {verification}");
    ensure!(first_copy <= 2 * on_disk && verification * 100 < on_disk);

    let sent_samples = async || {
        let metrics = eu.endpoint().get("/metrics", &[]).await?.text;
        anyhow::Ok(
            metrics
                .lines()
                .find(|line| line.starts_with("saturn_region_sent_samples_total"))
                .map(str::to_owned),
        )
    };
    let before = sent_samples().await?;
    let neighbor = eu.cluster.endpoint(0, "neighbor");
    for time_ms in [day(6), day(2), now_ms() - 20 * MINUTE_MS] {
        write(
            &neighbor,
            &Vec::from_iter((0..20).map(|number| minutes(&format!("late_{number}"), time_ms, 5))),
        )
        .await?;
    }
    us.catch_up().await?;
    ensure!(
        before.is_some() && sent_samples().await? == before,
        "another tenant's samples have made it send its own"
    );
    pair.finish().await
}
