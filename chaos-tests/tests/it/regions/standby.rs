//! Tests that a standby becomes equal to its primary, whatever happens to either of them.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{NativeHistogram, Series, compress, put_histograms};
use saturn_chaos_tests::{ClusterOptions, Endpoint, TwoRegions, eventually, in_private_network, now_ms};
use serde_json::{Value, json};

use super::{EVERYTHING, LIMIT, TENANT, check_equal, options, query_all, write};
use crate::alerting::set_rules;

const HOUR_MS: i64 = 3_600_000;
const SILENCES: &str = "/alertmanager/api/v2/silences";

/// A sample of 40 series at each of these times.
fn samples(times: &[i64]) -> Vec<Series> {
    let series = |id: i64| {
        let samples: Vec<_> = times.iter().map(|time| (*time, (time % 9973 * id) as f64 / 7.0)).collect();
        Series::new(&[("__name__", "load"), ("id", &id.to_string())], &samples)
    };
    (0..40).map(series).collect()
}

async fn delete(regions: &TwoRegions, selector: &str) -> Result<()> {
    let cluster = &regions.clusters[0];
    let operator =
        cluster.endpoint(0, TENANT).with_header("Authorization", &cluster.operator_authorization()?);
    eventually("a deletion", LIMIT, async || {
        operator
            .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", selector.to_owned())])
            .await?
            .check(204, "")
            .map(Some)
    })
    .await
}

/// Stores a rule group, a dashboard and a silence with this name.
async fn add_documents(endpoint: &Endpoint, name: &str) -> Result<()> {
    set_rules(endpoint, name, "{name: g, rules: [{alert: Never, expr: absent(vector(1))}]}").await?;
    endpoint
        .post_json("/api/v1/dashboards", &json!({"uid": name, "title": name, "panels": []}))
        .await?
        .check(200, "")?;
    let matchers = json!([{"name": "alertname", "value": name, "isRegex": false}]);
    let silence = json!({"matchers": matchers, "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z", "createdBy": "a", "comment": name});
    endpoint.post_json(SILENCES, &silence).await?.check(200, "")
}

async fn documents(endpoint: &Endpoint) -> Result<(String, Value, String)> {
    let rules = endpoint.get("/config/v1/rules", &[]).await?.text;
    Ok((rules, endpoint.data("/api/v1/dashboards", &[]).await?, endpoint.get(SILENCES, &[]).await?.text))
}

/// Kills each node of both regions in turn, and with it the leaders of its shards. `meanwhile` writes.
async fn kill_each_node(
    regions: &mut TwoRegions,
    meanwhile: impl AsyncFn(Endpoint) -> Result<()>,
) -> Result<()> {
    for node in 0..3 {
        regions.clusters.iter_mut().try_for_each(|cluster| cluster.kill9(node))?;
        meanwhile(regions.clusters[0].endpoint((node + 1) % 3, TENANT)).await?;
        let [eu, us] = &mut regions.clusters;
        tokio::try_join!(eu.restart(node), us.restart(node))?;
    }
    Ok(())
}

