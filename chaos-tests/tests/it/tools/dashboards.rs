//! Tests that the API and `saturnctl` import dashboard files in the same way.

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::Cluster;
use serde_json::{Value, json};

#[tokio::test]
async fn a_file_gives_the_same_dashboard_and_report_everywhere() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let [api, cli] = ["api", "cli"].map(|tenant| cluster.endpoint(0, tenant));
    let panel = json!({"type": "graph", "title": "Orders", "invented": 1, "targets": [{"expr": "orders"}]});
    let spec = json!({"title": "Old", "rows": [{"panels": [panel]}]});
    let resource = json!({"apiVersion": "dashboard.grafana.app/v1", "kind": "Dashboard", "metadata": {"name": "old"}, "spec": spec});
    let [good, bad] = ["good.json", "bad.json"].map(|name| cluster.dir().join(name).display().to_string());
    std::fs::write(&good, resource.to_string())?;
    std::fs::write(&bad, r#"{"title": "Broken", "panels": 3}"#)?;

    let error = cluster
        .saturnctl(0, &["dashboard", "load", &good, &bad, "--tenant", "cli"])
        .err()
        .context("loaded")?;
    ensure!(format!("{error:#}").contains("bad.json: invalid dashboard: panels must be a list"), "{error:#}");
    let mut reports = Vec::new();
    for path in ["/api/v1/check_dashboard", "/api/v1/dashboards"] {
        for endpoint in [&api, &cli] {
            endpoint.get("/api/v1/dashboards/old", &[]).await?.check(404, "")?;
        }
        api.post_json(path, &json!({"title": "a", "widgets": []})).await?.check(400, "Datadog")?;
        reports
            .push(serde_json::from_str::<Value>(&api.post_json(path, &resource).await?.text)?["data"].take());
    }
    for command in [&["check"][..], &["load", "--tenant", "cli"]] {
        let output = cluster.saturnctl(0, &[&["dashboard"], command, &[&good, "-o", "json"]].concat())?;
        reports.push(serde_json::from_str::<Value>(&output)?[0].take());
    }
    let issues = json!([{"message": "The option invented is ignored.", "locations": ["Orders"], "count": 1}]);
    for report in reports {
        assert_eq!(json!([report["uid"], report["panels"], report["issues"]]), json!(["old", 1, issues]));
    }
    for endpoint in [&api, &cli] {
        assert_eq!(endpoint.data("/api/v1/dashboards/old", &[]).await?["dashboard"]["rows"], spec["rows"]);
        let converted = endpoint.data("/api/v1/dashboards/old", &[("convert", "true")]).await?;
        assert_eq!(converted["dashboard"]["panels"][0]["type"], "timeseries");
    }
    cluster.saturnctl(0, &["dashboard", "load", &good, "--folder", "Shop", "--tenant", "cli"])?;
    assert_eq!(cli.data("/api/v1/dashboards", &[]).await?["dashboards"][0]["folder"], "Shop");
    cluster.finish().await
}
