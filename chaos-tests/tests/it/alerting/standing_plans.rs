//! Tests that rules with standing plans record what their queries return, while series come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, eventually, now_ms};
use saturn_model::STALE_NAN_BITS;
use serde_json::json;

use super::set_rules;

const LIMIT: Duration = Duration::from_secs(90);
const QUERY: &str = "sum by (pod) (load) * on (pod) group_left (node) placed";

/// The value of `joined` for each pod and node.
async fn recorded(endpoint: &Endpoint) -> Result<BTreeMap<String, String>> {
    let response = endpoint.query("joined", now_ms()).await?;
    let entry = |series: &serde_json::Value| {
        let [pod, node] = ["pod", "node"].map(|name| series["metric"][name].as_str());
        Some((format!("{}@{}", pod?, node?), series["value"][1].as_str()?.to_owned()))
    };
    response.series().iter().map(entry).collect::<Option<_>>().context("a label is missing")
}

async fn until_recorded(endpoint: &Endpoint, expected: &[(&str, &str)]) -> Result<()> {
    eventually(&format!("{expected:?} are recorded"), LIMIT, async || {
        let found = recorded(endpoint).await?;
        ensure!(
            found.iter().map(|(key, value)| (&**key, &**value)).eq(expected.iter().copied()),
            "{found:?}"
        );
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn plans_follow_new_moved_and_ended_series_and_leave_errors_to_the_ordinary_query() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let endpoint = cluster.endpoint(0, "team");
    let write = async |samples: &[(&str, &str, &str, f64)]| {
        let series = samples.iter().map(|(name, pod, node, value)| {
            Series::new(&[("__name__", name), ("node", node), ("pod", pod)], &[(now_ms(), *value)])
        });
        endpoint.write(&Vec::from_iter(series)).await?.check(204, "")
    };
    let stale = f64::from_bits(STALE_NAN_BITS);
    write(&[("load", "a", "x", 1.0), ("load", "a", "y", 2.0), ("placed", "a", "x", 1.0)]).await?;
    let group = json!({"name": "g", "interval": "1s", "rules": [{"record": "joined", "expr": QUERY}]});
    set_rules(&endpoint, "ns", &group.to_string()).await?;
    until_recorded(&endpoint, &[("a@x", "3")]).await?;

    write(&[("load", "b", "x", 5.0), ("placed", "b", "x", 1.0), ("load", "a", "y", stale)]).await?;
    until_recorded(&endpoint, &[("a@x", "1"), ("b@x", "5")]).await?;
    write(&[("placed", "b", "x", stale), ("placed", "b", "y", 1.0)]).await?;
    until_recorded(&endpoint, &[("a@x", "1"), ("b@y", "5")]).await?;
    let mut uses = 0;
    for node in 0..3 {
        uses +=
            cluster.endpoint(node, "team").own_metric("saturn_query_frontend_standing_queries_total").await?;
    }
    ensure!(uses >= 3, "{uses}");

    write(&[("placed", "b", "x", 1.0)]).await?;
    let has_error =
        async || endpoint.get("/api/v1/rules", &[]).await?.check(200, "found duplicate series").map(Some);
    eventually("the rule fails as its query does", LIMIT, has_error).await?;
    write(&[("placed", "b", "y", stale)]).await?;
    until_recorded(&endpoint, &[("a@x", "1"), ("b@x", "5")]).await?;
    cluster.finish().await
}
