//! Reads OpenMetrics text with a timestamp on each sample.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::Read;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use saturn_formats::decoders::WrongUnit;
use saturn_formats::prometheus::exposition::{SampleLine, format_bound};
use saturn_formats::prometheus::remote_read::{PbSample, TimeSeries};
use saturn_formats::text_file;
use saturn_model::Labels;
use saturn_model::text::replace_no_break_spaces;

use super::{Plan, Source};
use crate::terminal::exit::UsageError;
use crate::time::now_ms;
use crate::transfer::import::args::FileImportArgs;
use crate::transfer::import::checkpoint::{Task, hash};
use crate::transfer::import::retention::RetentionCheck;
use crate::transfer::import::sink::{Origin, Sink};
use crate::transfer::selection::day_of;

/// Samples are grouped by series until they take about this much memory.
const BUFFERED_BYTES_MAX: usize = 64 << 20;
const SAMPLE_BYTES: usize = 32;
const SERIES_BYTES: usize = 200;
/// Timestamps are limited to this, which no tenant accepts.
const TIME_MAX_MS: i64 = 1 << 60;

pub(crate) struct OpenMetricsFile<'a> {
    path: &'a Path,
    /// `None` for standard input and other pipes.
    metadata: Option<Metadata>,
    retention: RetentionCheck,
}

impl<'a> OpenMetricsFile<'a> {
    pub(crate) fn open(args: &'a FileImportArgs, retention: RetentionCheck) -> anyhow::Result<Self> {
        if args.job.parts.is_some_and(|parts| parts > 1) {
            return Err(UsageError(
                "a file cannot be split with --parts: import several files instead".into(),
            )
            .into());
        }

        let path = &args.file;
        let metadata = (path != "-")
            .then(|| path.metadata())
            .transpose()
            .with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self { path, metadata: metadata.filter(Metadata::is_file), retention })
    }
}

impl Source for OpenMetricsFile<'_> {
    fn describe(&self) -> String {
        self.path.display().to_string()
    }

    fn options(&self) -> String {
        format!("{:?}", std::path::absolute(self.path).ok())
    }

    fn is_repeatable(&self) -> bool {
        self.metadata.is_some()
    }

    fn is_file(&self) -> bool {
        true
    }

    fn plan(&self, _: &RetentionCheck) -> anyhow::Result<Plan> {
        let version = self.metadata.as_ref().map(|metadata| (metadata.len(), metadata.modified().ok()));
        let task =
            Task { times: -TIME_MAX_MS..=TIME_MAX_MS, weight: 1.0, signature: hash(&format!("{version:?}")) };
        Ok(Plan { tasks: vec![task], problems: Vec::new() })
    }

    fn read(&self, sink: &mut Sink<'_>) -> anyhow::Result<()> {
        let name = self.path.display();
        let unreadable = || format!("cannot read {name}");
        let reader: Box<dyn Read> = match self.path.to_str() {
            Some("-") => Box::new(std::io::stdin()),
            _ => Box::new(File::open(self.path).with_context(unreadable)?),
        };
        let size = self.metadata.as_ref().map_or(f64::INFINITY, |metadata| metadata.len() as f64);
        let now_ms = now_ms();

        let mut buffered = Buffered::default();
        let mut position = 0;
        let mut has_ended = false;
        let mut bounds = None;
        for (number, text) in (1_u64..).zip(text_file::lines(reader)) {
            let text = text.with_context(|| format!("{name}, line {number}"))?;
            position += text.len();
            let line = replace_no_break_spaces(&text);
            let line = line.trim();
            if has_ended && !line.is_empty() {
                bail!("{name}, line {number}: unexpected text after # EOF");
            }
            has_ended |= line == "# EOF";
            if let Some(declaration) = line.strip_prefix("# TYPE ") {
                bounds = Bounds::of(declaration);
            }
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            let (labels, sample) = parse(line, bounds.as_ref(), now_ms)
                .map_err(|reason| anyhow!("{name}, line {number}: {reason}: {line}"))?;
            self.retention.check(sample.timestamp)?;
            buffered.add(labels, sample);
            if buffered.bytes >= BUFFERED_BYTES_MAX {
                std::mem::take(&mut buffered).push_to(sink)?;
                sink.report_progress((position as f64 / size).min(1.0));
            }
        }

        if !has_ended {
            bail!("{name} does not end with # EOF and may be truncated; nothing was imported");
        }
        buffered.push_to(sink)
    }
}

