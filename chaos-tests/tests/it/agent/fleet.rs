//! Tests fleet management: the inventory, silent hosts, and the rollout of valid and broken remote
//! configurations.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Agent, Cluster, eventually, latency, now_ms};
use saturn_formats::fleet::{AgentReport, FleetReport};
use serde_json::{Value, json};

use super::{free_address, small_cluster, target, until};
use crate::protocols::wait_for_value;
use crate::tools::system::web_ui::run_browser_tests;

/// The tenant of requests that name none.
const TENANT: &str = "anonymous";

/// Factor by which the agents' default intervals are shortened.
fn time_scale() -> u32 {
    if std::env::var_os("SATURN_TEST_REAL_TIME").is_some() { 1 } else { 15 }
}

fn start(cluster: &Cluster, number: usize) -> Result<Agent> {
    let scaled = |seconds: u32| format!("{}ms", seconds * 1000 / time_scale());
    let mut settings = json!({"interval": scaled(15), "heartbeat_interval": scaled(60), "remote": {"probation": scaled(150)}});
    settings["endpoints"] = (0..cluster.size()).map(|index| cluster.url(index)).collect();
    (settings["instance"], settings["host"]) =
        (format!("host-{number:02}").into(), json!({"profile": "small"}));
    settings["remote"]["allow"] = json!(["endpoints"]);
    Agent::start(json!({"agent": settings}))
}

fn roll_out(cluster: &Cluster, config: &Value, flags: &[&str]) -> Result<String> {
    let file = cluster.dir().join("remote.yml");
    std::fs::write(&file, config.to_string())?;
    cluster.saturnctl(0, &[&["agents", "config", "set", "web", &file.display().to_string()], flags].concat())
}

async fn wait_for_fleet(cluster: &Cluster, what: &str, check: impl Fn(&FleetReport) -> bool) -> Result<()> {
    eventually(what, Duration::from_secs(280), async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let fleet = serde_json::from_value(cluster.endpoint(0, TENANT).data("/api/v1/agents", &[]).await?)?;
        ensure!(check(&fleet), "{fleet:#?}");
        Ok(Some(()))
    })
    .await
}

