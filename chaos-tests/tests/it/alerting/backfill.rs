//! Tests `saturnctl rules backfill`.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, MINUTE_MS};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, Process, eventually, now_ms};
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

    fn run(&self, command: &[String]) -> Result<String> {
        self.cluster.saturnctl(0, &Vec::from_iter(command.iter().map(String::as_str)))
    }

    fn backfill_command(&self, names: &[&str], minutes: Range<i64>) -> Vec<String> {
        let [from, to] = [minutes.start, minutes.end - 1].map(|minute| (self.at(minute) / 1000).to_string());
        let command = ["rules", "backfill", "--start", &from, "--end", &to, "--tenant", &self.tenant];
        command.iter().chain(names).map(ToString::to_string).collect()
    }

    fn backfill(&self, names: &[&str], minutes: Range<i64>) -> Result<String> {
        self.run(&self.backfill_command(names, minutes))
    }

    /// The command that imports a series of another system, whose samples are `early_ms` before these minutes.
    fn import_command(
        &self,
        labels: &[(&str, &str)],
        samples: impl Iterator<Item = (i64, f64)>,
        early_ms: i64,
    ) -> Result<Vec<String>> {
        let dir = tempfile::tempdir_in(self.cluster.dir())?.keep();
        let (times, values): (Vec<_>, Vec<_>) =
            samples.map(|(minute, value)| (self.at(minute) - early_ms, value)).unzip();
        let mut block = BlockWriter::create(&dir)?;
        block.add(&Labels::from_pairs(labels.iter().copied())?, &xor_chunks(&times, &values), 0)?;
        block.finish()?;
        Ok(["import", "prometheus-blocks", &dir.display().to_string(), "--tenant", &self.tenant]
            .map(String::from)
            .into())
    }

    /// Kills a command after a while, and possibly the node before that.
    async fn interrupt(&mut self, command: &[String], after: Duration, kills_node: bool) -> Result<()> {
        let mut command =
            self.cluster.saturnctl_command(0, &Vec::from_iter(command.iter().map(String::as_str)));
        let mut client =
            Process::spawn("saturnctl", &mut command, &self.cluster.dir().join("interrupted.log"))?;
        tokio::time::sleep(after).await;
        if kills_node {
            self.cluster.kill9(0)?;
        }
        if client.ended()?.is_none() {
            client.kill9()?;
        }
        if kills_node { self.cluster.restart(0).await } else { Ok(()) }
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
async fn imported_results_go_only_if_their_input_is_complete() -> Result<()> {
    let past = Past::start().await?;
    past.write(&[("__name__", "x")], (-10..MINUTES).map(|minute| (minute, 1.0))).await?;
    let rules = [
        ("regrouped", "sum(x)", 60.0),
        ("shifted", "x / x offset 7d", 300.0),
        ("long", "sum by (site) (label_replace(sum_over_time(x[1d]), 'site', 'eu', '', ''))", 300.0),
        ("fed_back", "missing or fed_back", 300.0),
        ("extended", "label_replace(sum(extended{site!='all'}), 'site', 'all', '', '')", 600.0),
    ];
    for (metric, expr, expected) in rules {
        let samples = (0..MINUTES).map(|minute| (minute, 5.0));
        past.run(&past.import_command(&[("__name__", metric), ("site", "eu")], samples, 23_000)?)?;
        past.set_group(metric, &format!("{{record: {metric}, expr: \"{expr}\"}}")).await?;
        past.backfill(&["ns", metric], 0..MINUTES)?;
        let sum = past.sum(metric).await?;
        ensure!(sum == expected, "{metric}: {sum}");
    }

    // An import restores what a backfill has removed.
    let samples = (0..MINUTES).map(|minute| (minute, 5.0));
    past.run(&past.import_command(&[("__name__", "regrouped"), ("site", "eu")], samples, 23_000)?)?;
    ensure!(past.sum("regrouped").await? == 360.0);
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

    /// The command that replaces the samples of a pod, on one of two schedules.
    fn replace_pod(&mut self, past: &Past, random: &mut fastrand::Rng) -> Result<Vec<String>> {
        let pod = random.usize(..self.pods.len());
        self.pods[pod].fill_with(|| f64::from(random.u8(..10)));
        let samples = (-1..).zip([&[1.0][..], &self.pods[pod], &[1.0]].concat());
        let early_ms = [0, 23_000][random.usize(..2)];
        let mut command =
            past.import_command(&[("__name__", "x"), ("pod", &pod.to_string())], samples, early_ms)?;
        command.push("--replace".to_owned());
        Ok(command)
    }

    async fn check(&self, past: &Past) -> Result<()> {
        let total_at = |minute: usize| self.pods.iter().map(|values| values[minute]).sum::<f64>();
        let totals = (0..MINUTES as usize).map(|minute| total_at(minute) * f64::from(self.factor));
        let high = totals.clone().filter(|total| *total > f64::from(self.threshold));
        let expected = [self.pods.iter().flatten().sum::<f64>(), totals.sum(), high.sum()];

        let found = [past.sum("x").await?, past.sum("total").await?, past.sum("high").await?];
        ensure!(found == expected, "the sums are {found:?} instead of {expected:?}");
        Ok(())
    }
}

async fn run_sequence(past: &mut Past, seed: u64) -> Result<()> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut model = Model { pods: Vec::new(), factor: 3, threshold: 0 };
    model.add_pod(past, &mut random).await?;
    model.store_rules(past).await?;

    let some_minutes = |random: &mut fastrand::Rng| random.i64(1..20)..random.i64(30..MINUTES);
    let import_total = |past: &Past, minutes: Range<i64>| {
        past.import_command(&[("__name__", "total")], minutes.map(|minute| (minute, 1000.0)), 23_000)
    };
    // After a restart, imports wait for the leases of the earlier leader.
    let mut crashes_left = 1;
    for _ in 0..3 {
        for _ in 0..6 {
            let (command, must_finish) = match random.u8(..6) {
                0 => (import_total(past, some_minutes(&mut random))?, false),
                1 => (model.replace_pod(past, &mut random)?, true),
                2 => {
                    let group = ["a", "b"][random.usize(..2)];
                    (past.backfill_command(&["ns", group], some_minutes(&mut random)), false)
                }
                3 => {
                    model.add_pod(past, &mut random).await?;
                    continue;
                }
                4 => {
                    model.factor = random.u32(1..5);
                    model.threshold = random.u32(..30);
                    model.store_rules(past).await?;
                    continue;
                }
                _ => {
                    past.cluster.flush_and_compact().await?;
                    continue;
                }
            };

            let is_interrupted = random.bool();
            if is_interrupted {
                let kills_node = random.bool() && std::mem::take(&mut crashes_left) > 0;
                past.interrupt(&command, Duration::from_millis(random.u64(10..100)), kills_node).await?;
            }
            if must_finish || !is_interrupted {
                past.run(&command)?;
            }
        }

        past.backfill(&["ns"], 0..MINUTES)?;
        model.check(past).await.context("after a backfill")?;
        past.run(&import_total(past, some_minutes(&mut random))?)?;
        model.check(past).await.context("after an import")?;
    }
    Ok(())
}

#[tokio::test]
async fn imports_edits_late_samples_and_crashes_in_any_order_leave_the_results_of_the_raw_samples()
-> Result<()> {
    let mut past = Past::start().await?;
    // A result that replaces a smaller one is logged as a conflict.
    past.cluster.tolerate(LogTolerance::Warnings);
    for seed in 1..=4 {
        past.use_tenant(format!("seed-{seed}"));
        run_sequence(&mut past, seed).await.with_context(|| format!("seed {seed}"))?;
    }
    past.cluster.finish().await
}
