//! Tests `saturnctl rules backfill`.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, MINUTE_MS};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually, now_ms};
use saturn_formats::prometheus::blocks::BlockWriter;
use saturn_formats::prometheus::remote_read::xor_chunks;
use saturn_model::Labels;

use super::set_rules;

const MINUTES: i64 = 60;

/// A node, and an hour of the past.
struct Past {
    cluster: Cluster,
    endpoint: Endpoint,
    tenant: String,
    start: i64,
}

impl Past {
    async fn start() -> Result<Self> {
        let extra_args = vec!["--web.enable-admin-api".to_owned()];
        let cluster =
            Cluster::start_with(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
        let endpoint = cluster.endpoint(0, "anonymous");
        let start = (now_ms() / MINUTE_MS - 120) * MINUTE_MS;
        Ok(Self { cluster, endpoint, tenant: "anonymous".to_owned(), start })
    }

    fn use_tenant(&mut self, tenant: String) {
        self.endpoint = self.cluster.endpoint(0, &tenant);
        self.tenant = tenant;
    }

    fn at(&self, minute: i64) -> i64 {
        self.start + minute * MINUTE_MS
    }

    async fn write(&self, labels: &[(&str, &str)], values: impl Iterator<Item = (i64, f64)>) -> Result<()> {
        let samples = Vec::from_iter(values.map(|(minute, value)| (self.at(minute), value)));
        self.endpoint.write(&[Series::new(labels, &samples)]).await?.check(204, "")?;
        Ok(())
    }

    async fn set_group(&self, name: &str, rules: &str) -> Result<()> {
        let group = format!(
            "{{name: {name}, interval: 1m, align_evaluation_time_on_interval: true, rules: [{rules}]}}"
        );
        set_rules(&self.endpoint, "ns", &group).await
    }

    fn backfill(&self, names: &[&str], minutes: Range<i64>) -> Result<String> {
        let [from, to] = [minutes.start, minutes.end - 1].map(|minute| (self.at(minute) / 1000).to_string());
        let command = ["rules", "backfill", "--start", &from, "--end", &to, "--tenant", &self.tenant];
        self.cluster.saturnctl(0, &[&command, names].concat())
    }

    /// Imports a metric that another system has recorded, 23 seconds before each of these minutes.
    fn import(&self, metric: &str, minutes: Range<i64>, value: f64) -> Result<()> {
        let dir = tempfile::tempdir_in(self.cluster.dir())?;
        let times = Vec::from_iter(minutes.map(|minute| self.at(minute) - 23_000));
        let mut block = BlockWriter::create(dir.path())?;
        let labels = Labels::from_pairs([("__name__", metric)])?;
        block.add(&labels, &xor_chunks(&times, &vec![value; times.len()]), 0)?;
        block.finish()?;

        let dir = dir.path().display().to_string();
        self.cluster.saturnctl(0, &["import", "prometheus-blocks", &dir, "--tenant", &self.tenant]).map(drop)
    }

    /// The sum of all samples of a metric in the hour.
    async fn sum(&self, metric: &str) -> Result<f64> {
        let query = format!("sum(sum_over_time({metric}[1h])) or vector(0)");
        Ok(self.endpoint.query(&query, self.at(MINUTES - 1)).await?.single()?.parse()?)
    }
}

#[tokio::test]
async fn backfilled_series_equal_their_queries() -> Result<()> {
    let past = Past::start().await?;
    let endpoint = &past.endpoint;
    past.write(&[("__name__", "x")], (0..MINUTES).map(|minute| (minute, (minute % 5) as f64))).await?;
    for (name, rules) in [
        ("a_reader", "{record: 'x:more', expr: 'x:double + 1'}, {alert: High, expr: x > 0}"),
        (
            "b_writer",
            "{record: 'x:high', expr: x > 1, labels: {k: v}}, {record: 'x:double', expr: 'x:high * 2'}",
        ),
        ("c_recursive", "{record: 'x:count', expr: '(x:count or vector(0)) + 1'}"),
    ] {
        past.set_group(name, rules).await?;
    }

    let (start, end) = (past.start, past.at(MINUTES - 1));
    for names in [&["ns"][..], &["ns", "a_reader"], &["ns"]] {
        let output = past.backfill(names, 0..MINUTES)?;
        ensure!(output.contains("ns/a_reader: 60 evaluations, 36 samples"), "{output}");
        let recorded = endpoint.query_range("sum(x:more{k='v'})", start, end, MINUTE_MS).await?;
        let computed = endpoint.query_range("sum((x > 1) * 2 + 1)", start, end, MINUTE_MS).await?;
        ensure!(recorded.series() == computed.series(), "{recorded:?}");
        ensure!(endpoint.query("x:count", end).await?.single()? == "60");
    }
    ensure!(endpoint.query("ALERTS[1h]", end).await?.is_empty());

    let error = past.backfill(&["ns", "other"], 0..MINUTES).err().context("it exists")?;
    ensure!(error.to_string().contains("group other not found"), "{error}");
    past.set_group("b_writer", "{record: 'x:double', expr: 'x:more * 2'}").await?;
    let error = past.backfill(&["ns"], 0..MINUTES).err().context("it has an order")?;
    ensure!(error.to_string().contains("x:more in group a_reader, x:double in group b_writer"), "{error}");
    past.cluster.finish().await
}

#[tokio::test]
async fn results_stay_without_their_input_and_if_another_rule_records_them() -> Result<()> {
    let past = Past::start().await?;
    let ones = || (0..MINUTES).map(|minute| (minute, 1.0));
    past.write(&[("__name__", "x"), ("site", "eu")], ones()).await?;
    past.write(&[("__name__", "of_expired")], ones()).await?;
    past.write(&[("__name__", "shared"), ("site", "us")], ones()).await?;
    past.set_group("own", "{record: of_expired, expr: expired / on () x}, {record: shared, expr: x}").await?;
    past.set_group("other", "{record: shared, expr: y}").await?;

    past.backfill(&["ns"], 0..MINUTES)?;
    let sums = [past.sum("of_expired").await?, past.sum("shared").await?];
    ensure!(sums == [60.0, 120.0], "{sums:?}");
    past.cluster.finish().await
}

#[tokio::test]
async fn downsampled_results_are_neither_damaged_nor_doubled() -> Result<()> {
    let mut past = Past::start().await?;
    past.start = (now_ms() / DAY_MS - 5) * DAY_MS + 60 * MINUTE_MS;
    past.write(&[("__name__", "x"), ("pod", "a")], (0..MINUTES).map(|minute| (minute, 10.0))).await?;
    past.set_group("g", "{record: r, expr: x}").await?;
    past.backfill(&["ns"], 0..MINUTES)?;
    past.cluster.saturnctl(
        0,
        &["tenant", "set", "--tenant", &past.tenant, "retention=2d", "retention_30m=30d", "--yes"],
    )?;
    eventually("the day is downsampled", Duration::from_secs(60), async || {
        past.cluster.flush_and_compact().await?;
        let exported = past.endpoint.post_form("/api/v1/export", &[("match[]", "r".to_owned())]).await?;
        Ok(exported.text.contains("downsampledDays").then_some(()))
    })
    .await?;
    let before = past.sum("r").await?;

    // The first gives the same series, and the second another.
    for expr in ["x / 10", "sum(x)"] {
        past.set_group("g", &format!("{{record: r, expr: {expr}}}")).await?;
        let error = past.backfill(&["ns"], 0..MINUTES).err().context(expr)?;
        ensure!(error.to_string().contains("downsampled, and cannot be replaced"), "{error}");
        let after = past.sum("r").await?;
        ensure!(before == 600.0 && after == before, "{expr}: {before}, and then {after}");
    }
    past.cluster.finish().await
}

/// The raw samples and the rules, from which all results follow.
struct Model {
    /// The value of each pod at each minute.
    pods: Vec<Vec<f64>>,
    factor: u32,
    threshold: u32,
}

impl Model {
    /// The reader comes first, and finds its input by a regular expression.
    async fn store_rules(&self, past: &Past) -> Result<()> {
        let Self { factor, threshold, .. } = self;
        past.set_group(
            "a",
            &format!(r#"{{record: high, expr: 'sum({{__name__=~"tot.+"}}) > {threshold}'}}"#),
        )
        .await?;
        past.set_group("b", &format!("{{record: total, expr: sum(x) * {factor}}}")).await
    }

    async fn add_pod(&mut self, past: &Past, random: &mut fastrand::Rng) -> Result<()> {
        let pod = self.pods.len();
        let values = Vec::from_iter((0..MINUTES).map(|_| f64::from(random.u8(..10))));
        past.write(&[("__name__", "x"), ("pod", &pod.to_string())], (0..).zip(values.iter().copied()))
            .await?;
        self.pods.push(values);
        Ok(())
    }

    async fn check(&self, past: &Past) -> Result<()> {
        let total_at = |minute: usize| self.pods.iter().map(|values| values[minute]).sum::<f64>();
        let totals = (0..MINUTES as usize).map(|minute| total_at(minute) * f64::from(self.factor));
        let high = totals.clone().filter(|total| *total > f64::from(self.threshold));
        let expected = [totals.sum::<f64>(), high.sum()];

        let found = [past.sum("total").await?, past.sum("high").await?];
        ensure!(found == expected, "the sums are {found:?} instead of {expected:?}");
        Ok(())
    }
}

async fn run_sequence(past: &Past, seed: u64) -> Result<()> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut model = Model { pods: Vec::new(), factor: 3, threshold: 0 };
    model.add_pod(past, &mut random).await?;
    model.store_rules(past).await?;

