//! From a notification to its cause.

use std::time::Duration;

use anyhow::{Context as _, Result};
use saturn_chaos_tests::alerting::{WebhookReceiver, configure, set_rules};
use saturn_chaos_tests::workload::{Culprit, Incident, ReferenceDeployment, TENANTS, deliver};
use saturn_chaos_tests::{ClusterOptions, LogTolerance, eventually, now_ms};
use serde_json::json;

use crate::tools::system::web_ui::run_browser_tests;

const LIMIT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_link_of_a_notification_leads_to_the_cause_and_a_silence() -> Result<()> {
    let extra_args = vec!["--alerting.private-networks=127.0.0.0/8".to_owned()];
    let options = ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() };
    let mut deployment = ReferenceDeployment::start(options).await?;
    deployment.cluster.tolerate(LogTolerance::Warnings);
    let [other, tenant] = TENANTS;

    // The person on call can read both tenants, and the one that would be selected first has no incident.
    let arguments =
        ["key", "create", "on-call", "--scope=read", "--scope=rules", "--tenant", other, "--tenant", tenant];
    let key = deployment.cluster.saturnctl(0, &arguments)?.trim().to_owned();
    let incident = Incident::new(3, 200, Some(Culprit::Node), now_ms());
    let (label, value) = incident.cause.clone().context("no cause")?;
    deliver(&deployment.endpoints(tenant), &incident.requests()).await?;

    let endpoint = deployment.cluster.endpoint(0, tenant).with_key(&key);
    let webhook = WebhookReceiver::start().await?;
    configure(&endpoint, &webhook.config()).await?;
    let annotations = json!({
        "summary": "Requests fail",
        "description": "{{ $value | humanizePercentage }} of the requests to the shop fail.",
        "runbook_url": "https://wiki.example.com/errors",
    });
    let rules = json!([
        {"record": "shop:errors:ratio", "expr": Incident::ERROR_RATIO},
        {"alert": "HighErrorRate", "expr": "shop:errors:ratio > 0.01", "keep_firing_for": "1h",
         "labels": {"severity": "page"}, "annotations": annotations},
    ]);
    set_rules(&endpoint, "shop", &json!({"name": "api", "interval": "5s", "rules": rules}).to_string())
        .await?;

    let link = eventually("a notification", LIMIT, async || Ok(webhook.received().pop())).await?.page_url;
    let (url, _) = link.split_once("/#/").context("no link")?;
    let environment = [("LINK", link.as_str()), ("KEY", &key), ("CAUSE", &format!("{label}={value}"))];
    run_browser_tests("incident", url, &environment).await?;
    deployment.cluster.finish().await
}
