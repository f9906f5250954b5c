//! The formats of an export.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use saturn_archive::ParquetWriter;
use saturn_formats::prometheus::blocks::BlockWriter;
use saturn_formats::prometheus::columns::chunks_of;
use saturn_formats::prometheus::exposition::put_line;
use saturn_model::{Histogram, METRIC_NAME, SeriesColumns, WINDOW_MS, is_stale_nan};
use saturn_promql::histogram_buckets;
use serde_json::{Value, json};

use crate::terminal::output::{is_stdout_closed, print_file};

const CANNOT_WRITE: &str = "cannot write the export";

pub(super) trait Format {
    /// Adds samples that follow the earlier ones of their series. Returns how many of them it has written.
    fn write(&mut self, series: &SeriesColumns) -> anyhow::Result<usize>;

    /// Called when all samples up to a time have been added. Returns whether anybody still reads the output.
    fn end_slice(&mut self, _last_ms: i64) -> anyhow::Result<bool> {
        Ok(true)
    }

    /// The reason, if native histograms are skipped.
    fn without_histograms(&self) -> Option<&'static str> {
        None
    }

    fn finish(self) -> anyhow::Result<()>;
}

fn create_file(path: &Path) -> anyhow::Result<BufWriter<File>> {
    File::create(path).map(BufWriter::new).with_context(|| format!("cannot write {}", path.display()))
}

/// The floats without stale markers, which only mark the end of a series.
fn floats(series: &SeriesColumns) -> impl Iterator<Item = (i64, f64)> {
    series
        .timestamps
        .iter()
        .copied()
        .zip(series.values.iter().copied())
        .filter(|(_, value)| !is_stale_nan(*value))
}

/// Text with a timestamp on each sample, in a file or on standard output.
pub(super) struct OpenMetrics(Option<BufWriter<File>>);

impl OpenMetrics {
    pub(super) fn create(path: Option<&Path>) -> anyhow::Result<Self> {
        path.map(create_file).transpose().map(Self)
    }

    fn put(&mut self, text: &str) -> anyhow::Result<()> {
        match &mut self.0 {
            Some(file) => file.write_all(text.as_bytes()).context(CANNOT_WRITE),
            None => print_file(text),
        }
    }
}

impl Format for OpenMetrics {
    fn write(&mut self, series: &SeriesColumns) -> anyhow::Result<usize> {
        let mut text = String::new();
        let mut written = 0;
        for (time, value) in floats(series) {
            put_line(&mut text, &series.labels, value, time);
            written += 1;
        }
        self.put(&text).map(|()| written)
    }

    fn end_slice(&mut self, _: i64) -> anyhow::Result<bool> {
        Ok(self.0.is_some() || !is_stdout_closed())
    }

    fn without_histograms(&self) -> Option<&'static str> {
        Some("not supported by OpenMetrics; use `saturnctl export prometheus-blocks`")
    }

    fn finish(mut self) -> anyhow::Result<()> {
        self.put("# EOF\n")?;
        self.0.map_or(Ok(()), |mut file| file.flush().context(CANNOT_WRITE))
    }
}

/// A table with a row for each sample.
pub(super) struct Parquet {
    table: ParquetWriter<BufWriter<File>>,
    has_histograms: bool,
}

impl Parquet {
    pub(super) fn create(path: &Path, has_histograms: bool) -> anyhow::Result<Self> {
        let table =
            ParquetWriter::with_text(create_file(path)?, &["value"], has_histograms.then_some("histogram"))?;
        Ok(Self { table, has_histograms })
    }
}

impl Format for Parquet {
    fn write(&mut self, series: &SeriesColumns) -> anyhow::Result<usize> {
        let metric = series.labels.metric_name();
        let labels = || series.labels.iter().filter(|(name, _)| *name != METRIC_NAME);
        let mut written = 0;
        for (time, value) in floats(series) {
            self.table.push(time, metric, labels(), &[value])?;
            written += 1;
        }

        let histograms = series.histograms.timestamps.iter().zip(&series.histograms.values);
        for (time, histogram) in
            histograms.filter(|(_, histogram)| self.has_histograms && !histogram.is_stale())
        {
            self.table.set_text(&histogram_json(histogram).to_string());
            self.table.push(*time, metric, labels(), &[histogram.count])?;
            written += 1;
        }
        Ok(written)
    }

    fn without_histograms(&self) -> Option<&'static str> {
        (!self.has_histograms).then_some("pass --histograms to include them")
    }

    fn finish(self) -> anyhow::Result<()> {
        self.table.finish()?.into_inner().context(CANNOT_WRITE)?.sync_all().context(CANNOT_WRITE)
    }
}

/// Numbers that JSON lacks are strings.
fn histogram_json(histogram: &Histogram) -> Value {
    let number = |value: f64| if value.is_finite() { json!(value) } else { json!(value.to_string()) };
    let buckets = histogram_buckets(histogram).into_iter();
    let buckets = buckets.map(|bucket| json!({"lower": number(bucket.lower), "upper": number(bucket.upper), "count": number(bucket.count)}));
    json!({"count": number(histogram.count), "sum": number(histogram.sum), "buckets": Value::from_iter(buckets)})
}

/// TSDB blocks of two hours.
pub(super) struct Blocks {
    dir: PathBuf,
    /// The unfinished blocks by their last millisecond.
    open: BTreeMap<i64, BlockWriter>,
}

impl Blocks {
    pub(super) fn create(dir: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self { dir: dir.to_owned(), open: BTreeMap::new() })
    }
}

impl Format for Blocks {
    fn write(&mut self, series: &SeriesColumns) -> anyhow::Result<usize> {
        let Some((first, last)) = series.time_bounds() else { return Ok(0) };
        for window in first.div_euclid(WINDOW_MS)..=last.div_euclid(WINDOW_MS) {
            let last_ms = (window + 1) * WINDOW_MS - 1;
            let part = series.between(window * WINDOW_MS, last_ms);
            if part.is_empty() {
                continue;
            }

            let block = match self.open.entry(last_ms) {
                Entry::Occupied(open) => open.into_mut(),
                Entry::Vacant(new) => new.insert(BlockWriter::create(&self.dir).context(CANNOT_WRITE)?),
            };
            block.add(&series.labels, &chunks_of(&part), part.len()).context(CANNOT_WRITE)?;
        }
        Ok(series.len())
    }

    fn end_slice(&mut self, last_ms: i64) -> anyhow::Result<bool> {
        while let Some(block) = self.open.first_entry().filter(|block| *block.key() <= last_ms) {
            block.remove().finish().context(CANNOT_WRITE)?;
        }
        Ok(true)
    }

    fn finish(mut self) -> anyhow::Result<()> {
        self.end_slice(i64::MAX).map(drop)
    }
}