    let some_minutes = |random: &mut fastrand::Rng| random.i64(1..20)..random.i64(30..MINUTES);
    for _ in 0..3 {
        for _ in 0..4 {
            match random.u8(..4) {
                0 => past.import("total", some_minutes(&mut random), 1000.0)?,
                1 => model.add_pod(past, &mut random).await?,
                2 => {
                    model.factor = random.u32(1..5);
                    model.threshold = random.u32(..30);
                    model.store_rules(past).await?;
                }
                // What an interrupted backfill has done.
                _ => drop(past.backfill(&["ns", ["a", "b"][random.usize(..2)]], some_minutes(&mut random))?),
            }
        }

        past.backfill(&["ns"], 0..MINUTES)?;
        model.check(past).await.context("after a backfill")?;
        past.import("total", some_minutes(&mut random), 1000.0)?;
        model.check(past).await.context("after an import")?;
    }
    Ok(())
}

#[tokio::test]
async fn imports_edits_and_late_samples_in_any_order_leave_the_results_of_the_raw_samples() -> Result<()> {
    let mut past = Past::start().await?;
    // A result that replaces a smaller one is logged as a conflict.
    past.cluster.tolerate(LogTolerance::Warnings);
    for seed in 1..=4 {
        past.use_tenant(format!("seed-{seed}"));
        run_sequence(&past, seed).await.with_context(|| format!("seed {seed}"))?;
    }
    past.cluster.finish().await
}
