//! Tests the rule editor and the recording rules of Grafana.
//!
//! The stand-in follows `pkg/services/ngalert` of Grafana: the types of `api/tooling/definitions/cortex-ruler.go`, which
//! `yamlExtractor` in `api/util.go` decodes strictly, and the requests of `api/lotex_ruler.go`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{Cluster, Endpoint, HttpResponse, now_ms};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::set_rules;

/// The keys that Grafana 9 and all later versions know.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Group {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    source_tenants: Vec<String>,
    rules: Vec<BTreeMap<String, Value>>,
}

struct Grafana(Endpoint);

impl Grafana {
    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let response = self.0.get(&format!("/config/v1/rules{path}"), &[("subtype", "mimir")]).await?;
        response.check(200, "")?;
        Ok(serde_saphyr::from_str(&response.text)?)
    }

    async fn save(&self, namespace: &str, group: &Group) -> Result<HttpResponse> {
        let request = self.0.request("POST", &format!("/config/v1/rules/{namespace}?subtype=mimir"))?;
        self.0.send(request.body(serde_json::to_string(group)?)).await
    }
}

fn with_hidden_settings(name: &str) -> Value {
    json!({
        "name": name,
        "interval": "2m",
        "alert_interval": "30s",
        "query_offset": "1m",
        "eval_offset": "10s",
        "limit": 100,
        "labels": {"team": "shop"},
        "partial_response_strategy": "warn",
        "external_labels": {"site": "eu"},
        "input_filter": "{site=\"eu\"}",
        "alert_relabel_configs": [{"action": "labeldrop", "regex": "pod"}],
        "shadow": true,
        "rules": [{"alert": "Down", "expr": "up == 0", "for": "5m"}, {"record": "all:up", "expr": "sum(up)"}],
    })
}

async fn stored(endpoint: &Endpoint, path: &str) -> Result<Value> {
    Ok(serde_saphyr::from_str(&endpoint.get(&format!("/config/v1/rules/{path}"), &[]).await?.text)?)
}

#[tokio::test]
async fn a_group_keeps_its_settings_when_it_is_edited_or_moved() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let grafana = Grafana(cluster.endpoint(0, "shop"));
    set_rules(&endpoint, "old", &with_hidden_settings("web").to_string()).await?;
    let mut expected = stored(&endpoint, "old/web").await?;
    ensure!(expected["shadow"] == true, "{expected}");

    grafana.read::<BTreeMap<String, Vec<Group>>>("").await?;
    grafana.read::<BTreeMap<String, Vec<Group>>>("/old").await?;
    let mut group: Group = grafana.read("/old/web").await?;
    group.rules[0].insert("expr".into(), "up < 1".into());
    group.interval = Some("3m".into());
    grafana.save("old", &group).await?.check(202, "")?;
    expected["rules"][0]["expr"] = "up < 1".into();
    expected["interval"] = "3m".into();
    ensure!(stored(&endpoint, "old/web").await? == expected);

    group.name = "front".into();
    grafana.save("new", &group).await?.check(202, "")?;
    expected["name"] = "front".into();
    ensure!(stored(&endpoint, "new/front").await? == expected);

    // Now two groups have these rules, and only one is a shadow.
    set_rules(&endpoint, "old", &serde_json::to_string(&Group { name: "web".into(), ..group.clone() })?)
        .await?;
    grafana
        .save("third", &Group { name: "back".into(), ..group.clone() })
        .await?
        .check(409, "different settings")?;
    grafana.save("third", &group).await?.check(202, "")?;
    ensure!(stored(&endpoint, "third/front").await? == expected);

    // Another team's rules with the same names and expressions are a new group.
    group.rules[0].insert("labels".into(), json!({"team": "mail"}));
    grafana.save("mail", &group).await?.check(202, "")?;
    ensure!(stored(&endpoint, "mail/front").await? == serde_json::to_value(&group)?);
    cluster.finish().await
}

/// `RulesTable.tsx` shows a running rule that the list lacks as being deleted.
#[tokio::test]
async fn generated_groups_are_listed_but_not_editable() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let slo = "{version: prometheus/v1, service: web, slos: [{name: up, objective: 95, alerting: {name: Errors}, \
               sli: {raw: {error_ratio_query: 'max(max_over_time(load[{{.window}}]))'}}}]}";
    endpoint.send(endpoint.request("POST", "/api/v1/slos")?.body(slo)).await?.check(200, "")?;
    ensure!(endpoint.get("/config/v1/rules", &[]).await?.text == "{}\n");

    let grafana = Grafana(endpoint);
    let listed: BTreeMap<String, Vec<Group>> = grafana.read("").await?;
    let (namespace, groups) = listed.first_key_value().context("no group is listed")?;
    ensure!(groups[0].rules.iter().any(|rule| rule.get("alert") == Some(&"Errors".into())), "{groups:?}");
    grafana.save(namespace, &groups[0]).await?.check(400, "saturnctl slo")?;
    cluster.finish().await
}

#[tokio::test]
async fn recording_rules_write_to_the_tenant_of_the_documented_url() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let manual = std::fs::read_to_string("../docs/query/grafana.md")?;
    let base =
        manual.split('`').find(|code| code.starts_with("/t/")).context("no URL")?.replace("TENANT", "shop");

    // `getRemoteWriteURL` in `writer/datasourcewriter.go` drops any other path.
    let path = format!("{}/api/v1/push", base.strip_suffix("/prometheus").unwrap_or_default());
    let endpoint = Endpoint::plain(&cluster.url(0));
    let body = compress(&encode(&[Series::new(&[("__name__", "recorded")], &[(now_ms(), 7.0)])]));
    endpoint.send(endpoint.request("POST", &path)?.body(body)).await?.check(204, "")?;

    endpoint.get(&format!("{base}/api/v1/query"), &[("query", "recorded")]).await?.check(200, "\"7\"")?;
    ensure!(cluster.endpoint(0, "shop").query("recorded", now_ms()).await?.single()? == "7");
    cluster.finish().await
}
