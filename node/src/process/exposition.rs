//! The node's own metrics as JSON.

use saturn_formats::prometheus::exposition::SampleLine;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Serialize, JsonSchema)]
pub(crate) struct MetricFamily {
    name: String,
    help: String,
    r#type: String,
    /// The series, in the JSON encoding of Prometheus's client model.
    metric: Vec<Value>,
}

/// Converts the Prometheus text format to the JSON of Prometheus's `self_metrics` endpoint. `is_wanted`
/// filters by metric name.
pub(crate) fn families(classic: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<MetricFamily> {
    let mut families: Vec<MetricFamily> = Vec::new();
    let mut help = "";
    for line in classic.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "HELP", _, text] => help = text,
            ["#", "TYPE", name, kind] if is_wanted(name) => {
                families.push(MetricFamily {
                    name: name.to_owned(),
                    help: help.to_owned(),
                    r#type: kind.to_uppercase(),
                    metric: Vec::new(),
                });
            }
            ["#", ..] => {}
            _ => {
                let family = families.last_mut().filter(|family| line.starts_with(&family.name));
                if let Some((family, line)) = family.zip(SampleLine::parse(line).ok()) {
                    put_metric(family, &line);
                }
            }
        }
    }
    families
}

/// Adds a line to its family. All lines of a histogram are one metric.
fn put_metric(family: &mut MetricFamily, line: &SampleLine) {
    let kind = family.r#type.to_lowercase();
    let labels = line.labels.iter().filter(|(name, _)| name != "le");
    let labels: Vec<Value> = labels.map(|(name, value)| json!({"name": name, "value": value})).collect();
    let metrics = &mut family.metric;
    if kind != "histogram" {
        metrics.push(json!({"label": labels, kind: {"value": line.value}}));
        return;
    }
    if metrics.last().is_none_or(|last| last["label"] != json!(labels)) {
        metrics.push(json!({"label": labels, "histogram": {"bucket": []}}));
    }
    let Some(histogram) = metrics.last_mut().map(|last| &mut last["histogram"]) else { return };
    // 64-bit integers are strings in this format.
    let count = format!("{}", line.value);
    if line.name.ends_with("_sum") {
        histogram["sampleSum"] = json!(line.value);
    } else if line.name.ends_with("_count") {
        histogram["sampleCount"] = json!(count);
    } else if let Some((_, bound)) = line.labels.iter().find(|(name, _)| name == "le")
        && let Some(buckets) = histogram["bucket"].as_array_mut()
    {
        let bound = bound
            .parse::<f64>()
            .ok()
            .filter(|bound| bound.is_finite())
            .map_or(json!("Infinity"), |bound| json!(bound));
        buckets.push(json!({"cumulativeCount": count, "upperBound": bound}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_are_json_for_clients_of_prometheus() {
        let text = "# HELP a_total Things.\n# TYPE a_total counter\na_total{x=\"1\"} 3\n# HELP h Times.\n# TYPE h histogram\n\
                    h_sum 1.5\nh_count 2\nh_bucket{le=\"1.0\"} 1\nh_bucket{le=\"+Inf\"} 2\n# TYPE b gauge\nb 1\n";
        let buckets = json!([{"cumulativeCount": "1", "upperBound": 1.0}, {"cumulativeCount": "2", "upperBound": "Infinity"}]);
        let histogram = json!({"sampleSum": 1.5, "sampleCount": "2", "bucket": buckets});
        let expected = [
            json!({"name": "a_total", "help": "Things.", "type": "COUNTER",
                   "metric": [{"label": [{"name": "x", "value": "1"}], "counter": {"value": 3.0}}]}),
            json!({"name": "h", "help": "Times.", "type": "HISTOGRAM", "metric": [{"label": [], "histogram": histogram}]}),
        ];
        assert_eq!(json!(families(text, |name| name != "b")), json!(expected));
    }
}
