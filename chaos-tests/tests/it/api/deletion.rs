//! Tests series deletion over HTTP. A deletion is immediate on all nodes, permanent and limited to one
//! tenant. It also applies to a replica that was down, and while shards move.

use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, NO_USAGE_SAMPLES, eventually, now_ms,
    placement,
};

const LIMIT: Duration = Duration::from_secs(30);
const DELETE: &str = "/api/v1/admin/tsdb/delete_series";
const CLEAN: &str = "/api/v1/admin/tsdb/clean_tombstones";

async fn cluster(nodes: usize) -> Result<Cluster> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let intervals = vec![NO_USAGE_SAMPLES];
    Cluster::start_with(ClusterOptions { nodes, extra_args, intervals, ..ClusterOptions::default() }).await
}

async fn delete(endpoint: &Endpoint, form: &[(&str, &str)]) -> Result<HttpResponse> {
    let form: Vec<(&str, String)> = form.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
    endpoint.post_form(DELETE, &form).await
}

async fn write(endpoint: &Endpoint, name: &str, samples: &[(i64, f64)]) -> Result<()> {
    let series = |i: u32| {
        // Each series has distinct values. Otherwise, all of them together would take only the space of one.
        let own: Vec<(i64, f64)> = samples.iter().map(|(t, v)| (*t, v * f64::from(i + 2).sqrt())).collect();
        Series::new(&[("__name__", name), ("i", &i.to_string())], &own)
    };
    let response = endpoint.write(&(0..40).map(series).collect::<Vec<_>>()).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

/// Returns the number of samples of a tenant's metric, as reported by each node.
async fn count(cluster: &Cluster, tenant: &str, name: &str, now: i64) -> Result<Vec<u64>> {
    let mut counts = Vec::new();
    for index in 0..cluster.size() {
        let query = format!("sum(count_over_time({name}[1h])) or vector(0)");
        let result = cluster.endpoint(index, tenant).query(&query, now).await?;
        counts.push(result.single()?.parse()?);
    }
    Ok(counts)
}

#[tokio::test]
async fn a_deletion_is_seen_at_once_everywhere_and_survives_sigkill() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let now = now_ms();
    // Use irregular values, so that they take up space.
    let noise = |i: i64| {
        f64::from_bits(0x3ff0_0000_0000_0000 | (i.unsigned_abs().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 12))
    };
    let samples: Vec<(i64, f64)> = (0..500).map(|i| (now - 600_000 + i * 1000, noise(i))).collect();
    for tenant in ["one", "two"] {
        for name in ["gone", "kept"] {
            write(&cluster.endpoint(0, tenant), name, &samples).await?;
        }
    }
    // Writes are acknowledged by two of three replicas. The third must have them before the deletion reaches
    // it.
    eventually("all replicas have all samples", LIMIT, async || {
        for index in 0..3 {
            let text = Endpoint::plain(&cluster.url(index)).get("/metrics", &[]).await?.text;
            ensure!(text.contains("saturn_storage_appended_samples_total 80000\n"), "node {index}");
        }
        Ok(Some(()))
    })
    .await?;
    let from = ((now - 600_000 + 100_000) / 1000).to_string();
    let response = delete(&cluster.endpoint(1, "one"), &[("match[]", "gone"), ("start", &from)]).await?;
    ensure!(response.status == 204 && response.text.is_empty(), "{response:?}");
    let left = count(&cluster, "one", "gone", now).await?;
    ensure!(left.iter().all(|n| *n == left[0] && (4000..=4040).contains(n)), "{left:?}");
    for (tenant, name) in [("one", "kept"), ("two", "gone"), ("two", "kept")] {
        ensure!(count(&cluster, tenant, name, now).await? == [20_000; 3], "{tenant} {name}");
    }

    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    eventually("complete answers after the start", LIMIT, async || {
        ensure!(count(&cluster, "one", "gone", now).await? == left);
        ensure!(count(&cluster, "two", "gone", now).await? == [20_000; 3]);
        Ok(Some(()))
    })
    .await?;

    // Samples written after a deletion are kept.
    write(&cluster.endpoint(2, "one"), "gone", &[(now, 1.0)]).await?;
    ensure!(count(&cluster, "one", "gone", now).await? == [left[0] + 40; 3]);

    for name in ["gone", "kept"] {
        let response = delete(&cluster.endpoint(0, "two"), &[("match[]", name)]).await?;
        ensure!(response.status == 204, "{response:?}");
    }
    let response = cluster.endpoint(0, "one").post_form(CLEAN, &[]).await?;
    ensure!(response.status == 204, "{response:?}");
    ensure!(count(&cluster, "one", "kept", now).await? == [20_000; 3]);
    ensure!(count(&cluster, "two", "kept", now).await? == [0; 3]);
    cluster.finish().await
}

