//! Imports samples from VictoriaMetrics's `/api/v1/export`, which returns one line of JSON per series and
//! block.

use std::collections::BTreeMap;

use anyhow::Context as _;
use saturn_formats::prometheus::remote_read::{Label, PbSample, TimeSeries};
use serde::Deserialize;

use super::writer::RemoteWriter;
use super::{ServerImportArgs, TimeSlices};
use crate::api::ApiClient;
use crate::terminal::progress::Progress;
use crate::time::unix_seconds;

#[derive(Deserialize)]
#[serde(rename = "Line")]
struct ExportLine {
    metric: BTreeMap<String, String>,
    timestamps: Vec<i64>,
}

pub(super) async fn import(args: &ServerImportArgs, writer: &mut RemoteWriter<'_>) -> anyhow::Result<()> {
    let server = ApiClient::foreign(&args.url, &args.source_header)?;
    let mut slices = TimeSlices::new(args.what.bounds_ms()?);
    args.what.matchers()?;
    let all = [r#"{__name__!=""}"#.to_owned()];
    let selectors = if args.what.selectors.is_empty() { &all[..] } else { &args.what.selectors };
    let mut progress = Progress::start();
    while let Some((start, end)) = slices.next() {
        let times = [("start", unix_seconds(start)), ("end", unix_seconds(end))];
        let mut form: Vec<(&str, String)> = times.to_vec();
        form.extend(selectors.iter().map(|selector| ("match[]", selector.clone())));
        let text = server.post_form("/api/v1/export", &form).await?;
        let mut samples = 0;
        for line in text.lines() {
            let series = parse(line)
                .with_context(|| format!("{} sent an unexpected line: {line:.200}", server.address()))?;
            samples += series.samples.len();
            writer.push(series).await?;
        }
        slices.advance(samples);
        slices.show(&mut progress, writer.summary.samples);
    }
    progress.clear();
    Ok(())
}

fn parse(line: &str) -> anyhow::Result<TimeSeries> {
    // Parse the values separately, because they are not valid JSON: some versions write +Inf without quotes.
    let (before, rest) = line.rsplit_once(r#","values":["#).context("missing \"values\" field")?;
    let (values, after) = rest.split_once(']').context("truncated line")?;
    let ExportLine { metric, timestamps } = serde_json::from_str(&[before, after].concat())?;
    let sample = |(text, timestamp): (&str, i64)| {
        let value = if text == "null" { Ok(f64::NAN) } else { text.trim_matches('"').parse() };
        Ok(PbSample { value: value.with_context(|| format!("invalid sample value {text}"))?, timestamp })
    };
    let samples = values.split(',').zip(timestamps).map(sample).collect::<anyhow::Result<_>>()?;
    let labels = metric.into_iter().map(|(name, value)| Label { name, value }).collect();
    Ok(TimeSeries { labels, samples, histograms: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read() {
        let line = r#"{"metric":{"__name__":"a","x":"1"},"values":[1,2.5,null,"Infinity",+Inf,-Inf],"timestamps":[1,2,3,4,5,6]}"#;
        let series = parse(line).expect("a line");
        let pairs: Vec<_> = series.labels.iter().map(|label| (&label.name[..], &label.value[..])).collect();
        assert_eq!(pairs, [("__name__", "a"), ("x", "1")]);
        let values: Vec<String> = series.samples.iter().map(|sample| sample.value.to_string()).collect();
        assert_eq!(values, ["1", "2.5", "NaN", "inf", "inf", "-inf"]);
        assert_eq!(series.samples[3].timestamp, 4);
        assert!(parse(r#"{"metric":{},"values":[true],"timestamps":[1]}"#).is_err());
    }
}
