//! "What changed?" on the forms that the queries of alerts and panels have.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{NativeHistogram, compress, put_histograms};
use saturn_chaos_tests::workload::{MINUTE_MS, deliver};
use saturn_chaos_tests::{Cluster, now_ms};

const PODS: usize = 40;
const MINUTES: usize = 90;
/// From this minute on, the requests on the node `n3` fail and are slow, and the pod `p8` is stuck.
const ONSET: usize = 80;

/// Appends the series of a pod.
fn put_pod(request: &mut Vec<u8>, pod: usize, end_ms: i64) {
    let (name, node) = (format!("p{pod}"), format!("n{}", pod % 4));
    let time = |minute: usize| end_ms - (MINUTES - 1 - minute) as i64 * MINUTE_MS;
    let mut put = |metric: &str, le: &str, samples: &[(i64, f64)], histograms: &[NativeHistogram]| {
        let labels = [("__name__", metric), ("job", "api"), ("le", le), ("node", &node), ("pod", &name)];
        let labels = Vec::from_iter(labels.into_iter().filter(|(_, value)| !value.is_empty()));
        put_histograms(request, &labels, samples, histograms);
    };
    let series = |first: usize, value: &dyn Fn(usize) -> f64| {
        Vec::from_iter((first..MINUTES).map(|minute| (time(minute), value(minute))))
    };

    let is_on_bad_node = node == "n3";
    let all = |minute: usize| 600.0 * minute as f64;
    let incident =
        |minute: usize| if is_on_bad_node { 200.0 * minute.saturating_sub(ONSET) as f64 } else { 0.0 };
    let failed = |minute: usize| minute as f64 + incident(minute);
    let earlier = |minute: usize| incident(minute.clamp(40, 45) + ONSET - 40);
    let is_stuck = |minute: usize| pod == 8 && minute >= ONSET;
    let queue =
        |minute: usize| if is_stuck(minute) { 260.0 } else { 100.0 + 50.0 * ((pod * minute) as f64).sin() };

    put("ok_total", "", &series(0, &|minute| all(minute) - failed(minute)), &[]);
    put("failed_total", "", &series(0, &failed), &[]);
    put("flapping_total", "", &series(0, &|minute| failed(minute) + earlier(minute)), &[]);
    put("duration_count", "", &series(0, &all), &[]);
    put("duration_bucket", "0.5", &series(0, &|minute| all(minute) - failed(minute)), &[]);
    put("up", "", &series(0, &|minute| f64::from(!is_stuck(minute))), &[]);
    put("queue", "", &series(0, &queue), &[]);
    if is_on_bad_node {
        put("timeouts_total", "", &series(ONSET, &incident), &[]);
    }

    let histogram = |minute: usize| NativeHistogram {
        timestamp_ms: time(minute),
        count: all(minute) + incident(minute),
        sum: all(minute) + 2.0 * incident(minute),
        buckets: vec![all(minute), incident(minute)],
        ..NativeHistogram::default()
    };
    put("native", "", &[], &Vec::from_iter((0..MINUTES).map(histogram)));
}

const OF_THE_NODE: [&str; 13] = [
    "sum(rate(timeouts_total[5m]))",
    "sum(rate(flapping_total[5m]))",
    "avg(up{pod='p1'}) > 5 or sum(rate(failed_total[5m])) > 5",
    "sum(rate(duration_count[5m])) > 1 and sum(rate(failed_total[5m])) > 5",
    "sum(rate(failed_total[5m])) / (sum(rate(failed_total[5m])) + sum(rate(ok_total[5m])))",
    "(sum(rate(duration_count[5m])) - sum(rate(duration_bucket{le='0.5'}[5m]))) / sum(rate(duration_count[5m]))",
    "sum(rate(failed_total[5m])) / count(up)",
    "sum(rate(failed_total[5m])) * avg(up)",
    // What the alert of an SLO leads to.
    "(sum(rate(failed_total[1m] anchored)) > -Inf or 0 * (sum(rate(duration_count[1m] anchored)) >= 0))
        / ((sum(rate(duration_count[1m] anchored)) >= 0) > 0) / 0.001",
    "sum(rate(native[5m]))",
    "histogram_avg(sum(rate(native[5m])))",
    "histogram_fraction(0, 1, sum(rate(native[5m])))",
    "histogram_sum(sum(rate(native[5m]))) / histogram_count(sum(rate(native[5m])))",
];
const OF_THE_POD: [&str; 5] =
    ["max by (job) (queue) > 250", "queue", "count(queue > 250)", "count(up == 0)", "min(up)"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_form_of_query_leads_to_the_cause() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "shop");
    let end_ms = now_ms() / MINUTE_MS * MINUTE_MS;
    let mut request = Vec::new();
    for pod in 0..PODS {
        put_pod(&mut request, pod, end_ms);
    }
    deliver(std::slice::from_ref(&endpoint), &[compress(&request)]).await?;

    let [start, end] = [end_ms - 15 * MINUTE_MS, end_ms].map(|ms| (ms / 1000).to_string());
    let mut wrong = Vec::new();
    for (queries, value) in [(&OF_THE_NODE[..], "n3"), (&OF_THE_POD[..], "p8")] {
        for query in queries {
            let parameters = [("query", *query), ("start", &start), ("end", &end)];
            let report = endpoint.data("/api/v1/changes", &parameters).await?;
            let cause = &report["causes"][0];
            if cause["value"] != value {
                wrong.push(format!("{query}: {report}"));
                continue;
            }
            endpoint
                .query(cause["query"].as_str().unwrap_or_default(), end_ms)
                .await?
                .complete()?
                .single()?;
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    cluster.finish().await
}