/// Makes every node compare its shards with the other replicas and fetch the samples that it lacks.
async fn repair(cluster: &Cluster) -> Result<()> {
    // A shard whose record changes meanwhile is not compared.
    eventually("all is compared", LIMIT, async || {
        for index in 0..cluster.size() {
            cluster.saturnctl(index, &["repair"])?;
        }
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn replica_that_was_down_applies_deletions_before_it_serves() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let now = now_ms();
    let samples: Vec<(i64, f64)> = (1..=10).map(|i| (now - i * 60_000, 1.0)).collect();
    for name in ["gone", "kept"] {
        write(&cluster.endpoint(0, "one"), name, &samples).await?;
    }
    repair(&cluster).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9(2)?;
    let response = delete(&cluster.endpoint(0, "one"), &[("match[]", "gone")]).await?;
    ensure!(response.status == 204, "two of three are enough: {response:?}");
    // Samples written after the deletion are kept, although one replica has not seen the deletion yet.
    write(&cluster.endpoint(1, "one"), "gone", &[(now, 1.0)]).await?;
    cluster.restart(2).await?;
    eventually("all nodes answer the same", LIMIT, async || {
        ensure!(count(&cluster, "one", "gone", now).await? == [40; 3]);
        Ok(Some(()))
    })
    .await?;
    // The replica neither keeps the samples whose deletion it missed, nor copies them to the other replicas.
    repair(&cluster).await?;
    ensure!(count(&cluster, "one", "gone", now).await? == [40; 3]);
    ensure!(count(&cluster, "one", "kept", now).await? == [400; 3]);
    placement::settled_deletions(&cluster, 0).await?;
    cluster.kill9_all()?;
    cluster.restart_all().await?;
    eventually("complete answers after the start", LIMIT, async || {
        ensure!(count(&cluster, "one", "gone", now).await? == [40; 3]);
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn deletion_fails_without_a_quorum_and_succeeds_on_retry() -> Result<()> {
    let mut cluster = cluster(3).await?;
    let now = now_ms();
    write(&cluster.endpoint(0, "one"), "gone", &[(now - 1000, 1.0)]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9(1)?;
    cluster.kill9(2)?;
    let response = delete(&cluster.endpoint(0, "one"), &[("match[]", "gone")]).await?;
    ensure!(response.status == 503 && response.text.contains("repeat the request"), "{response:?}");
    ensure!(response.text.contains("could not commit the deletion"), "{response:?}");
    cluster.restart(1).await?;
    cluster.restart(2).await?;
    eventually("the repetition reaches all", LIMIT, async || {
        let response = delete(&cluster.endpoint(0, "one"), &[("match[]", "gone")]).await?;
        ensure!(response.status == 204, "{response:?}");
        Ok(Some(()))
    })
    .await?;
    eventually("complete answers", LIMIT, async || {
        ensure!(count(&cluster, "one", "gone", now).await? == [0; 3]);
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn deletions_are_limited_only_while_a_replica_is_down() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned(), "--cluster.shards=4".to_owned()];
    let options = ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    let (endpoint, now) = (cluster.endpoint(0, "one"), now_ms());
    write(&endpoint, "gone", &[(now - 1000, 1.0)]).await?;
    let delete_one = async |i: usize| delete(&endpoint, &[("match[]", &format!("gone{{i=\"{i}\"}}"))]).await;
    // A shard lists at most eight deletions.
    for response in futures::future::try_join_all((0..12).map(&delete_one)).await? {
        response.check(204, "")?;
    }
    for i in 12..24 {
        delete_one(i).await?.check(204, "")?;
    }
    ensure!(count(&cluster, "one", "gone", now).await? == [16; 3]);

    placement::settled_deletions(&cluster, 0).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9(2)?;
    for i in 24..32 {
        delete_one(i).await?.check(204, "")?;
    }
    delete_one(32).await?.check(503, "8 deletions are already waiting for a replica")?;
    cluster.finish().await
}

#[tokio::test]
async fn deletions_and_shard_moves_do_not_interfere() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned(), "--cluster.shards=16".to_owned()];
    let options = ClusterOptions { nodes: 3, zones: 3, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let now = now_ms();
    let samples: Vec<(i64, f64)> = (1..=500).map(|i| (now - i * 5000, 1.0)).collect();
    const ROUNDS: usize = 6;
    for round in 0..ROUNDS {
        write(&cluster.endpoint(0, "one"), &format!("gone_{round}"), &samples).await?;
    }
    write(&cluster.endpoint(0, "one"), "kept", &samples).await?;
    let moves = async |cluster: &Cluster| {
        let status = cluster.endpoint(0, "one").data("/api/v1/status/ring", &[]).await?;
        let number = |name: &str| status[name].as_u64().unwrap_or_default();
        anyhow::Ok(number("movesPlanned") + number("movesUnderWay"))
    };
    let fourth = cluster.add("zone-1");
    cluster.restart(fourth).await?;
    let mut met = 0;
    for round in 0..ROUNDS {
        let gone = format!("gone_{round}");
        met += moves(&cluster).await?;
        let response = delete(&cluster.endpoint(round % 3, "one"), &[("match[]", &gone)]).await?;
        ensure!(response.status == 204, "{response:?}");
        let left = count(&cluster, "one", &gone, now).await?;
        ensure!(left == [0; 4], "{gone}: {left:?}");
    }
    ensure!(met > 0, "no shard moved meanwhile");
    eventually("the shards have moved", LIMIT, async || {
        ensure!(moves(&cluster).await? == 0);
        Ok(Some(()))
    })
    .await?;
    repair(&cluster).await?;
    for round in 0..ROUNDS {
        ensure!(count(&cluster, "one", &format!("gone_{round}"), now).await? == [0; 4]);
    }
    ensure!(count(&cluster, "one", "kept", now).await? == [20_000; 4]);
    cluster.finish().await
}

#[tokio::test]
async fn invalid_requests_are_explained_and_admin_api_is_disabled_by_default() -> Result<()> {
    let open = cluster(1).await?;
    // Many short matchers are rejected too, because each shard would store them until all its replicas have
    // applied the deletion.
    let many = format!("m{{{}}}", vec!["a!=\"b\""; 1000].join(","));
    let wrong: [(&[(&str, &str)], &str); 5] = [
        (&[("match[]", &many)], "the selectors total"),
        (&[], "no match[] parameter provided"),
        (&[("match[]", "{")], "match[]"),
        (&[("match[]", "a"), ("start", "x")], "start"),
        (&[("match[]", "a"), ("start", "5"), ("end", "4")], "end timestamp must not be before start time"),
    ];
    for (form, text) in wrong {
        let response = delete(&open.endpoint(0, "one"), form).await?;
        ensure!(response.status == 400 && response.text.contains(text), "want {text:?}: {response:?}");
    }
    open.finish().await?;
    let shut = Cluster::start(1).await?;
    for path in [DELETE, CLEAN] {
        let response = shut.endpoint(0, "one").post_form(path, &[("match[]", "a".to_owned())]).await?;
        ensure!(response.status == 500 && response.text.contains("admin APIs disabled"), "{response:?}");
    }
    shut.finish().await
}
