//! Tests SLOs from their files to their error budgets and alerts.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::placement::settled;
use saturn_chaos_tests::remote_write::{NativeHistogram, Series, compress, put_histograms};
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, eventually, now_ms};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(120);
const HOUR_MS: i64 = 3_600_000;
const SLOTH: &str = r#"
version: prometheus/v1
service: web
slos:
  - name: errors
    objective: 99
    sli:
      events:
        error_query: sum(rate(requests_total{code="500"}[{{.window}}]))
        total_query: sum(rate(requests_total[{{.window}}]))
  - name: native
    objective: 90
    period: 3d
    sli:
      events:
        error_query: histogram_count(sum(rate(native[{{.window}}]))) * histogram_fraction(1, Inf, sum(rate(native[{{.window}}])))
        total_query: histogram_count(sum(rate(native[{{.window}}])))
"#;
const OPENSLO: &str = r#"
apiVersion: openslo/v1
kind: SLO
metadata: {name: classic}
spec:
  service: web
  timeWindow: [{duration: 3d, isRolling: true}]
  objectives: [{target: 0.9}]
  indicator:
    spec:
      ratioMetric:
        counter: true
        good: {metricSource: {type: Prometheus, spec: {query: 'classic_bucket{le="1"}'}}}
        total: {metricSource: {type: Prometheus, spec: {query: classic_count}}}
"#;

/// Writes two days of requests with irregular scrapes, restarts, idle hours and incidents at low and high traffic.
/// Failed requests are also the slow ones. Returns their fraction, from the raw samples.
async fn write_traffic(endpoint: &Endpoint) -> Result<f64> {
    let (mut rng, start, mut sums) = (fastrand::Rng::with_seed(7), now_ms() - 49 * HOUR_MS, [0.0; 2]);
    for instance in ["a", "b"] {
        let (mut time, mut counters, mut samples) = (start, [0.0_f64; 2], Vec::new());
        while time < start + 48 * HOUR_MS {
            let hour = (time - start) / HOUR_MS;
            let requests =
                if (10..13).contains(&hour) { 0 } else { rng.u32(1..if hour % 24 < 6 { 20 } else { 3000 }) };
            let failed = (f64::from(requests) * if [3, 30].contains(&hour) { 0.3 } else { 0.002 }).round();
            let is_restart = counters[1] > 100.0 && failed < 10.0 && rng.u32(..300) == 0;
            for (at, added) in [f64::from(requests) - failed, failed].into_iter().enumerate() {
                counters[at] = added + if is_restart { 0.0 } else { counters[at] };
                sums[at] += if samples.is_empty() { 0.0 } else { added };
            }
            samples.push((time, counters));
            time += if rng.u32(..100) == 0 { 200_000 } else { rng.i64(40_000..50_000) };
        }
        let series = |name, label, value: fn([f64; 2]) -> f64| {
            let samples = Vec::from_iter(samples.iter().map(|(time, counters)| (*time, value(*counters))));
            Series::new(&[("__name__", name), ("instance", instance), label], &samples)
        };
        let all = [
            series("requests_total", ("code", "200"), |[good, _]| good),
            series("requests_total", ("code", "500"), |[_, bad]| bad),
            series("classic_bucket", ("le", "1"), |[good, _]| good),
            series("classic_count", ("le", ""), |[good, bad]| good + bad),
        ];
        endpoint.write(&all).await?.check(204, "")?;
        let histogram = |(timestamp_ms, [good, bad]): &(i64, [f64; 2])| NativeHistogram {
            timestamp_ms: *timestamp_ms,
            count: good + bad,
            buckets: vec![*good, *bad],
            ..NativeHistogram::default()
        };
        let mut request = Vec::new();
        put_histograms(
            &mut request,
            &[("__name__", "native"), ("instance", instance)],
            &[],
            &Vec::from_iter(samples.iter().map(histogram)),
        );
        endpoint.write_body(compress(&request)).await?.check(204, "")?;
    }
    Ok(sums[1] / (sums[0] + sums[1]))
}

