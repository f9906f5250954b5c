//! Exceeds every tenant limit once, and checks that the error names the limit.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, eventually, now_ms};
use serde_json::Value;

/// A request that exceeds a limit.
enum Excess {
    /// A write of series with one label (name and value) besides the metric name, and with samples of this
    /// age in seconds.
    Write(&'static str, &'static str, i64),
    /// Two writes, of which the first uses up the burst.
    Writes,
    /// A query that starts this many seconds ago.
    Query(&'static str, i64),
    /// Many queries at once.
    Queries,
    /// Repeated writes until one is rejected, because nodes check tenants' disk usage only periodically.
    Stored,
}

/// On a busy machine, a query of some milliseconds may finish before the timer of its timeout is served.
const SLOW_QUERY: &str = "max_over_time(quantile_over_time(0.5, many[10m])[10m:250ms])";

/// For each limit: the settings that lower it, a request that exceeds it, and the expected status.
const LIMITS: &[(&[&str], Excess, u16)] = &[
    (&["write_rate_max=1", "write_burst_max=1"], Excess::Writes, 503),
    (&["write_body_bytes_max=1024"], Excess::Write("long", "unlike", 0), 413),
    (&["write_decoded_bytes_max=1024"], Excess::Write("long", "alike", 0), 413),
    (&["labels_per_series_max=1"], Excess::Write("a", "b", 0), 400),
    (&["label_name_bytes_max=8"], Excess::Write("rather_long", "b", 0), 400),
    (&["label_value_bytes_max=8"], Excess::Write("a", "rather long", 0), 400),
    (&["past_max=1m"], Excess::Write("a", "b", 120), 400),
    (&["future_max=0s"], Excess::Write("a", "b", -120), 400),
    (&["series_max=0"], Excess::Write("new", "1", 0), 400),
    (&["series_per_metric_max=0"], Excess::Write("new", "2", 0), 400),
    (&["series_per_group_max=0", "usage_label=team"], Excess::Write("team", "new", 0), 400),
    (&["hosts_max=0"], Excess::Write("instance", "new:9100", 0), 400),
    (&["stored_bytes_max=0"], Excess::Stored, 503),
    (&["query_rate_max=1"], Excess::Queries, 429),
    (&["query_bytes_max=5"], Excess::Query("vector(1)", 0), 400),
    (&["query_range_max=1m"], Excess::Query("vector(1)", 600), 422),
    (&["query_samples_max=10"], Excess::Query("many", 600), 422),
    (&["query_memory_max=1048576"], Excess::Query("many", 600), 422),
    (&["query_series_max=1"], Excess::Query(r#"{__name__=~"many|few"}"#, 600), 422),
    (&["query_timeout=1ms"], Excess::Query(SLOW_QUERY, 600), 503),
];

const STORED_WITHIN: Duration = Duration::from_secs(30);
const TESTED_ELSEWHERE: &[&str] = &[
    // It makes queries wait, which the tests of the query frontend check.
    "queries_running_max",
    // In `controls.rs`.
    "agent_write_rate_max",
    // In `hostile_input.rs` and `rule_budgets.rs`.
    "work_memory_max",
    "work_steps_max",
    "rule_memory_max",
    // In `stored_state.rs`.
    "rules_bytes_max",
    "dashboards_bytes_max",
    "versions_bytes_max",
    "alerts_bytes_max",
    "silences_bytes_max",
    "annotations_bytes_max",
    "history_bytes_max",
    "agents_bytes_max",
    // In `protocols/pushgateway.rs`.
    "pushed_bytes_max",
    "push_keep_alive",
    // In the tests of `saturnctl import`.
    "import_rate",
    "import_series_per_day_max",
];

/// Returns a string that cannot be compressed to less than two thirds of its size.
fn noise() -> String {
    let mut state = 1_u32;
    let letters = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(b'!' + (state >> 24) as u8 % 90)
    });
    letters.take(2000).collect()
}

impl Excess {
    async fn attempt(&self, endpoint: &Endpoint) -> Result<(u16, String)> {
        let response = match self {
            Self::Write(label, value, age_seconds) => {
                let text = match *value {
                    "alike" => "x".repeat(2000),
                    "unlike" => noise(),
                    other => other.to_owned(),
                };
                let mut labels = [("__name__", "few"), (*label, text.as_str())];
                labels.sort_unstable();
                let time = now_ms() - age_seconds * 1000;
                endpoint.write(&[Series::new(&labels, &[(time, 1.0)])]).await?
            }
            Self::Writes => {
                let write = async |time| {
                    let samples: Vec<(i64, f64)> = (0..20).map(|i| (time + i, 1.0)).collect();
                    endpoint.write(&[Series::new(&[("__name__", "few")], &samples)]).await
                };
                ensure!(write(now_ms() - 1000).await?.status == 204, "a single request is never too large");
                write(now_ms() - 900).await?
            }
            Self::Query(text, range_seconds) => {
                let now = now_ms() / 1000;
                let (start, end) = ((now - range_seconds).to_string(), now.to_string());
                // A cached result would not count against the limits.
                let parameters =
                    [("query", *text), ("start", &start), ("end", &end), ("step", "10"), ("nocache", "1")];
                endpoint.get("/api/v1/query_range", &parameters).await?
            }
            Self::Stored => {
                eventually("what is stored is counted", STORED_WITHIN, async || {
                    let response =
                        endpoint.write(&[Series::new(&[("__name__", "few")], &[(now_ms(), 1.0)])]).await?;
                    Ok((response.status != 204).then_some(response))
                })
                .await?
            }
            Self::Queries => {
                for _ in 0..30 {
                    let response = endpoint.get("/api/v1/labels", &[]).await?;
                    if response.status != 200 {
                        return Ok((response.status, response.text));
                    }
                }
                bail!("none of 30 queries is refused")
            }
        };
        Ok((response.status, response.text))
    }
}

#[tokio::test]
async fn every_limit_is_enforced_and_named_in_the_error() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        nodes: 1,
        intervals: vec![("usage", Duration::from_secs(1))],
        ..ClusterOptions::default()
    })
    .await?;
    let endpoint = cluster.endpoint(0, "demo");
    let first = now_ms() - 600_000;
    let many: Vec<(i64, f64)> = (0..100_000).map(|i| (first + i * 6, i as f64)).collect();
    let series =
        [Series::new(&[("__name__", "many")], &many), Series::new(&[("__name__", "few")], &many[..5])];
    ensure!(endpoint.write(&series).await?.status == 204);
    for (settings, excess, status) in LIMITS {
        let names: Vec<&str> =
            settings.iter().filter_map(|setting| Some(setting.split_once('=')?.0)).collect();
        cluster.saturnctl(0, &[&["tenant", "set", "--tenant", "demo"], *settings].concat())?;
        let (refused, text) = excess.attempt(&endpoint).await?;
        ensure!(refused == *status && text.contains(names[0]), "{settings:?}: {refused} {text}");
        cluster.saturnctl(0, &[&["tenant", "unset", "--tenant", "demo"], &names[..]].concat())?;
        if matches!(excess, Excess::Stored) {
            continue;
        }
        let (now, text) = excess.attempt(&endpoint).await.unwrap_or((204, String::new()));
        let is_fine = now == 200 || now == 204;
        // Some of these requests also exceed other limits, or the burst that the rest of the test has left.
        ensure!(is_fine || !text.contains(names[0]), "{settings:?} holds for ever: {now} {text}");
    }
    let shown: Value =
        serde_json::from_str(&cluster.saturnctl(0, &["tenant", "show", "demo", "-o", "json"])?)?;
    let reached = LIMITS.iter().flat_map(|(settings, ..)| settings.iter());
    let reached: BTreeSet<&str> = reached.filter_map(|setting| Some(setting.split_once('=')?.0)).collect();
    for setting in shown["settings"].as_array().context("settings")? {
        let name = setting["name"].as_str().context("a name")?;
        let is_known = reached.contains(name) || TESTED_ELSEWHERE.contains(&name);
        ensure!(!name.ends_with("_max") || is_known, "no test reaches the limit {name}");
    }
    cluster.finish().await
}
