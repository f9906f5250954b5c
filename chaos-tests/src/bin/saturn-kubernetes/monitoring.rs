//! Checks that a release monitors its Kubernetes cluster.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::release::{Release, shell, until};

/// The receiver of `chaos-tests/kubernetes/values.yaml`.
const RECEIVER: &str = "172.31.0.254:8080";

pub(crate) fn install_applications() -> Result<()> {
    let script = "cd chaos-tests/kubernetes
        kubectl create --filename=definitions.yaml
        kubectl wait --filename=definitions.yaml --for=condition=Established
        kubectl create namespace shop
        kubectl wait --namespace=shop serviceaccount/default --for=create
        kubectl get nodes,pods,deployments,statefulsets,daemonsets --all-namespaces --output=json |
            jq --raw-output --from-file state.jq > $CLUSTER_DIR/state
        kubectl create configmap pages --namespace=shop --from-file=metrics=$CLUSTER_DIR/state --from-literal=till=$'till_orders 3\\n'
        kubectl create --namespace=shop --filename=shop.yaml";
    shell(script).map(drop)
}

pub(crate) async fn check(release: &Release) -> Result<()> {
    let (client, base) =
        (release.client(&release.key("reader")?)?, format!("https://{}", release.authority()));
    let alert = tokio::time::timeout(std::time::Duration::from_mins(5), receive("TillIsQuiet"))
        .await
        .context("no notification")??;
    for link in [&alert["externalURL"], &alert["alerts"][0]["generatorURL"]] {
        let link = link.as_str().filter(|link| link.starts_with(&base)).with_context(|| alert.to_string())?;
        client.get(link).send().await?.error_for_status()?;
    }
    let mut queries = vec![
        r#"count(up{job="kubelet"} == 1) == 9"#.to_owned(),
        r#"up{job="apiserver"} == 1"#.to_owned(),
        r#"count(node_uname_info{job="node-exporter"}) == 3"#.to_owned(),
        "max(saturn_controller_task_failing) == 0".to_owned(),
        "max(saturn_agent_monitors_invalid) == 0".to_owned(),
    ];
    for query in
        shell("jq --raw-output '.panels[].targets[].expr' deploy/dashboards/kubernetes-*.json")?.lines()
    {
        let query = query.replace("$__rate_interval", "2m");
        queries.push(
            ["$namespace", "$node", "$pod"]
                .into_iter()
                .fold(query, |query, variable| query.replace(variable, ".*")),
        );
    }
    for query in &queries {
        until(query, async || {
            let response: Value = client
                .get(format!("{base}/api/v1/query"))
                .query(&[("query", query)])
                .send()
                .await?
                .json()
                .await?;
            ensure!(response["data"]["result"][0].is_object(), "{response}");
            Ok(Some(()))
        })
        .await?;
    }
    release.kubectl("delete prometheusrule till --namespace=shop")?;
    until("the rules of a deleted object are gone", async || {
        let rules = release.saturnctl("rules get --tenant=kubernetes")?;
        Ok((rules.contains("KubernetesNodeNotReady") && !rules.contains("TillIsQuiet")).then_some(()))
    })
    .await
}

/// Enables a tenant for each namespace, and the remaining kinds of objects.
pub(crate) async fn check_namespace_tenants(release: &Release) -> Result<()> {
    shell("kubectl create --filename=chaos-tests/kubernetes/teams.yaml")?;
    release.upgrade("--values=chaos-tests/kubernetes/teams-values.yaml")?;

    for (command, expected) in [
        (
            r#"query instant --tenant=ns-shop 'up{job="scrapeConfig/shop/till"} == 1'"#,
            "scrapeConfig/shop/till",
        ),
        (r#"query instant --tenant=ns-shop 'till_orders{job="probe/shop/till"}'"#, "example.com"),
        (
            r#"query instant --tenant='~ns-*' 'container_memory_working_set_bytes{namespace="shop"}'"#,
            "ns-shop",
        ),
        (r#"query instant --tenant='~*' 'up{job="kubernetes", endpoint="https"} == 1'"#, "ns-default"),
        ("rules get --tenant=ns-shop", "TillIsBusy"),
        ("rules get --tenant=kubernetes", "~ns-*"),
        ("alerts config get --tenant=ns-shop", "hooks.example.com/till"),
        ("dashboard ls --tenant=ns-shop", "Orders"),
    ] {
        until(command, async || Ok(release.saturnctl(command)?.contains(expected).then_some(()))).await?;
    }

    for expected in ["bearerTokenFile needs", "AlertmanagerConfig shop/broken", "PrometheusRule shop/broken"]
    {
        let events = || shell("kubectl get events --namespace=shop --field-selector=type=Warning");
        until(expected, async || Ok(events()?.contains(expected).then_some(()))).await?;
    }
    release.kubectl("get pvc spool-saturn-scraper-pv-0").map(drop)
}

/// Waits for the webhook about an alert. Saturn retries it until this listens.
async fn receive(name: &str) -> Result<Value> {
    let listener = TcpListener::bind(RECEIVER).await?;
    loop {
        let (mut stream, mut request) = (listener.accept().await?.0, Vec::new());
        while stream.read_buf(&mut request).await? > 0 {
            let text = String::from_utf8_lossy(&request);
            let Some(body) =
                text.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str::<Value>(body).ok())
            else {
                continue;
            };
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await?;
            if body["groupLabels"]["alertname"] == name {
                return Ok(body);
            }
            break;
        }
    }
}

/// Removes the third host as an autoscaler would. Its agent must leave the fleet before it alerts as silent.
pub(crate) async fn check_removed_host(release: &Release) -> Result<()> {
    shell("$CLUSTER_NODE crash 3; kubectl delete node node-3")?;
    until("the agent of the removed host is retired", async || {
        let agents = release
            .saturnctl("agents ls --tenant=kubernetes --output=json | jq --raw-output '.agents[].name'")?;
        Ok((agents.contains("node-1") && !agents.contains("node-3")).then_some(()))
    })
    .await
}