/// Returns the SLOs once they have their history.
async fn backfilled(endpoint: &Endpoint, count: usize) -> Result<Vec<Value>> {
    eventually("all SLOs are backfilled", LIMIT, async || {
        let slos = endpoint.data("/api/v1/slos", &[]).await?["slos"].as_array().context("no list")?.clone();
        ensure!(
            slos.len() == count && slos.iter().all(|slo| slo["backfilled"] == 1.0 && slo["error"].is_null()),
            "{slos:?}"
        );
        Ok(Some(slos))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_budgets_match_the_raw_samples_although_nodes_die_and_shards_move() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let (endpoint, dir) = (cluster.endpoint(0, "anonymous"), cluster.dir().join("slos"));
    let ratio = write_traffic(&endpoint).await?;
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("sloth.yml"), SLOTH)?;
    std::fs::write(dir.join("open.yml"), OPENSLO)?;
    let folder = dir.display().to_string();
    ensure!(
        cluster.saturnctl(0, &["apply", &folder])?.contains("create SLO web/classic of tenant anonymous")
    );
    for node in [1, 2] {
        cluster.kill9(node)?;
        cluster.restart(node).await?;
    }
    let fourth = cluster.add("zone-3");
    cluster.restart(fourth).await?;
    cluster.saturnctl(0, &["ring", "replace", "node-3", "node-4", "--yes"])?;
    settled(&cluster, 0, &[0, 1, fourth]).await?;
    for (slo, budget) in backfilled(&endpoint, 3).await?.iter().zip([0.1, 0.01, 0.1]) {
        let used = 1.0 - slo["series"][0]["budgetRemaining"].as_f64().context("no budget")?;
        ensure!((used / (ratio / budget) - 1.0).abs() < 1e-3, "expected a ratio of {ratio}: {slo}");
    }
    let listed = cluster.saturnctl(0, &["slo", "ls"])?;
    ensure!(
        listed.contains("web/errors") && listed.contains(&format!("{:.3}%", 100.0 - 100.0 * ratio)),
        "{listed}"
    );

    // A changed SLI gets its own history.
    std::fs::write(dir.join("open.yml"), OPENSLO.replace(r#"classic_bucket{le="1"}"#, "classic_count"))?;
    std::fs::write(dir.join("sloth.yml"), cluster.saturnctl(0, &["slo", "get", "web/errors"])?)?;
    let applied = cluster.saturnctl(0, &["apply", &folder, "--prune"])?;
    ensure!(
        applied.contains("delete SLO web/native") && applied.ends_with("2 changes made, 1 unchanged\n"),
        "{applied}"
    );
    eventually("the new SLI has no bad events", LIMIT, async || {
        Ok((backfilled(&endpoint, 2).await?[0]["series"][0]["attainment"] == 1.0).then_some(()))
    })
    .await?;
    cluster.finish().await
}

#[tokio::test]
async fn an_outage_fires_the_alert_and_only_the_slo_changes_its_rules() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (endpoint, now) = (cluster.endpoint(0, "anonymous"), now_ms());
    let samples = Vec::from_iter((-120..20).map(|step| (now + step * 15_000, (step + 120) as f64)));
    endpoint
        .write(&[Series::new(&[("__name__", "requests_total"), ("code", "500")], &samples)])
        .await?
        .check(204, "")?;
    let (file, sloth) =
        (cluster.dir().join("slo.yml"), SLOTH.split("  - name: native").next().unwrap_or_default());
    let path = file.display().to_string();
    std::fs::write(&file, sloth.replace("99", "199"))?;
    let error = format!("{:#}", cluster.saturnctl(0, &["slo", "load", &path]).err().context("accepted")?);
    ensure!(error.contains("slo.yml: line 6: slos[0].objective: invalid objective"), "{error}");
    std::fs::write(&file, format!("{sloth}    period: 1h\n    interval: 2s\n"))?;
    cluster.saturnctl(0, &["slo", "load", &path])?;
    eventually("the alert reaches the Alertmanager", LIMIT, async || {
        let alerts = endpoint.get("/api/v2/alerts", &[("filter", "sloth_slo=errors")]).await?.text;
        Ok(alerts.contains("SLO web/errors uses its error budget at 100.0 times").then_some(()))
    })
    .await?;
    ensure!(cluster.saturnctl(0, &["slo", "ls"])?.contains("firing: page"));

    // Tools that sync rules do not see the group, and cannot change it.
    endpoint.get("/config/v1/rules", &[]).await?.check(200, "{}")?;
    endpoint.get("/api/v1/rules", &[]).await?.check(200, "saturn:slos")?;
    endpoint.delete("/config/v1/rules/saturn:slos").await?.check(400, "saturnctl slo")?;
    ensure!(
        super::set_rules(&endpoint, "saturn:slos", "{name: g, rules: [{record: a, expr: b}]}").await.is_err()
    );

    cluster.saturnctl(0, &["tenant", "set", "--tenant", "full", "rules_bytes_max=1000"])?;
    let error = format!(
        "{:#}",
        cluster.saturnctl(0, &["slo", "load", &path, "--tenant=full"]).err().context("accepted")?
    );
    ensure!(error.contains("rules_bytes_max"), "{error}");
    cluster.saturnctl(0, &["slo", "delete", "web/errors"])?;
    endpoint.delete("/api/v1/slos/web/errors").await?.check(404, "not found")?;
    cluster.finish().await
}

#[tokio::test]
async fn a_past_period_is_computed_and_only_the_failing_route_fires() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "anonymous");
    let now = now_ms() / 1000 * 1000;

    // Each route has one request a minute. One route always fails, and the other did from 90 to 80 minutes ago.
    let failed = |route, minute: i64| if route == "bad" { minute + 180 } else { (minute + 90).clamp(0, 10) };
    for route in ["bad", "good"] {
        let counter = |code, value: &dyn Fn(i64) -> i64| {
            let samples =
                Vec::from_iter((-180..5).map(|minute| (now + minute * 60_000, value(minute) as f64)));
            Series::new(&[("__name__", "requests_total"), ("route", route), ("code", code)], &samples)
        };
        let errors = counter("500", &|minute| failed(route, minute));
        let others = counter("200", &|minute| minute + 180 - failed(route, minute));
        endpoint.write(&[errors, others]).await?.check(204, "")?;
    }
    let sloth =
        SLOTH.split("  - name: native").next().unwrap_or_default().replace("sum(", "sum by (route) (");
    let file = cluster.dir().join("slo.yml");
    std::fs::write(&file, format!("{sloth}    period: 1h\n    interval: 5s\n"))?;
    cluster.saturnctl(0, &["slo", "load", &file.display().to_string()])?;
    backfilled(&endpoint, 1).await?;

    // The events then cover the start of the past period, but not all of it.
    let stored = endpoint.data("/api/v1/slos", &[]).await?["slos"][0].take();
    let id = format!(
        "{}/{}",
        stored["service"].as_str().context("service")?,
        stored["name"].as_str().context("name")?
    );
    cluster.saturnctl(0, &["rules", "backfill", "saturn:slos", &id, "--start=-102m", "--end=-98m"])?;

    let time = (now / 1000 - 40 * 60).to_string();
    let past = endpoint.get("/api/v1/slos", &[("time", &time)]).await?;
    let past: Value = serde_json::from_str(&past.text)?;
    let attainment = past["data"]["slos"][0]["series"][1]["attainment"].as_f64().context("no attainment")?;
    ensure!((attainment - 5.0 / 6.0).abs() < 0.01, "{past}");

    let start = (now / 1000 - 140 * 60).to_string();
    let longer = endpoint.data("/api/v1/slos", &[("since", &start), ("time", &time)]).await?;
    let attainment = longer["slos"][0]["series"][1]["attainment"].as_f64().context("no attainment")?;
    ensure!((attainment - 0.9).abs() < 0.01, "{longer}");
    ensure!(longer["slos"][0]["periodStart"] == now / 1000 - 140 * 60, "{longer}");
    let without_time = endpoint.get("/api/v1/slos", &[("since", &start)]).await?;
    ensure!(without_time.status == 400 && without_time.text.contains("since"), "{without_time:?}");

    // The month that has just begun might have no requests yet.
    let month = jiff::Timestamp::from_millisecond(now - 300_000)?.strftime("%Y-%m").to_string();
    let csv = cluster.saturnctl(0, &["slo", "ls", "--month", &month, "-o", "csv"])?;
    ensure!(csv.contains(r#"web,errors,"route=""bad""",0.99,0,-9"#), "{csv}");

    let listed = eventually("the alert fires", LIMIT, async || {
        Ok(Some(cluster.saturnctl(0, &["slo", "ls"])?).filter(|listed| listed.contains("firing")))
    })
    .await?;
    let firing = Vec::from_iter(listed.lines().filter(|row| row.contains("firing: page")));
    ensure!(listed.contains("good") && matches!(firing[..], [row] if row.contains("bad")), "{listed}");
    cluster.finish().await
}
