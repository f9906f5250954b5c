//! Runs the web UI's end-to-end tests (`ui/e2e/`) in a real browser against real servers.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, NodeExporter, Prometheus, PrometheusOptions, Signal,
    eventually, now_ms,
};
use saturn_proto::operator::{LOOPBACK_SECRET, authorization};

use crate::tools::demo;

const LIMIT: Duration = Duration::from_secs(60);
const END_LIMIT: Duration = Duration::from_secs(40);
/// Number of metric names, and how many are written per request.
const NAMES: usize = 1_000_000;
const NAMES_AT_ONCE: usize = 50_000;

/// Runs the end-to-end tests in files with this name. `environment` holds additional variables for them.
#[expect(clippy::print_stdout, reason = "the times that the browser tests measure")]
pub(crate) async fn run_browser_tests(name: &str, url: &str, environment: &[(&str, &str)]) -> Result<()> {
    let mut command = Command::new("npm");
    command.args(["run", "--silent", "e2e", "--", name]).current_dir("../ui");
    command.env("SATURN_URL", format!("{url}/")).env("NO_COLOR", "1").envs(environment.iter().copied());
    let output = tokio::task::spawn_blocking(move || command.output()).await?;
    let output =
        output.context("cannot start npm: `make system-deps` installs what the browser tests need")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
    println!("{text}");
    Ok(())
}

