//! Tests that recommendations respect what readers ask for, and that later readers learn what ingest rules remove.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use prost::Message as _;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, eventually, now_ms};
use saturn_formats::prometheus::remote_read::{LabelMatcher, Query, ReadRequest, ReadResponse};
use saturn_formats::snappy;
use saturn_model::Matcher;
use serde_json::{Value, json};

use crate::alerting::set_rules;

const LIMIT: Duration = Duration::from_secs(120);
const SCRAPE_MS: i64 = 5000;
const PODS: usize = 30;

/// The ways to read a selector.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Raw,
    Alert,
    FastAlert,
    Graph,
    FastGraph,
    LabelValues,
    Series,
    Export,
    Federation,
    Exemplars,
    Variable,
    AdHocFilter,
    Annotation,
    RemoteRead,
    Rule,
    OtherTenantsRule,
}

const KINDS: [Kind; 16] = [
    Kind::Raw,
    Kind::Alert,
    Kind::FastAlert,
    Kind::Graph,
    Kind::FastGraph,
    Kind::LabelValues,
    Kind::Series,
    Kind::Export,
    Kind::Federation,
    Kind::Exemplars,
    Kind::Variable,
    Kind::AdHocFilter,
    Kind::Annotation,
    Kind::RemoteRead,
    Kind::Rule,
    Kind::OtherTenantsRule,
];

/// The only reader of a metric. Its selector matches nothing until there are errors.
struct Reader {
    kind: Kind,
    metric: String,
    selector: String,
}

fn readers() -> Vec<Reader> {
    let mut all = Vec::new();
    for kind in KINDS {
        for shape in
            ["METRIC{code='500'}", "{__name__=~'METRIC.*',code=~'5..'}", "{of_METRIC='1',code='500'}"]
        {
            let metric = format!("m{}_total", all.len());
            // A template is searched for the names of metrics.
            if kind != Kind::Annotation || shape.starts_with("METRIC") {
                all.push(Reader { kind, selector: shape.replace("METRIC", &metric), metric });
            }
        }
    }
    all
}

impl Reader {
    fn series(&self, code: &str, times: &[i64]) -> impl Iterator<Item = Series> {
        let samples = Vec::from_iter(times.iter().map(|time| (*time, (time / 1000) as f64)));
        let own = format!("of_{}", self.metric);
        (0..PODS).map(move |pod| {
            let [pod, zone] = [pod, pod % 2].map(|number| number.to_string());
            let labels =
                [("__name__", &*self.metric), ("code", code), (&own, "1"), ("pod", &pod), ("zone", &zone)];
            Series::new(&labels, &samples)
        })
    }

    /// Stores the reader, or runs it once. The tenant of `platform` may query that of `endpoint`.
    async fn begin(&self, endpoint: &Endpoint, platform: &Endpoint) -> Result<()> {
        let Self { kind, metric, selector } = self;
        let mut dashboard = json!({"uid": metric, "title": metric, "panels": []});
        match kind {
            Kind::Variable => {
                let query = format!("label_values({selector}, pod)");
                dashboard["templating"] = json!({"list": [{"name": "pod", "type": "query", "query": query}]});
            }
            Kind::AdHocFilter => {
                let filter = json!({"key": "zone", "operator": "=", "value": "1"});
                let target = json!({"expr": format!("sum(rate({selector}[5m]))")});
                dashboard["templating"] =
                    json!({"list": [{"name": "f", "type": "adhoc", "filters": [filter]}]});
                dashboard["panels"] = json!([{"type": "timeseries", "targets": [target]}]);
            }
            Kind::Annotation => {
                let annotations = json!({"pods": format!("{{{{ query \"{selector}\" | len }}}}")});
                let rule = json!({"alert": "Quiet", "expr": "vector(0) > 1", "annotations": annotations});
                return set_rules(endpoint, "n", &json!({"name": metric, "rules": [rule]}).to_string()).await;
            }
            Kind::Rule | Kind::OtherTenantsRule => {
                let rule = json!({"alert": "Errors", "expr": format!("sum(rate({selector}[5m]))")});
                let mut group = json!({"name": metric, "interval": "5s", "rules": [rule]});
                if *kind == Kind::Rule {
                    return set_rules(endpoint, "n", &group.to_string()).await;
                }
                group["source_tenants"] = json!(["shop"]);
                return set_rules(platform, "n", &group.to_string()).await;
            }
            _ => return self.found(endpoint).await.map(drop),
        }
        endpoint.post_json("/api/v1/dashboards", &dashboard).await?.check(200, "")
    }