#[test]
fn the_standby_equals_its_primary_after_a_partition() -> Result<()> {
    in_private_network(async |network| {
        let mut regions = TwoRegions::start(&network, [options(), options()]).await?;
        let ([eu, us], began) =
            (regions.clusters.each_ref().map(|cluster| cluster.endpoint(0, TENANT)), now_ms());
        write(&eu, &samples(&[began - 50 * HOUR_MS, began - 5 * HOUR_MS, began - 1000])).await?;
        let mut request = Vec::new();
        let histogram = NativeHistogram {
            timestamp_ms: began,
            count: 3.0,
            sum: 2.5,
            buckets: vec![1.0, 2.0],
            ..NativeHistogram::default()
        };
        put_histograms(&mut request, &[("__name__", "latency")], &[(began - 1, f64::INFINITY)], &[histogram]);
        eu.write_body(compress(&request)).await?.check(204, "")?;
        add_documents(&eu, "first").await?;
        regions.clusters[0].saturnctl(0, &["region", "replicate", TENANT, "--to", "us"])?;
        regions.wait_until_replicated(1).await?;
        ensure!(
            check_equal(&eu, &us, EVERYTHING).await? == 122
                && documents(&eu).await? == documents(&us).await?
        );
        us.write(&samples(&[began])).await?.check(503, "err-saturn-region-standby")?;
        ensure!(
            add_documents(&us, "own")
                .await
                .is_err_and(|error| error.to_string().contains("err-saturn-region-standby"))
        );

        // Samples in a live minute: newer and older than the last one of their series.
        write(&eu, &samples(&[began - 999, began - 1001])).await?;
        regions.wait_until_replicated(1).await?;
        ensure!(check_equal(&eu, &us, EVERYTHING).await? == 202);
        for endpoint in [&eu, &us] {
            let counted = query_all(
                endpoint,
                r#"count(count_over_time(load{__region__="eu"}[1h])) + count(count_over_time(load[1h]))"#,
            )
            .await?;
            ensure!(counted.complete()?.single()? == "80", "the copy counts too");
        }

        regions.network.set_cut(true);
        let copy = query_all(&us, "count(count_over_time(load[1h]))").await?;
        ensure!(
            copy.single()? == "40" && copy.warnings.concat().contains("its standby in region us"),
            "{copy:?}"
        );
        delete(&regions, r#"load{id=~"1.*"}"#).await?;
        // The same samples again, which the standby must not lose to the deletion.
        write(&eu, &samples(&[began - 5 * HOUR_MS, began - 1000])[10..12]).await?;
        add_documents(&eu, "second").await?;
        eu.delete("/config/v1/rules/first").await?.check(202, "")?;
        eu.delete("/api/v1/dashboards/first").await?;
        let late = async |endpoint| {
            write(&endpoint, &samples(&[now_ms() - 50 * HOUR_MS, now_ms() - 3 * HOUR_MS, now_ms()])[12..])
                .await
        };
        kill_each_node(&mut regions, late).await?;
        delete(&regions, r#"load{id="3"}"#).await?;
        regions.clusters[0].flush_and_compact().await?;
        regions.network.set_cut(false);

        // The leaders also change while the standby catches up.
        regions.clusters.iter_mut().try_for_each(|cluster| cluster.kill9(1))?;
        late(eu.clone()).await?;
        regions.wait_until_replicated(1).await?;
        // 28 series keep their 5 samples, 2 are written again, and 28 get 3 samples in each of 4 rounds.
        let count = check_equal(&eu, &us, EVERYTHING).await?;
        ensure!(count == 2 + 28 * 5 + 2 * 2 + 28 * 3 * 4, "{count} samples");
        let copied = documents(&us).await?;
        ensure!(
            copied == documents(&eu).await? && copied.0.contains("second") && !copied.0.contains("first"),
            "{copied:?}"
        );
        regions.finish().await
    })
}

/// After a forced promotion during a partition, both regions have accepted writes.
#[test]
fn two_primaries_with_different_shards_merge_their_samples() -> Result<()> {
    in_private_network(async |network| {
        let few_shards = || ClusterOptions { extra_args: vec!["--cluster.shards=4".into()], ..options() };
        let regions = TwoRegions::start(&network, [few_shards(), few_shards()]).await?;
        let ([eu, us], began) =
            (regions.clusters.each_ref().map(|cluster| cluster.endpoint(0, TENANT)), now_ms());
        regions.clusters[1].saturnctl(0, &["tenant", "set", "--tenant", TENANT, "shards=2"])?;
        regions.clusters[0].saturnctl(0, &["region", "replicate", TENANT, "--to", "us"])?;
        write(&eu, &samples(&[began - HOUR_MS])).await?;
        regions.wait_until_replicated(1).await?;

        regions.network.set_cut(true);
        let refused = regions.clusters[1].saturnctl(0, &["region", "failover", TENANT, "--yes"]);
        ensure!(refused.is_err_and(|error| format!("{error:#}").contains("--force")));
        regions.clusters[1].saturnctl(0, &["region", "failover", TENANT, "--yes", "--force"])?;
        write(&eu, &samples(&[began - 9 * HOUR_MS, began - 2])).await?;
        write(&us, &samples(&[began - 1])).await?;
        let operator =
            us.clone().with_header("Authorization", &regions.clusters[1].operator_authorization()?);
        operator
            .post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", r#"load{id="7"}"#.into())])
            .await?
            .check(204, "")?;
        regions.network.set_cut(false);

        regions.wait_until_replicated(0).await?;
        ensure!(check_equal(&eu, &us, EVERYTHING).await? == 39 * 4);
        eu.write(&samples(&[began])).await?.check(503, "use region us")?;
        let counted = query_all(
            &eu,
            r#"count(count_over_time(load{__region__="eu"}[1h])) + count(count_over_time(load[1h]))"#,
        )
        .await?;
        ensure!(counted.complete()?.single()? == "78", "the series keep their region");
        regions.finish().await
    })
}
