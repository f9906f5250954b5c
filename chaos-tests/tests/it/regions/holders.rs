//! Tests that queries across regions find a tenant's data wherever it is, and by the labels that they show.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, eventually, now_ms};
use serde_json::json;

use super::{LIMIT, TENANT, options, query_all, register, start_pair, start_region, write};

/// Waits until a query across regions is complete, and has this value.
async fn expect(cluster: &Cluster, query: &str, expected: &str) -> Result<()> {
    eventually(query, LIMIT, async || {
        let result = query_all(&cluster.endpoint(0, TENANT), query).await?.complete()?;
        ensure!(result.single()? == expected, "{result:?} instead of {expected}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_is_found_after_its_home_region_is_rebuilt_or_removed() -> Result<()> {
    const SUM: &str = "sum(last_over_time(load[1h]))";
    let (destroyed, us) = start_pair(options).await?;
    destroyed.finish().await?;

    let (eu, ap) = tokio::try_join!(start_region("eu", options()), start_region("ap", options()))?;
    register(&us, "eu", &eu).await?;
    register(&ap, "eu", &eu).await?;
    register(&ap, "us", &us).await?;
    for cluster in [&us, &ap] {
        let copy = query_all(&cluster.endpoint(0, TENANT), SUM).await?;
        ensure!(copy.single()? == "100" && copy.warnings.concat().contains("its standby"), "{copy:?}");
    }

    ap.saturnctl(0, &["region", "remove", "eu"])?;
    expect(&ap, &format!("absent({SUM})"), "1").await?;

    us.saturnctl(0, &["region", "failover", TENANT, "--yes", "--force"])?;
    expect(&ap, SUM, "100").await?;
    tokio::try_join!(eu.finish(), us.finish(), ap.finish()).map(drop)
}

#[tokio::test]
async fn a_stored_region_label_is_selected_and_grouped_under_its_other_name() -> Result<()> {
    let eu = start_region("eu", options()).await?;
    let endpoint = eu.endpoint(0, TENANT);
    let series = [("eu", 1.0), ("us", 50.0)].map(|(region, value)| {
        Series::new(&[("__name__", "x"), ("__region__", region)], &[(now_ms(), value)])
    });
    write(&endpoint, &series).await?;

    for (query, expected) in [
        ("x{original___region__='us'}", "50"),
        ("max(sum by (original___region__) (x))", "50"),
        ("sum by (__region__) (x)", "51"),
        ("sum without (original___region__) (x)", "51"),
        ("x and on (__region__, original___region__) x > 1", "50"),
        (
            "count(label_replace(x, 'r', '$1', 'original___region__', '(us)') and on (r) label_replace(vector(1), 'r', 'us', '', ''))",
            "1",
        ),
    ] {
        expect(&eu, query, expected).await?;
    }

    let list = async |path| endpoint.data(path, &[("regions", "*")]).await;
    ensure!(list("/api/v1/label/original___region__/values").await? == json!(["eu", "us"]));
    ensure!(list("/api/v1/labels").await? == json!(["__name__", "__region__", "original___region__"]));
    eu.finish().await
}