    /// The number of series or values that the reader gets.
    async fn found(&self, endpoint: &Endpoint) -> Result<usize> {
        let selector = &self.selector;
        let now = now_ms();
        let rate = |range: &str| format!("sum(rate({selector}[{range}]))");
        let instant =
            async |query: String| anyhow::Ok(endpoint.query(&query, now).await?.complete()?.series().len());
        let graph = async |query: String| {
            anyhow::Ok(
                endpoint.query_range(&query, now - 60_000, now, SCRAPE_MS).await?.complete()?.series().len(),
            )
        };
        let list = async |path: &str, name: &str| {
            anyhow::Ok(endpoint.data(path, &[(name, selector)]).await?.as_array().map_or(0, Vec::len))
        };
        let lines = async |path: &str| {
            let text = endpoint.get(path, &[("match[]", selector)]).await?.text;
            anyhow::Ok(text.lines().filter(|line| line.contains("pod")).count())
        };

        match self.kind {
            Kind::Raw | Kind::Annotation => instant(selector.clone()).await,
            Kind::Alert | Kind::Rule | Kind::OtherTenantsRule => instant(rate("5m")).await,
            Kind::FastAlert => instant(rate("1m")).await,
            Kind::Graph => graph(rate("1m")).await,
            Kind::FastGraph => graph(rate("15s")).await,
            Kind::AdHocFilter => instant(rate("5m").replace('}', ",zone='1'}")).await,
            Kind::LabelValues | Kind::Variable => list("/api/v1/label/pod/values", "match[]").await,
            Kind::Series => list("/api/v1/series", "match[]").await,
            Kind::Exemplars => list("/api/v1/query_exemplars", "query").await,
            Kind::Export => lines("/api/v1/export").await,
            Kind::Federation => lines("/federate").await,
            Kind::RemoteRead => remote_read(endpoint, selector).await,
        }
    }

    /// Whether an aggregate serves it just as well.
    fn accepts_aggregate(&self) -> bool {
        use Kind::{AdHocFilter, Alert, Graph, OtherTenantsRule, Rule};
        matches!(self.kind, Alert | Graph | AdHocFilter | Rule | OtherTenantsRule)
            && !self.selector.contains("of_")
    }
}

/// The number of series in the response.
async fn remote_read(endpoint: &Endpoint, selector: &str) -> Result<usize> {
    let convert = |matcher: &Matcher| LabelMatcher {
        op: matcher.op() as i32,
        name: matcher.name().to_owned(),
        value: matcher.value().to_owned(),
    };
    let matchers = saturn_promql::parse_selector(selector)?.iter().map(convert).collect();
    let queries = vec![Query { start_timestamp_ms: now_ms() - 60_000, end_timestamp_ms: now_ms(), matchers }];
    let body = snappy::compress(&ReadRequest { queries, ..ReadRequest::default() }.encode_to_vec());

    let response = endpoint.request("POST", "/api/v1/read")?.body(body).send().await?.error_for_status()?;
    let body = snappy::decompress(&response.bytes().await?, 1 << 24)?;
    Ok(ReadResponse::decode(&*body)?.results[0].timeseries.len())
}

async fn write(endpoint: &Endpoint, readers: &[Reader], code: &str, times: &[i64]) -> Result<()> {
    let series = Vec::from_iter(readers.iter().flat_map(|reader| reader.series(code, times)));
    endpoint.write(&series).await?.check(204, "")
}

async fn recommended(endpoint: &Endpoint) -> Result<BTreeSet<String>> {
    let report = endpoint.data("/api/v1/cardinality/recommendations", &[]).await?;
    let all = report["recommendations"].as_array().into_iter().flatten();
    let describe = |one: &Value| {
        let action = if one["aggregation"].is_null() { "drop" } else { "aggregate" };
        format!("{action} {}", one["metric"].as_str().unwrap_or_default())
    };
    Ok(all.map(describe).collect())
}

