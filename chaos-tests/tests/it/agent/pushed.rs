//! Tests samples that are pushed to the agent (gateway mode, StatsD and OTLP) or produced by scripts, and
//! that totals survive a kill.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use axum::Router;
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{Agent, Endpoint, now_ms};
use serde_json::json;

use super::{Receiver, free_address, serve, small_cluster, status_has, until};
use crate::protocols::{python, wait_for_value};

#[tokio::test]
async fn a_gateway_sorts_labels_and_ignores_no_isolation_parameter() -> Result<()> {
    let (receiver, listen) = (Receiver::start().await?, free_address());
    let mut config = receiver.config(json!([]));
    config["agent"]["gateway"] = json!({"listen": listen});
    let _agent = Agent::start(config)?;
    let gateway = Endpoint::plain(&format!("http://{listen}"));
    until("the gateway listens", async || gateway.get("/", &[]).await.map(drop)).await?;
    let series = Series::new(&[("__name__", "pushed"), ("team", "theirs"), ("cpu", "0")], &[(now_ms(), 7.0)]);
    for (query, header, status) in [
        ("extra_filters[]={a='b'}", "x-other", 400),
        ("", "thanos-tenant", 403),
        ("", "x-prom-label-policy", 400),
        ("extra_label=team=mine", "x-other", 204),
    ] {
        let request = gateway.request("POST", &format!("/api/v1/write?{query}"))?.header(header, "a");
        let reply = gateway.send(request.body(compress(&encode(std::slice::from_ref(&series))))).await?;
        ensure!(reply.status == status, "{query} {header}: {reply:?}");
    }
    receiver.ends_with("pushed{cpu=\"0\", team=\"mine\"}", 7.0).await?;
    ensure!(receiver.samples_of("pushed").len() == 1);
    Ok(())
}

#[tokio::test]
async fn a_gateway_counts_each_delta_once_from_zero() -> Result<()> {
    let (receiver, listen, began_ms) = (Receiver::start().await?, free_address(), now_ms());
    let mut config = receiver.config(json!([]));
    config["agent"]["gateway"] = json!({"listen": listen});
    let mut agent = Agent::start(config)?;
    let gateway = Endpoint::plain(&format!("http://{listen}"));
    until("the gateway listens", async || gateway.get("/", &[]).await.map(drop)).await?;
    let send = async |batch: [i64; 2]| {
        let points = batch.map(|n| json!({"timeUnixNano": format!("{}000000", began_ms + n), "asDouble": n}));
        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
        let body =
            json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "orders", "sum": sum}]}]}]});
        let request = gateway.request("POST", "/v1/metrics")?.header("content-type", "application/json");
        ensure!(gateway.send(request.body(body.to_string())).await?.status == 200);
        Ok(())
    };
    for batch in [[2, 1], [2, 1], [10, 20], [4, 5]] {
        send(batch).await?;
    }
    receiver.ends_with("orders_total", 42.0).await?;
    let samples = receiver.samples_of("orders_total");
    ensure!(samples[0].1 == 0.0 && samples[0].0 < samples[1].0, "{samples:?}");
    receiver.ends_with("saturn_agent_deltas_ignored_total", 2.0).await?;

    // A kill loses no acknowledged delta.
    send([28, 30]).await?;
    agent.restart()?;
    receiver.ends_with("orders_total", 100.0).await
}

