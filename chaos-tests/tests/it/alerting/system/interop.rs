//! Tests the Alertmanager with real tools: Prometheus sends alerts, amtool silences them, and a mail server
//! and a webhook receive the notifications.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{
    Cluster, Process, Prometheus, PrometheusOptions, eventually, external_binary, free_ports,
};

use crate::alerting::{WebhookReceiver, configure, set_rules};

const LIMIT: Duration = Duration::from_secs(60);

fn run(program: &str, package: &str, args: &[&str]) -> Result<String> {
    let output = Command::new(external_binary(program, package)?).args(args).output()?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{program} {args:?}: {}:\n{out}{err}", output.status);
    Ok(out.into_owned())
}

#[tokio::test]
async fn works_with_prometheus_amtool_a_mail_server_and_a_webhook() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (endpoint, webhook) = (cluster.endpoint(0, "anonymous"), WebhookReceiver::start().await?);
    let mail_address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut command = Command::new(external_binary("aiosmtpd", "python3-aiosmtpd")?);
    command.args(["-n", "-c", "aiosmtpd.handlers.Debugging", "stdout", "-l", &mail_address]);
    let mails = Process::spawn("aiosmtpd", &mut command, &cluster.dir().join("mails.log"))?;
    let config = format!(
        "
route: {{receiver: all, group_by: [alertname], group_wait: 1s, group_interval: 2s}}
receivers:
- name: all
  webhook_configs: [{{url: '{}'}}]
  email_configs:
  - {{to: ops@example.com, from: saturn@example.com, smarthost: '{mail_address}', require_tls: false, send_resolved: true}}
",
        webhook.url
    );
    configure(&endpoint, &config).await?;

    let rules = cluster.dir().join("rules.yml");
    std::fs::write(
        &rules,
        "groups: [{name: g, interval: 1s, rules: [{alert: FromPrometheus, expr: vector(1)}]}]",
    )?;
    let further = format!(
        "rule_files: ['{}']\nalerting:\n  alertmanagers:\n  - static_configs: [{{targets: ['{}']}}]\n",
        rules.display(),
        cluster.http_address(0)
    );
    // Prometheus drops the alerts that fire before it has discovered its Alertmanagers.
    let extra_args = vec!["--rules.alert.resend-delay=2s".to_owned()];
    let options = PrometheusOptions { extra_config: further, extra_args, ..PrometheusOptions::default() };
    let prometheus = Prometheus::start(cluster.dir(), &options).await?;
    set_rules(&endpoint, "ns", "{name: own, interval: 1s, rules: [{alert: FromSaturn, expr: vector(1)}]}")
        .await?;
    for name in ["FromPrometheus", "FromSaturn"] {
        eventually(&format!("both receivers are told of {name}"), LIMIT, async || {
            let is_told = webhook
                .received()
                .iter()
                .any(|received| received.is_firing && received.labels["alertname"] == name);
            Ok((is_told && mails.log_text().contains(&format!("Subject: [FIRING:1] {name}"))).then_some(()))
        })
        .await?;
    }

    let url = format!("--alertmanager.url={}", endpoint.url());
    let amtool = |args: &[&str]| run("amtool", "prometheus-alertmanager", &[&[url.as_str()], args].concat());
    ensure!(amtool(&["alert", "query"])?.contains("FromPrometheus"));
    let added = amtool(&["silence", "add", "alertname=FromPrometheus", "--comment=known", "--author=ann"])?;
    ensure!(amtool(&["silence", "query"])?.contains(added.trim()));
    ensure!(!amtool(&["alert", "query"])?.contains("FromPrometheus"), "it is silenced");
    ensure!(amtool(&["alert", "query", "--silenced"])?.contains("FromPrometheus"));
    amtool(&["silence", "expire", added.trim()])?;
    let shown = amtool(&["config", "show"])?;
    ensure!(shown.contains("group_wait: 1s"), "{shown}");

    // The same operator tasks with `saturnctl`.
    let rules = cluster.saturnctl(0, &["rules", "ls"])?;
    ensure!(rules.contains("FromSaturn") && rules.contains("firing"), "{rules}");
    cluster.saturnctl(0, &["alerts", "ack", "{alertname=\"FromSaturn\"}", "--comment", "on it"])?;
    let why = cluster.saturnctl(0, &["alerts", "why", "ns", "own", "FromSaturn", "--last", "1m"])?;
    ensure!(why.contains("firing"), "{why}");
    let history = cluster.saturnctl(0, &["alerts", "history"])?;
    for word in ["firing", "notified", "silenced", "silence_ended", "acknowledged", "on it", "known"] {
        ensure!(history.contains(word), "{word} is missing:\n{history}");
    }
    cluster.saturnctl(0, &["rules", "delete", "ns"])?;
    eventually("the alerts of a deleted rule are over", LIMIT, async || {
        let received = webhook.received();
        Ok(received
            .iter()
            .any(|received| !received.is_firing && received.labels["alertname"] == "FromSaturn")
            .then_some(()))
    })
    .await?;
    drop(prometheus);
    cluster.finish().await
}