fn has_adopted(agent: &AgentReport, id: &str) -> bool {
    agent.heartbeat.running.as_deref() == Some(id)
        && !agent.heartbeat.is_on_probation
        && agent.heartbeat.targets_up == 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configuration_that_breaks_delivery_reaches_one_agent_and_is_rolled_back() -> Result<()> {
    let cluster = small_cluster(1).await?;
    let agents = (0..3).map(|number| start(&cluster, number)).collect::<Result<Vec<_>>>()?;
    wait_for_fleet(&cluster, "all are known", |fleet| fleet.total == 3).await?;
    for (settings, reason) in [
        (json!({"endpoints": [format!("http://{}", free_address())]}), "no recent samples were delivered"),
        (json!({"exec": [{"name": "a", "command": ["/bin/true"]}]}), "may not set agent.exec"),
    ] {
        roll_out(&cluster, &json!({"agent": settings}), &[])?;
        let has_refused = |agent: &&AgentReport| {
            agent.heartbeat.refused.as_ref().is_some_and(|refused| refused.reason.contains(reason))
        };
        wait_for_fleet(&cluster, reason, |fleet| {
            fleet.configs[0].state == "stopped"
                && fleet.silent == 0
                && fleet.agents.iter().filter(has_refused).count() == 1
        })
        .await?;
    }
    drop(agents);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_host_keeps_its_series_through_a_restart_of_the_cluster_until_it_is_retired() -> Result<()> {
    const LAST_SEEN: &str = "saturn_agent_last_seen_timestamp_seconds";
    let mut cluster = small_cluster(3).await?;
    let (mut agent, store) = (start(&cluster, 0)?, cluster.endpoint(1, TENANT));
    until("it is tagged", async || cluster.saturnctl(2, &["agents", "tag", "host-00", "team=db"]).map(drop))
        .await?;
    wait_for_value(&store, "up", "1").await?;
    agent.process()?.kill9()?;
    wait_for_fleet(&cluster, "it is silent", |fleet| fleet.silent == 1).await?;
    let noticed = now_ms() / 1000;
    ensure!(cluster.endpoint(0, "another").data("/api/v1/agents", &[]).await?["total"] == 0);

    cluster.kill9_all()?;
    let stopped = now_ms() / 1000 + 1;
    cluster.restart_all().await?;
    wait_for_value(
        &store,
        &format!("count({LAST_SEEN}{{team='db'}} < {noticed} and timestamp({LAST_SEEN}) > {stopped})"),
        "1",
    )
    .await?;
    until("it is listed", async || {
        let listed = cluster.saturnctl(0, &["agents", "silent"])?;
        ensure!(listed.contains("host-00") && listed.contains("silent since"), "{listed}");
        Ok(())
    })
    .await?;
    until("it retires", async || agent.output(&["retire"]).await.map(drop)).await?;
    wait_for_value(&store, &format!("absent({{job='node'}} or {LAST_SEEN})"), "1").await?;
    cluster.finish().await
}

mod exclusive {
    use super::*;

    mod system {
        use super::*;

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn twenty_agents_roll_back_a_broken_configuration_and_the_web_ui_shows_why() -> Result<()> {
            let cluster = small_cluster(1).await?;
            let agents = (0..20).map(|number| start(&cluster, number)).collect::<Result<Vec<_>>>()?;
            wait_for_fleet(&cluster, "all are known", |fleet| fleet.total == 20).await?;
            let scraping = |target: String| json!({"scrape_configs": [{"job_name": "web", "static_configs": [{"targets": [target]}]}]});
            roll_out(&cluster, &scraping(target().await?), &["--at-once", "--step=1s"])?;
            let all_keep_the_good_one =
                |fleet: &FleetReport| fleet.agents.iter().all(|agent| has_adopted(agent, "web@1"));
            wait_for_fleet(&cluster, "a good one is kept", |fleet| {
                fleet.configs[0].state == "done" && all_keep_the_good_one(fleet)
            })
            .await?;

            wait_for_value(&cluster.endpoint(0, TENANT), "count(m{instance=~'host-..:.+'})", "20").await?;

            let began = Instant::now();
            roll_out(&cluster, &scraping(free_address()), &["--at-once"])?;
            wait_for_fleet(&cluster, "all try a wrong one", |fleet| fleet.configs[0].running == 20).await?;
            wait_for_fleet(&cluster, "all are back", |fleet| {
                fleet.configs[0].running == 0 && fleet.configs[0].state == "stopped"
            })
            .await?;
            latency::report("a rollback of 20 agents", began.elapsed() * time_scale());
            wait_for_fleet(&cluster, "all targets are up again", all_keep_the_good_one).await?;
            let listed = cluster.saturnctl(0, &["agents", "config", "ls"])?;
            ensure!(listed.contains("job web has 0 targets up, down from 1"), "{listed}");
            run_browser_tests("fleet", &cluster.url(0), &[]).await?;
            drop(agents);
            cluster.finish().await
        }
    }
}

fn set_ingest(cluster: &Cluster, settings: &str) -> Result<String> {
    let file = cluster.dir().join("ingest.yml");
    std::fs::write(&file, settings)?;
    cluster.saturnctl(0, &["tenant", "ingest", "--tenant", TENANT, "--file", &file.display().to_string()])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chosen_tags_label_the_samples_of_a_host_also_after_a_start_during_an_outage() -> Result<()> {
    let mut cluster = small_cluster(1).await?;
    let mut agent = start(&cluster, 0)?;
    let store = cluster.endpoint(0, TENANT);
    let tags = ["agents", "tag", "host-00", "team=db", "owner=ada", "mode=tag"];
    until("it is tagged", async || cluster.saturnctl(0, &tags).map(drop)).await?;
    for invalid in ["[instance]", "[__name__]", "['a b']", "team", "[a, b, c, d, e, f, g, h, i]"] {
        ensure!(set_ingest(&cluster, &format!("host_tags: {invalid}")).is_err(), "{invalid}");
    }

    set_ingest(&cluster, "host_tags: [team, mode, unused]")?;
    wait_for_value(&store, "count(node_load1{team='db', owner='', unused=''})", "1").await?;
    wait_for_value(&store, "count(node_load1)", "1").await?;
    wait_for_value(&store, "group(node_cpu_seconds_total{team='db', mode='idle'})", "1").await?;

    cluster.kill9_all()?;
    agent.process()?.kill9()?;
    let stopped = now_ms() / 1000 + 1;
    agent.restart()?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let window = format!("[2s] @ {}", stopped + 2);
    cluster.restart_all().await?;
    wait_for_value(&store, &format!("count(count_over_time(node_load1{{team='db'}}{window}))"), "1").await?;
    wait_for_value(&store, &format!("count(count_over_time(node_load1{window}))"), "1").await?;

    set_ingest(&cluster, "host_tags: []")?;
    wait_for_value(&store, "count(node_load1{team=''}) * count(node_load1)", "1").await?;
    drop(agent);
    cluster.finish().await
}