/// Writes 50 series with one sample per second.
async fn write_many_points(endpoint: &Endpoint) -> Result<()> {
    let now_s = now_ms() / 1000;
    let samples = |n: i64| -> Vec<(i64, f64)> {
        (now_s - 1200..now_s + 300).map(|time| (time * 1000, ((time + n * 40) as f64 / 60.0).sin())).collect()
    };
    let series: Vec<Series> = (0..50)
        .map(|n: i64| Series::new(&[("__name__", "wide"), ("n", &n.to_string())], &samples(n)))
        .collect();
    let written = endpoint.write(&series).await?;
    ensure!(written.status == 204, "{written:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tour_of_the_demo_works() -> Result<()> {
    run_on_demo(&["demo"], &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_page_is_usable_and_dashboards_can_be_edited() -> Result<()> {
    run_on_demo(&["accessibility", "dashboards"], &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alert_leads_to_its_slo_and_a_trace_and_costs_can_be_cut() -> Result<()> {
    run_on_demo(&["services"], &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conformance_dashboards_of_grafana_are_drawn() -> Result<()> {
    let dir = saturn_test_support::conformance::path("grafana/dashboards");
    run_on_demo(&["grafana"], &[("GRAFANA_DASHBOARDS", &dir.to_string_lossy())]).await
}

async fn run_on_empty_node(name: &str) -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    run_browser_tests(name, &cluster.url(0), &[("OPERATOR", &authorization(LOOPBACK_SECRET))]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_user_gets_notified_and_builds_dashboards_without_a_terminal() -> Result<()> {
    run_on_empty_node("first-hour").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graphs_end_at_the_end_of_their_range_and_agree_with_their_figures() -> Result<()> {
    run_on_empty_node("graph-ends").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_typed_query_is_the_one_that_runs() -> Result<()> {
    run_on_empty_node("query-editor").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn teams_have_their_own_limits_and_a_monthly_report_prints() -> Result<()> {
    run_on_empty_node("report").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forms_keep_their_input_and_submit_once() -> Result<()> {
    run_on_empty_node("forms").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actions_do_what_they_name_and_statuses_are_those_of_the_server() -> Result<()> {
    run_on_empty_node("effects").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restricted_keys_and_the_audit_log_work_on_three_nodes_with_tls() -> Result<()> {
    let extra_args = vec!["--http.allow-anonymous=false".to_owned()];
    let options = ClusterOptions { nodes: 3, with_secret: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options)?;
    cluster.tolerate(LogTolerance::Warnings);
    let certificates = cluster.dir().join("certificates");
    cluster.saturnctl(0, &["certificate", "create", &certificates.to_string_lossy()])?;
    cluster.enable_tls(&certificates)?;
    cluster.restart_all().await?;

    let scopes = ["--scope=read", "--scope=write", "--scope=admin", "--all-tenants"];
    let admin = cluster.saturnctl(0, &[&["key", "create", "Ann"], &scopes[..]].concat())?;
    let authority = certificates.join("ca.crt");
    let environment = [("ADMIN_KEY", admin.trim()), ("NODE_EXTRA_CA_CERTS", &authority.to_string_lossy())];
    run_browser_tests("secured", &cluster.url(2), &environment).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_are_queried_and_promoted() -> Result<()> {
    let extra_args = vec!["--cluster.region=eu".to_owned()];
    let eu =
        Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    let us = crate::regions::start_standby(&eu).await?;
    for (cluster, value) in [(&eu, 1.0), (&us, 20.0)] {
        let series = Series::new(&[("__name__", "weight")], &[(now_ms() - 60_000, value)]);
        Endpoint::plain(&cluster.url(0)).write(&[series]).await?.check(204, "")?;
    }
    run_browser_tests("regions", &us.url(0), &[]).await?;
    tokio::try_join!(eu.finish(), us.finish()).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kept_demo_keeps_the_receivers_and_links_of_its_user() -> Result<()> {
    const PATHS: [&str; 2] = ["am/api/v1/alerts", "api/v1/link_templates"];
    let dir = tempfile::tempdir()?;
    let client = reqwest::Client::new();
    let read = async |url: String| client.get(url).send().await?.error_for_status()?.text().await;

    let (mut demo, url) = demo::start(&dir.path().join("data"), &[]).await?;
    for path in PATHS {
        let edited = read(format!("{url}/{path}")).await?.replace("Logs", "Mine").replace("5s", "7s");
        client.post(format!("{url}/{path}")).body(edited).send().await?.error_for_status()?;
    }
    demo.signal(Signal::Interrupt)?;
    demo.wait_end(END_LIMIT).await?;
    std::fs::remove_file(dir.path().join("data.log"))?;

    let (mut demo, url) = demo::start(&dir.path().join("data"), &[]).await?;
    for (path, edit) in PATHS.into_iter().zip(["group_interval: 7s", "name: Mine"]) {
        let text = read(format!("{url}/{path}")).await?;
        ensure!(text.contains(edit) && text.contains(&format!("{url}/demo/")), "{text}");
    }
    demo.signal(Signal::Interrupt)?;
    demo.wait_end(END_LIMIT).await.map(drop)
}

async fn run_on_demo(names: &[&str], environment: &[(&str, &str)]) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut demo, url) = demo::start(&dir.path().join("data"), &[]).await?;
    // Third-party dashboards need the metrics of real hosts.
    let exporter = NodeExporter::start(dir.path()).await?;
    let options = PrometheusOptions {
        scrape: vec![("node-exporter".to_owned(), vec![exporter.address().to_owned()])],
        remote_write: vec![format!("{url}/t/demo/api/v1/write")],
        ..PrometheusOptions::default()
    };
    let prometheus = Prometheus::start(dir.path(), &options).await?;
    for name in names {
        run_browser_tests(name, &url, environment).await?;
    }
    drop((prometheus, exporter));
    demo.signal(Signal::Interrupt)?;
    let status = demo.wait_end(END_LIMIT).await?;
    ensure!(status.success(), "the demo ended with {status}:\n{}", demo.log_tail());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_read_and_operators_drain_a_node() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        nodes: 4,
        zones: 3,
        with_secret: true,
        extra_args: vec!["--http.allow-anonymous=false".to_owned()],
        ..ClusterOptions::default()
    })
    .await?;
    cluster.tolerate(LogTolerance::Warnings);
    let key = |args: &[&str]| {
        let created = cluster.saturnctl(0, &[&["key", "create", "a person"], args].concat())?;
        created
            .split_whitespace()
            .find(|word| word.starts_with("saturn_"))
            .map(str::to_owned)
            .context("no key")
    };
    let reader = key(&["--scope", "read", "--scope", "write", "--tenant", "shop"])?;
    let admin = key(&["--scope", "read", "--scope", "admin", "--all-tenants"])?;
    let client = Endpoint::for_tenant(&cluster.url(0), "shop");
    eventually("a sample", LIMIT, async || {
        let series = Series::new(&[("__name__", "up")], &[(now_ms() - 20_000, 1.0), (now_ms(), 1.0)]);
        let request = client.write_request(compress(&encode(&[series])))?;
        let written = client.send(request.bearer_auth(&reader)).await?;
        ensure!(written.status == 204, "{written:?}");
        Ok(Some(()))
    })
    .await?;
    run_browser_tests("cluster", &cluster.url(0), &[("READ_KEY", &reader), ("ADMIN_KEY", &admin)]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explore_page_works_on_the_demo() -> Result<()> {
    run_on_demo(&["explore"], &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graph_of_many_points_is_drawn_once_for_each_refresh() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    write_many_points(&cluster.endpoint(0, "anonymous")).await?;
    run_browser_tests("rendering", &cluster.url(0), &[]).await?;
    cluster.finish().await
}

mod exclusive {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_million_metric_names_are_searched_on_the_server() -> Result<()> {
        let mut cluster = Cluster::start(1).await?;
        cluster.tolerate(LogTolerance::Warnings);
        // Requests that name no tenant use this one.
        let endpoint = cluster.endpoint(0, "anonymous");
        let now = now_ms();
        for first in (0..NAMES).step_by(NAMES_AT_ONCE) {
            let named = |n: usize| Series::new(&[("__name__", &format!("metric_{n}"))], &[(now, 1.0)]);
            let series: Vec<Series> = (first..first + NAMES_AT_ONCE).map(named).collect();
            let written = endpoint.write(&series).await?;
            ensure!(written.status == 204, "{written:?}");
        }
        run_browser_tests("completion", &cluster.url(0), &[]).await?;
        cluster.finish().await
    }
}
