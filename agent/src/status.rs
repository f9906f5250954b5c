//! Reports the agent's status, as its own metrics and as text.

use std::fmt::Write as _;
use std::time::Duration;

use saturn_formats::collection::Collection;
use saturn_formats::prometheus::exposition::put_sample;

use crate::clock;
use crate::exposition::Exposition;
use crate::output::Output;
use crate::platform::process;
use crate::spool::SampleCounters;

pub(crate) fn own_metrics(output: &Output) -> Exposition {
    let mut metrics = Exposition::default();
    let mut put = |name: &str, labels: &[(&str, &str)], value: f64| {
        metrics.put(&["saturn_agent_", name], labels, value)
    };
    put("build_info", &[("version", env!("CARGO_PKG_VERSION"))], 1.0);
    put("cpu_seconds_total", &[], process::cpu_seconds());
    put("resident_memory_bytes", &[], process::resident_bytes());
    put("series", &[], output.series() as f64);
    put("spool_encrypted", &[], output.cipher.encrypts().into());
    output.health.metrics().iter().for_each(|(name, value)| put(name, &[], *value));
    for receiver in &output.receivers {
        let (name, spool) = (("receiver", &receiver.name[..]), receiver.queues.spool.borrow());
        let SampleCounters { sent, rejected: refused, thinned, dropped, waiting, .. } = spool.counters;
        for (result, samples) in
            [("sent", sent), ("refused", refused), ("thinned", thinned), ("dropped", dropped)]
        {
            put("samples_total", &[name, ("result", result)], samples as f64);
        }
        put("spool_samples", &[name], waiting as f64);
        put("spool_bytes", &[name], spool.bytes() as f64);
        put("spool_usable", &[name], spool.is_on_disk().into());
        put("endpoints_open", &[name], receiver.queues.open_circuits() as f64);
    }
    metrics
}

pub(crate) fn status_text(output: &Output) -> String {
    let ((up, down), problems) = (output.health.up_and_down(), output.health.problems());
    let (name, version) = (&output.config.agent.instance, env!("CARGO_PKG_VERSION"));
    let mut text = format!(
        "saturn-agent {version} on {name}: {} series; targets: {up} up, {down} down\n",
        output.series()
    );
    for receiver in &output.receivers {
        let mut spool = receiver.queues.spool.borrow_mut();
        let since = spool.oldest_ms().map(|oldest_ms| {
            let seconds = u64::try_from((clock::now_ms() - oldest_ms) / 1000).unwrap_or_default();
            format!(", oldest {} ago", saturn_model::format_duration(Duration::from_secs(seconds)))
        });
        let SampleCounters { appended, sent, rejected, thinned, dropped, waiting } = spool.counters;
        let _ = writeln!(
            text,
            "samples for {}: {appended} collected, {sent} sent, {rejected} rejected, {thinned} thinned, \
             {dropped} dropped, {waiting} pending{}",
            receiver.name,
            since.unwrap_or_default()
        );
    }
    text + &if problems.is_empty() {
        NO_PROBLEMS.to_owned()
    } else {
        format!("problems:\n  {}\n", problems.join("\n  "))
    }
}

/// The last line of the status text when there are no problems.
pub(crate) const NO_PROBLEMS: &str = "no problems\n";

/// Formats host collections in the text exposition format. `job`, `instance` and `up` are omitted, because
/// the scraper adds them.
pub(crate) fn format_exposition(collections: &[Collection]) -> String {
    let mut all: Vec<_> = collections
        .iter()
        .flat_map(|collection| collection.dictionary.iter().zip(&collection.values))
        .collect();
    all.retain(|(series, _)| series.labels.metric_name() != "up");
    all.sort_by_cached_key(|(series, _)| {
        series.metadata.as_ref().map_or(series.labels.metric_name(), |family| &family.metric).to_owned()
    });
    let (mut text, mut described) = (String::new(), "");
    for (series, value) in &all {
        if let Some(family) = series
            .metadata
            .as_ref()
            .filter(|family| family.metric != described && family.kind != Default::default())
        {
            described = &family.metric;
            let _ = writeln!(text, "# TYPE {described} {}", family.kind);
        }
        put_sample(&mut text, &series.labels.to_builder().remove("job").remove("instance").build(), **value);
        text.push('\n');
    }
    text
}