/// Samples by day and series.
#[derive(Default)]
struct Buffered {
    series: HashMap<(i64, Labels), Vec<PbSample>>,
    bytes: usize,
}

impl Buffered {
    fn add(&mut self, labels: Labels, sample: PbSample) {
        let series_bytes = SERIES_BYTES + labels.as_encoded().len();
        let samples = self.series.entry((day_of(sample.timestamp), labels)).or_default();
        self.bytes += if samples.is_empty() { series_bytes } else { SAMPLE_BYTES };
        samples.push(sample);
    }

    fn push_to(self, sink: &mut Sink<'_>) -> anyhow::Result<()> {
        for ((_, labels), samples) in self.series {
            let columns = sink.columns(&labels, &mut TimeSeries { samples, ..TimeSeries::default() });
            sink.push(columns, Origin::RAW)?;
        }
        Ok(())
    }
}

/// The series of a histogram or summary that have a number in a label.
struct Bounds {
    metric: String,
    label: &'static str,
}

impl Bounds {
    /// Reads the name and the type of a metric family.
    fn of(declaration: &str) -> Option<Self> {
        let (name, kind) = declaration.rsplit_once(' ')?;
        let name = name.trim().trim_matches('"');
        match kind {
            "histogram" => Some(Self { metric: format!("{name}_bucket"), label: "le" }),
            "summary" => Some(Self { metric: name.to_owned(), label: "quantile" }),
            _ => None,
        }
    }

    /// Spells the number as a scrape does.
    fn normalize(&self, line: &mut SampleLine) {
        for (name, value) in &mut line.labels {
            if line.name == self.metric
                && name == self.label
                && let Ok(bound) = value.parse()
            {
                *value = format_bound(bound);
            }
        }
    }
}

fn parse(line: &str, bounds: Option<&Bounds>, now_ms: i64) -> Result<(Labels, PbSample), &'static str> {
    let mut line = SampleLine::parse(line)?;
    if let Some(bounds) = bounds {
        bounds.normalize(&mut line);
    }
    let seconds = line.time.ok_or("the sample has no timestamp")?;
    let timestamp = timestamp_ms(seconds, now_ms).clamp(-TIME_MAX_MS, TIME_MAX_MS);
    Ok((line.series(&[]).map_err(|_| "invalid labels")?, PbSample { value: line.value, timestamp }))
}

/// Converts a timestamp that should be in seconds. Files in Prometheus's text format have milliseconds.
fn timestamp_ms(seconds: f64, now_ms: i64) -> i64 {
    WrongUnit::detect(seconds as i64, 1_000_000_000, now_ms)
        .map_or((seconds * 1000.0).round() as i64, WrongUnit::corrected_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_spelled_as_in_a_scrape() {
        for (declaration, series, expected) in [
            ("wait histogram", r#"wait_bucket{le="1"}"#, r#"wait_bucket{le="1.0"}"#),
            ("wait histogram", r#"wait_bucket{le="+Inf"}"#, r#"wait_bucket{le="+Inf"}"#),
            ("wait summary", r#"wait{quantile="0"}"#, r#"wait{quantile="0.0"}"#),
            ("wait histogram", r#"other_bucket{le="1"}"#, r#"other_bucket{le="1"}"#),
            ("wait gauge", r#"wait{quantile="0"}"#, r#"wait{quantile="0"}"#),
        ] {
            let (labels, _) = parse(&format!("{series} 1 60"), Bounds::of(declaration).as_ref(), 0).unwrap();
            assert_eq!(labels.to_string(), expected);
        }
    }

    #[test]
    fn timestamps_in_another_unit_are_converted() {
        const NOW_MS: i64 = 1_800_000_000_000;
        for time in [1_799_999_999.5, 1_799_999_999_500.0, 1_799_999_999_500_000.0] {
            assert_eq!(timestamp_ms(time, NOW_MS), NOW_MS - 500, "{time}");
        }
        assert_eq!(timestamp_ms(60.0, NOW_MS), 60_000);
    }
}
