//! Destroys the primary region while an alert fires and clients write, promotes the standby, and fails back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Agent, Endpoint, TwoRegions, WideAreaNetwork, eventually, in_private_network, latency, now_ms,
};
use saturn_proto::region_report::PromotionReport;
use serde_json::json;

use crate::alerting::{WebhookReceiver, configure, set_rules};
use crate::regions::{LIMIT, TENANT, check_equal, options};

/// A gap of two seconds would resolve the alert.
const RULES: &str =
    "{name: g, interval: 1s, rules: [{alert: High, expr: 'last_over_time(signal[2s]) > 0', for: 2s}]}";

/// A client without a buffer: it writes to the first region that accepts a sample, and otherwise drops it.
#[derive(Default)]
struct Client {
    endpoints: Vec<Endpoint>,
    value: f64,
    acknowledged: Vec<i64>,
    is_stopped: bool,
}

async fn run_client(client: Arc<Mutex<Client>>) {
    while !client.lock().is_stopped {
        let (endpoints, value, time) = {
            let client = client.lock();
            (client.endpoints.clone(), client.value, now_ms())
        };
        for endpoint in endpoints {
            if endpoint
                .write(&[Series::new(&[("__name__", "signal")], &[(time, value)])])
                .await
                .is_ok_and(|response| response.status == 204)
            {
                client.lock().acknowledged.push(time);
                break;
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// The times of the acknowledged samples that a region lacks.
async fn lost(client: &Mutex<Client>, endpoint: &Endpoint) -> Result<Vec<i64>> {
    let mut acknowledged = client.lock().acknowledged.clone();
    let stored = endpoint.query("signal[1h]", now_ms()).await?.complete()?;
    let times =
        stored.result[0]["values"].as_array().into_iter().flatten().filter_map(|point| point[0].as_f64());
    let times: Vec<i64> = times.map(|seconds| (seconds * 1000.0).round() as i64).collect();
    acknowledged.retain(|time| !times.contains(time));
    Ok(acknowledged)
}

/// Waits until a region has evaluated the rule at this time, and found the alert firing.
async fn wait_until_firing_at(endpoint: &Endpoint, time_ms: i64) -> Result<()> {
    eventually("the rule is evaluated", LIMIT, async || {
        let query = format!(r#"timestamp(ALERTS{{alertstate="firing"}}) > {}"#, time_ms / 1000);
        Ok((!endpoint.query(&query, now_ms()).await?.is_empty()).then_some(()))
    })
    .await
}

#[test]
fn alerts_keep_firing_through_the_loss_of_a_region_and_the_failback() -> Result<()> {
    in_private_network(async |network| {
        let mut regions = TwoRegions::start(&network, [options(), options()]).await?;
        let endpoints =
            |regions: &TwoRegions| regions.clusters.each_ref().map(|cluster| cluster.endpoint(0, TENANT));
        let ([eu, us], webhook) =
            (endpoints(&regions), WebhookReceiver::start_at(WideAreaNetwork::TEST_ADDRESS).await?);
        for cluster in &regions.clusters {
            cluster.saturnctl(0, &["tenant", "set", "--all", "rule_interval_min=1s"])?;
        }
        regions.clusters[0].saturnctl(0, &["region", "replicate", TENANT, "--to", "us"])?;
        let client = Arc::new(Mutex::new(Client {
            endpoints: endpoints(&regions).into(),
            value: 1.0,
            ..Client::default()
        }));
        let writing = tokio::spawn(run_client(Arc::clone(&client)));
        let priorities = json!([eu.url(), {"url": us.url(), "priority": 1}]);
        let agent =
            Agent::start(json!({"agent": {"tenant": TENANT, "interval": "1s", "endpoints": priorities}}))?;
        configure(&eu, &webhook.config()).await?;
        set_rules(&eu, "shop", RULES).await?;
        eventually("the alert fires", LIMIT, async || Ok(webhook.received().pop())).await?;
        regions.wait_until_replicated(1).await?;

        regions.clusters[0].kill9_all()?;
        let (destroyed, began) = (now_ms(), Instant::now());
        // The samples of these seconds are lost for good.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let promoting = regions.clusters[1]
            .spawn_saturnctl(0, &["-o", "json", "region", "failover", TENANT, "--force", "--yes"]);
        let promoting_ms = now_ms();
        let report: PromotionReport = serde_json::from_str(&promoting.await??)?;
        let promoted = now_ms();
        latency::report("a forced failover", began.elapsed());
        ensure!(!report.risks.is_empty(), "{report:?}");
        let complete_ms = promoting_ms - (report.replication.lag_seconds * 1000.0) as i64;
        let lost_first = lost(&client, &us).await?;
        // A sample's time precedes its acknowledgement a little.
        ensure!(
            lost_first.iter().all(|time| (complete_ms - 1000..=destroyed).contains(time)),
            "{lost_first:?}, {report:?}"
        );
        eventually("the agent has sent the samples of the gap", LIMIT, async || {
            Ok((!us
                .query("last_over_time(saturn_agent_rounds_total[2s])", destroyed + 3000)
                .await?
                .is_empty())
            .then_some(()))
        })
        .await?;
        drop(agent);
        wait_until_firing_at(&us, promoted + 16_000).await?;

        regions.rebuild(0, options()).await?;
        let [eu, _] = endpoints(&regions);
        regions.clusters[0].spawn_saturnctl(0, &["tenant", "set", "--all", "rule_interval_min=1s"]).await??;
        regions.wait_until_replicated(0).await?;
        client.lock().endpoints = endpoints(&regions).into();
        regions.clusters[0].spawn_saturnctl(0, &["region", "failback", TENANT, "--yes"]).await??;
        wait_until_firing_at(&eu, now_ms() + 16_000).await?;
        ensure!(webhook.transitions().into_values().eq([vec![true]]), "{:?}", webhook.received());

        client.lock().value = 0.0;
        eventually("the alert resolves", LIMIT, async || {
            Ok(webhook.received().pop().filter(|alert| !alert.is_firing))
        })
        .await?;
        client.lock().is_stopped = true;
        writing.await?;
        regions.wait_until_replicated(1).await?;
        ensure!(webhook.received().len() == 2, "both regions notify: {:?}", webhook.received());
        check_equal(&eu, &us, r#"{__name__=~"signal|ALERTS|node_.+"}"#).await?;
        ensure!(lost(&client, &eu).await? == lost_first, "the failback has lost samples");
        regions.finish().await
    })
}
