//! Links, resources and conditional writes of alerts.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::alerting::{WebhookReceiver, configure, set_rules};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, eventually, now_ms};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

const DISK_RULES: &str = "name: disks
interval: 1s
rules:
  - {alert: DiskFull, expr: disk_used > 95, labels: {severity: critical}}
  - alert: DiskFull
    expr: disk_used > 80
    labels: {severity: warning}
    annotations: {summary: '{{ $labels.host }} is full', runbook_url: 'https://wiki.example.com/disk'}
";

async fn write_usage(endpoint: &Endpoint, value: f64) -> Result<()> {
    let series = Series::new(&[("__name__", "disk_used"), ("host", "db-1")], &[(now_ms(), value)]);
    endpoint.write(&[series]).await?.check(204, "")
}

/// Waits until the alert satisfies a condition.
async fn alert_when(endpoint: &Endpoint, id: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
    eventually("the alert has the expected state", LIMIT, async || {
        let alert = endpoint.data(&format!("/api/v1/alert/{id}"), &[]).await?;
        ensure!(condition(&alert), "{alert}");
        Ok(Some(alert))
    })
    .await
}

fn has_event(alert: &Value, kind: &str) -> bool {
    alert["events"].as_array().into_iter().flatten().any(|event| event["event"] == kind)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_link_of_a_notification_leads_to_its_alert_also_after_it_has_resolved() -> Result<()> {
    let extra_args = vec!["--alerting.external-labels=site=eu".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "shop");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config()).await?;
    set_rules(&endpoint, "hosts", DISK_RULES).await?;
    write_usage(&endpoint, 85.0).await?;

    let link = eventually("a notification", LIMIT, async || Ok(webhook.received().pop())).await?.page_url;
    let rest = link.strip_prefix(&format!("{}/#/alerts/alert/", cluster.url(0))).context(link.clone())?;
    let (id, _) = rest.split_once("?tenant=shop&start=").context(link.clone())?;
    let alert = alert_when(&endpoint, id, |alert| has_event(alert, "notified")).await?;
    ensure!(
        alert["state"] == "firing" && alert["labels"]["site"] == "eu" && has_event(&alert, "firing"),
        "{alert}"
    );
    ensure!(alert["annotations"]["summary"] == "db-1 is full" && alert["rule"]["index"] == 1, "{alert}");
    let condition = &alert["graph"]["conditions"][0];
    ensure!(condition["query"] == r#"disk_used{host="db-1"}"# && condition["threshold"] == "80", "{alert}");
    ensure!(alert["generatorURL"].as_str().is_some_and(|url| url.ends_with("&tenant=shop")), "{alert}");
    cluster.endpoint(0, "other").get(&format!("/api/v1/alert/{id}"), &[]).await?.check(404, "no alert")?;

    let ctl =
        |command: &str| cluster.saturnctl(0, &Vec::from_iter(command.split(' ').chain(["--tenant=shop"])));
    let shown = ctl("alerts show DiskFull")?;
    ensure!(shown.contains(id) && shown.contains("https://wiki.example.com/disk"), "{shown}");
    ensure!(ctl("alerts why hosts disks DiskFull --last 5s --index 1")?.contains("firing"));
    ensure!(serde_json::from_str::<Value>(&ctl("-o json rules get hosts disks")?)?["name"] == "disks");
    ensure!(
        serde_json::from_str::<Value>(&ctl("-o json alerts config get")?)?["alertmanager_config"].is_string()
    );

    ctl(r#"alerts ack {host="db-1"} --for 3s"#)?;
    alert_when(&endpoint, id, |alert| !alert["acknowledgement"].is_null()).await?;
    alert_when(&endpoint, id, |alert| alert["acknowledgement"].is_null()).await?;

    // The history has the silences that match, whatever their operators.
    ctl("alerts silence add alertname=DiskFull host!=db-1 --for 1s --comment others")?;
    ctl("alerts silence add alertname=~Disk.* --for 1s --comment all")?;
    let alert = alert_when(&endpoint, id, |alert| has_event(alert, "silenced")).await?;
    let events = alert["events"].as_array().into_iter().flatten();
    let silences = Vec::from_iter(events.filter(|event| event["event"] == "silenced"));
    ensure!(silences.len() == 1 && silences[0]["matchers"][0] == r#"alertname=~"Disk.*""#, "{alert}");

    // A new version of the rule forgets the resolved alert, so that only the history knows it.
    write_usage(&endpoint, 10.0).await?;
    alert_when(&endpoint, id, |alert| alert["state"] == "resolved").await?;
    endpoint.delete("/config/v1/rules/hosts/disks").await?.check(202, "")?;
    set_rules(&endpoint, "moved", DISK_RULES).await?;
    let alert = alert_when(&endpoint, id, |alert| alert["rule"]["namespace"] == "moved").await?;
    ensure!(alert["rule"]["index"] == 1 && alert["labels"]["site"] == "eu", "{alert}");
    ensure!(
        alert["activeAt"].as_str() < alert["resolvedAt"].as_str() && alert["activeAt"].is_string(),
        "{alert}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_notifications_are_reported_until_one_is_delivered() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "shop");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config().replace("/hook'", "/missing'")).await?;
    set_rules(&endpoint, "hosts", DISK_RULES).await?;
    write_usage(&endpoint, 85.0).await?;

    let failure = async || {
        anyhow::Ok(endpoint.data("/api/v1/alerts/notifications", &[]).await?["failures"].get(0).cloned())
    };
    let reported = eventually("the failure is reported", LIMIT, failure).await?;
    ensure!(reported["receiver"] == "hook" && reported["error"].to_string().contains("404"), "{reported}");
    let id = reported["alerts"][0].as_str().context("no alert")?;
    alert_when(&endpoint, id, |alert| {
        alert["failures"][0]["receiver"] == "hook" && has_event(alert, "notification_failed")
    })
    .await?;
    let listing = cluster.saturnctl_command(0, &["alerts", "ls", "--tenant=shop"]).output()?;
    ensure!(
        listing.status.success()
            && String::from_utf8_lossy(&listing.stderr).contains("notifications to hook")
    );

    configure(&endpoint, &webhook.config()).await?;
    eventually("the failure has ended", LIMIT, async || Ok(failure().await?.is_none().then_some(()))).await?;
    ensure!(!webhook.received().is_empty());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_and_other_alerts_do_not_displace_the_history_of_an_alert() -> Result<()> {
    let extra_args = vec!["--alerting.external-labels=site=eu".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let endpoint = cluster.endpoint(0, "shop");
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config().replace("/hook'", "/missing'")).await?;
    set_rules(&endpoint, "hosts", DISK_RULES).await?;
    write_usage(&endpoint, 85.0).await?;

    let failures = |events: &Value| {
        events
            .as_array()
            .into_iter()
            .flatten()
            .filter(|event| event["event"] == "notification_failed")
            .count()
    };
    let history = async || anyhow::Ok(endpoint.data("/api/v1/alerts/history", &[]).await?);
    eventually("repeated failures", LIMIT, async || {
        Ok((failures(&history().await?["events"]) > 2).then_some(()))
    })
    .await?;
    configure(&endpoint, &webhook.config()).await?;
    let link = eventually("a notification", LIMIT, async || Ok(webhook.received().pop())).await?.page_url;
    let id = link.split(['/', '?']).find(|part| part.len() == 16).context(link.clone())?;
    let alert = alert_when(&endpoint, id, |alert| alert["lastDelivery"]["event"] == "notified").await?;
    ensure!(failures(&alert["events"]) == 1, "{alert}");

    // The rule forgets the alert. Its new version then has more events than a node returns.
    write_usage(&endpoint, 10.0).await?;
    alert_when(&endpoint, id, |alert| alert["state"] == "resolved").await?;
    endpoint.delete("/config/v1/rules/hosts/disks").await?.check(202, "")?;
    let flapping = "name: disks
interval: 1s
rules: [{alert: DiskFull, expr: disk_used > 80 and on () vector(time()) % 2 < 1, for: 1h}]";
    set_rules(&endpoint, "moved", flapping).await?;
    let host = |number: usize| {
        Series::new(&[("__name__", "disk_used"), ("host", &format!("job-{number}"))], &[(now_ms(), 90.0)])
    };
    endpoint.write(&Vec::from_iter((0..900).map(host))).await?.check(204, "")?;
    let has_own_events = |history: Value| history.to_string().contains("db-1");
    eventually("the other events fill a response", LIMIT, async || {
        Ok((!has_own_events(history().await?)).then_some(()))
    })
    .await?;

    let alert = endpoint.data(&format!("/api/v1/alert/{id}"), &[]).await?;
    ensure!(alert["rule"]["namespace"] == "moved" && has_event(&alert, "firing"), "{alert}");
    cluster.finish().await
}

async fn send_if(
    endpoint: &Endpoint,
    request: &str,
    header: (&str, &str),
    body: &str,
) -> Result<HttpResponse> {
    let (method, path) = request.split_once(' ').context("no method")?;
    endpoint.send(endpoint.request(method, path)?.header(header.0, header.1).body(body.to_owned())).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_editor_cannot_replace_a_version_that_it_has_not_seen() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let config =
        json!({"alertmanager_config": "{route: {receiver: r9X}, receivers: [{name: r9X}]}"}).to_string();
    let slo = "{version: prometheus/v1, service: api, slos: [{name: up, objective: 9X, sli: {raw: {error_ratio_query: 'max_over_time(down[{{.window}}])'}}, alerting: {page_alert: {disable: true}, ticket_alert: {disable: true}}}]}";
    let group = "{name: g, rules: [{alert: A, expr: up > 9X}]}";

    for (collection, path, template) in [
        ("/config/v1/rules/n", "/config/v1/rules/n/g", group),
        ("/am/api/v1/alerts", "/am/api/v1/alerts", &config),
        ("/api/v1/slos", "/api/v1/slos/api/up", slo),
    ] {
        let [first, second, third] = ["1", "2", "3"].map(|digit| template.replace('X', digit));
        let post = format!("POST {collection}");
        let delete = format!("DELETE {path}");
        let stored = async || {
            let response = endpoint.request("GET", path)?.send().await?;
            let tag = response.headers().get("etag").context("no ETag")?.to_str()?.to_owned();
            anyhow::Ok((tag, response.text().await?))
        };

        let created = send_if(&endpoint, &post, ("If-None-Match", "*"), &first).await?;
        ensure!(created.status < 300, "{created:?}");
        send_if(&endpoint, &post, ("If-None-Match", "*"), &second).await?.check(412, "already exists")?;

        // The repetition of a write whose response was lost succeeds.
        let (tag, _) = stored().await?;
        for _ in 0..2 {
            ensure!(send_if(&endpoint, &post, ("If-Match", &tag), &second).await?.status < 300);
        }
        send_if(&endpoint, &post, ("If-Match", &tag), &third)
            .await?
            .check(412, "err-saturn-edit-conflict")?;
        send_if(&endpoint, &delete, ("If-Match", &tag), "").await?.check(412, "has been changed")?;

        let (tag, text) = stored().await?;
        ensure!(text.contains("92"), "{text}");
        ensure!(send_if(&endpoint, &delete, ("If-Match", &tag), "").await?.status < 300);
        send_if(&endpoint, &post, ("If-Match", &tag), &third).await?.check(412, "has been deleted")?;
    }

    let matchers = json!([{"name": "a", "value": "b", "isRegex": false}]);
    let mut silence = json!({"matchers": matchers, "createdBy": "u", "comment": "first",
        "startsAt": "2100-01-01T00:00:00Z", "endsAt": "2100-01-02T00:00:00Z"});
    endpoint.post_json("/api/v2/silences", &silence).await?.check(200, "")?;
    let listed: Value = serde_json::from_str(&endpoint.get("/api/v2/silences", &[]).await?.text)?;
    silence["id"] = listed[0]["id"].clone();
    let tag = listed[0]["updatedAt"].to_string();
    for (comment, status) in [("second", 200), ("third", 412)] {
        tokio::time::sleep(Duration::from_millis(2)).await;
        silence["comment"] = comment.into();
        send_if(&endpoint, "POST /api/v2/silences", ("If-Match", &tag), &silence.to_string())
            .await?
            .check(status, "")?;
    }
    cluster.finish().await
}