#[tokio::test]
async fn statsd_and_aggregation_totals_survive_a_kill() -> Result<()> {
    let (receiver, listen, count) =
        (Receiver::start().await?, free_address(), Arc::new(AtomicUsize::new(100)));
    let served = Arc::clone(&count);
    let target = serve(
        Router::new()
            .fallback(async move || format!("m{{pod=\"a\"}} {served:?}\nm{{pod=\"b\"}} {served:?}\n")),
    )
    .await?;
    let mut config = receiver.config(json!([{"job_name": "j", "static_configs": [{"targets": [target]}]}]));
    config["agent"] = json!({
        "instance": "h", "interval": "500ms", "host": {"profile": "off"}, "statsd": {"listen": listen},
        "aggregate": [{"match": "m", "interval": "2s", "without": ["pod"], "outputs": ["total"]}],
    });
    let mut agent = Agent::start(config)?;
    receiver.ends_with("m:2s_without_pod_total", 0.0).await?;
    for life in [1.0, 2.0] {
        count.fetch_add(5, Ordering::SeqCst);
        status_has(&agent, "1 up").await?;
        UdpSocket::bind("127.0.0.1:0")?
            .send_to(b"shop.orders:3|c|@0.5|#kind:a\nwait:250|ms\nnonsense\nload:7|g\n", &listen)?;
        receiver.ends_with(r#"shop_orders_total{instance="h", job="statsd", kind="a"}"#, 6.0 * life).await?;
        receiver.ends_with("wait{", 0.25 * life).await.and(receiver.ends_with("load{", 7.0).await)?;
        receiver.ends_with("m:2s_without_pod_total", 10.0 * life).await?;
        status_has(&agent, "nonsense").await?;
        agent.restart()?;
    }
    ensure!(receiver.samples_of("m{").is_empty(), "the inputs are sent");
    Ok(())
}

#[tokio::test]
async fn scripts_run_in_three_formats_and_within_their_limits() -> Result<()> {
    let receiver = Receiver::start().await?;
    let script = |name: &str, format: &str, line: &str| json!({"name": name, "format": format, "timeout": "1s", "command": ["/bin/sh", "-c", line]});
    let mut config = receiver.config(json!([]));
    config["agent"]["instance"] = "h".into();
    config["agent"]["exec"] = json!([
        script("plain", "prometheus", "echo backups 3$KEY"),
        script("influx", "influx", "echo room,floor=1 degrees=21.5"),
        script("check", "nagios", "echo \"LOW | 'free space'=12.5MB;20;10 x=U\"; exit 1"),
        script("slow", "prometheus", "sleep 100 & echo $! >>children; wait"),
        script("loud", "prometheus", "yes"),
    ]);
    let mut agent = Agent::new(config)?;
    agent.restart_as(agent.command().env("KEY", "0"))?;
    for (series, value) in [
        ("backups", 3.0),
        ("room_degrees{floor", 21.5),
        ("nagios_state", 1.0),
        (r#"nagios_value{instance="h", job="node", label="free space", name="check", unit="MB"}"#, 12.5),
        (r#"saturn_agent_exec_success{instance="h", job="node", name="slow"}"#, 0.0),
    ] {
        receiver.ends_with(series, value).await?;
    }
    status_has(&agent, "script loud: output exceeds 1 MiB").await?;
    agent.process()?.terminate().await?;
    until("no child is left", async || {
        let is_gone = |pid| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty();
        ensure!(std::fs::read_to_string(agent.dir().join("children"))?.lines().all(is_gone));
        Ok(())
    })
    .await?;
    std::fs::set_permissions(
        agent.dir().join("agent.yml"),
        std::os::unix::fs::PermissionsExt::from_mode(0o666),
    )?;
    ensure!(
        agent
            .output(&["check"])
            .await
            .is_err_and(|error| error.to_string().contains("other users can change"))
    );
    Ok(())
}

mod system {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_script_runs_as_its_user() -> Result<()> {
        let receiver = Receiver::start().await?;
        let mut config = receiver.config(json!([]));
        config["agent"]["exec"] =
            json!([{"name": "user", "user": "nobody", "command": ["/bin/sh", "-c", "echo uid $(id -u)"]}]);

        let _agent = Agent::start(config)?;
        receiver.ends_with("uid", 65_534.0).await?;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_gateways_deliver_through_outages_of_the_cluster_and_of_one_gateway() -> Result<()> {
        let (mut cluster, addresses) = (small_cluster(1).await?, [(); 2].map(|()| free_address()));
        let (token, store, urls) = (
            cluster.dir().join("token"),
            cluster.endpoint(0, "t"),
            addresses.clone().map(|one| format!("http://{one}")),
        );
        std::fs::write(&token, "secret")?;
        let mut gateways = Vec::new();
        for listen in &addresses {
            gateways.push(Agent::start(json!({"agent": {
            "endpoints": [cluster.url(0)], "tenant": "t", "instance": listen, "interval": "1s", "host": {"profile": "off"},
            "labels": {"site": "s"}, "spool": {"max_bytes": "1MiB"}, "gateway": {"listen": listen, "bearer_token_file": token},
        }}))?);
        }
        let endpoints = json!([urls[0], {"url": urls[1], "priority": 1}]);
        let _host = Agent::start(
            json!({"agent": {"endpoints": endpoints, "bearer_token_file": token, "instance": "h", "interval": "1s", "protocol": "rows"}}),
        )?;
        wait_for_value(&store, "up{instance='h', site='s'}", "1").await?;
        for (job, url) in [("http", format!("{}/v1/metrics", urls[0])), ("grpc", urls[1].clone())] {
            ensure!(python(&["otlp", job, &url, "secret"])? == "SUCCESS\nSUCCESS");
            wait_for_value(
                &store,
                &format!("histogram_sum(wait_seconds{{job='{job}'}})"),
                "0.30000000000000004",
            )
            .await?;
            wait_for_value(&store, &format!("orders_total{{job='{job}'}}"), "7").await?;
        }
        until("the heartbeat is passed on", async || {
            cluster.saturnctl(0, &["agents", "--tenant=t", "show", "h"]).map(drop)
        })
        .await?;

        cluster.kill9(0)?;
        let push = async |tenant: &str, token: &str, batch: usize| {
            let series = |number: usize| {
                Series::new(
                    &[("__name__", "pushed"), ("n", &format!("{batch} {number}"))],
                    &[(now_ms(), 1.0 / 3.0)],
                )
            };
            let endpoint = Endpoint::for_tenant(&urls[0], tenant);
            let request =
                endpoint.write_request(compress(&encode(&(0..1000).map(series).collect::<Vec<_>>())))?;
            anyhow::Ok(endpoint.send(request.bearer_auth(token)).await?.status)
        };
        ensure!([push("t", "wrong", 0).await?, push("another", "secret", 0).await?] == [401, 403]);
        let mut batches = 0;
        while batches < 200 && push("t", "secret", batches).await? == 204 {
            batches += 1;
        }
        ensure!((10..200).contains(&batches), "the spool took {batches} requests");
        gateways[0].process()?.kill9()?;
        cluster.restart(0).await?;
        wait_for_value(&store, &format!("timestamp(up{{instance='h'}}) > bool {}", now_ms() / 1000 + 1), "1")
            .await?;
        gateways[0].restart()?;
        wait_for_value(&store, "count(pushed)", &(batches * 1000).to_string()).await?;
        cluster.finish().await
    }
}