#[tokio::test]
async fn readers_that_match_nothing_yet_keep_their_results() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let [shop, platform, untouched] =
        ["shop", "platform", "untouched"].map(|tenant| cluster.endpoint(0, tenant));
    let readers = readers();
    let history = Vec::from_iter((-24..12).map(|step| now_ms() + step * SCRAPE_MS));
    write(&shop, &readers, "200", &history).await?;
    shop.write(&[Series::new(&[("__name__", "unread")], &[(now_ms(), 1.0)])]).await?.check(204, "")?;
    cluster.saturnctl(0, &["tenant", "rule-sources", "platform", "--add=shop"])?;
    for reader in &readers {
        reader.begin(&shop, &platform).await?;
    }

    let aggregated = readers.iter().filter(|reader| reader.accepts_aggregate());
    let mut expected = BTreeSet::from_iter(aggregated.map(|reader| format!("aggregate {}", reader.metric)));
    expected.insert("drop unread".to_owned());
    eventually("the reads are recorded", LIMIT, async || {
        let found = recommended(&shop).await?;
        ensure!(found == expected, "{:?}", Vec::from_iter(found.symmetric_difference(&expected)));
        Ok(Some(()))
    })
    .await?;
    cluster
        .saturnctl(0, &["metrics", "recommend", "--tenant=shop", "--apply", "--yes", "--retain-input=0"])?;

    eventually("all readers see the errors", LIMIT, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = [now_ms()];
        write(&shop, &readers, "500", &now).await?;
        write(&untouched, &readers, "500", &now).await?;

        for reader in readers.iter().filter(|reader| reader.kind != Kind::Exemplars) {
            let found = reader.found(&shop).await?;
            let usual = reader.found(&untouched).await?;
            ensure!(
                usual > 0 && found == usual,
                "{:?} of {}: {found} of {usual}",
                reader.kind,
                reader.selector
            );
        }
        Ok(Some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn later_readers_are_told_which_rule_removes_their_input() -> Result<()> {
    const WARNING: &str = "the aggregation rule for requests_total removes the label code";
    const ERRORS: &str = "sum(rate(requests_total{code='500'}[5m]))";
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let run = |args: &[&str], content: Value| {
        let file = cluster.dir().join("input.yml");
        std::fs::write(&file, content.to_string())?;
        let args = Vec::from_iter(args.iter().map(|arg| arg.replace("FILE", &file.display().to_string())));
        let args = Vec::from_iter(args.iter().map(String::as_str).chain(["--tenant=shop"]));
        let output = cluster.saturnctl_command(0, &args).output()?;
        ensure!(output.status.success(), "{output:?}");
        anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };

    let aggregation = json!({"match": "requests_total", "by": ["job"], "outputs": ["total"], "name": "requests_total", "keep_input": false});
    let drop = json!({"action": "drop", "source_labels": ["__name__"], "regex": "debug_.*"});
    run(
        &["tenant", "ingest", "--file=FILE"],
        json!({"aggregation": [aggregation], "metric_relabel_configs": [drop]}),
    )?;

    for (query, expected) in [
        (ERRORS, Some(WARNING)),
        ("max by (code) (requests_total)", Some(WARNING)),
        ("debug_entries", Some("metric_relabel_configs[0] drops incoming samples of debug_entries")),
        ("sum by (job) (rate(requests_total{code=~'.*'}[5m]))", None),
    ] {
        // The second response comes from the results cache.
        for _ in 0..2 {
            let parameters = [("query", query), ("start", "0"), ("end", "60"), ("step", "60")];
            let text = endpoint.get("/api/v1/query_range", &parameters).await?.text;
            ensure!(
                expected.map_or(!text.contains("warnings"), |warning| text.contains(warning)),
                "{query}: {text}"
            );
        }
    }

    let rules =
        json!({"groups": [{"name": "g", "rules": [{"alert": "Errors", "expr": format!("{ERRORS} > 0")}]}]});
    let events = json!({
        "error_query": ERRORS.replace("5m", "{{.window}}"),
        "total_query": "sum(rate(requests_total[{{.window}}]))",
    });
    let slo = json!({"name": "a", "objective": 99, "period": "1h", "sli": {"events": events}});
    let slos = json!({"version": "prometheus/v1", "service": "web", "slos": [slo]});
    for (args, content) in [
        (&["rules", "load", "FILE"][..], rules),
        (&["rules", "ls"], Value::Null),
        (&["slo", "load", "FILE"], slos),
        (&["slo", "ls"], Value::Null),
    ] {
        let output = run(args, content)?;
        ensure!(output.contains(WARNING), "{args:?}: {output}");
    }
    cluster.finish().await
}
