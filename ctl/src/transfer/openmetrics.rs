//! Exports and imports OpenMetrics text with a timestamp on each sample. `promtool` can convert it to
//! Prometheus blocks.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Write as _};

use anyhow::{Context as _, bail};
use saturn_formats::decoders::WrongUnit;
use saturn_formats::prometheus::exposition::{SampleLine, put_line};
use saturn_formats::prometheus::remote_read::{PbSample, TimeSeries, labels_to_messages};
use saturn_formats::text_file::LineReader;
use saturn_model::text::replace_no_break_spaces;
use saturn_model::{Labels, is_stale_nan};

use super::prometheus::read_slice;
use super::writer::RemoteWriter;
use super::{FileExportArgs, FileImportArgs, RetentionCheck, TimeSlices, dedup_series};
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{is_stdout_closed, print_file, print_stderr};
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;

/// The number of samples that are grouped by series before they are written.
const BUFFERED_SAMPLES_MAX: usize = 1_000_000;

pub(super) async fn export(api: &ApiClient, args: &FileExportArgs) -> anyhow::Result<Exit> {
    let mut slices = TimeSlices::new(args.what.bounds_ms()?);
    // Validate the selectors first, so that an invalid one does not truncate the file.
    args.what.matchers()?;
    let create = |path: &std::path::PathBuf| -> anyhow::Result<_> {
        Ok(BufWriter::new(File::create(path).with_context(|| format!("cannot write {}", path.display()))?))
    };
    let mut file = args.file.as_ref().map(create).transpose()?;
    let mut put = |text: &str| match &mut file {
        Some(file) => file.write_all(text.as_bytes()).context("cannot write the file"),
        None => print_file(text),
    };
    let (mut progress, mut samples, mut histograms) = (Progress::start(), 0_u64, 0_u64);
    while let Some(series) = read_slice(api, args.tenant.name(), &args.what, &mut slices).await? {
        for TimeSeries { labels, samples: own, histograms: others } in dedup_series(series) {
            let pairs = labels.iter().map(|label| (label.name.as_str(), label.value.as_str()));
            let (labels, mut text) = (Labels::from_pairs(pairs)?, String::new());
            // The format has no stale markers.
            for PbSample { value, timestamp } in own.into_iter().filter(|sample| !is_stale_nan(sample.value))
            {
                put_line(&mut text, &labels, value, timestamp);
                samples += 1;
            }
            histograms += others.len() as u64;
            put(&text)?;
        }
        slices.show(&mut progress, samples);
        if args.file.is_none() && is_stdout_closed() {
            return Ok(Exit::Success);
        }
    }
    put("# EOF\n")?;
    if let Some(file) = &mut file {
        file.flush().context("cannot write the file")?;
    }
    progress.clear();
    print_stderr(&format!("exported {}\n", pluralize(samples, "sample")));
    if histograms > 0 {
        print_stderr(&format!(
            "skipped {}: not supported by OpenMetrics\n",
            pluralize(histograms, "native histogram")
        ));
        return Ok(Exit::Problem);
    }
    Ok(Exit::Success)
}

pub(super) async fn import(
    args: &FileImportArgs,
    retention: &RetentionCheck,
    writer: &mut RemoteWriter<'_>,
) -> anyhow::Result<()> {
    let name = args.file.display();
    let reader: Box<dyn std::io::Read> = match args.file.to_str() {
        Some("-") => Box::new(std::io::stdin()),
        _ => Box::new(File::open(&args.file).with_context(|| format!("cannot read {name}"))?),
    };
    let (mut collected, mut count, mut ended) = (HashMap::new(), 0, false);
    let unreadable = || format!("cannot read {name}");
    let mut lines = LineReader::new(BufReader::new(reader)).with_context(unreadable)?;
    let (mut buffer, mut number, now_ms) = (String::new(), 0_u64, jiff::Timestamp::now().as_millisecond());
    while lines.read_line(&mut buffer).with_context(unreadable)? {
        number += 1;
        let line = replace_no_break_spaces(&buffer);
        let line = line.trim();
        if ended && !line.is_empty() {
            bail!("{name}, line {number}: unexpected text after # EOF");
        }
        ended |= line == "# EOF";
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let parsed = SampleLine::parse(line).and_then(|line| {
            let seconds = line.time.ok_or("the sample has no timestamp")?;
            Ok((line.series(&[]).map_err(|_| "invalid labels")?, line.value, timestamp_ms(seconds, now_ms)))
        });
        let (labels, value, timestamp) =
            parsed.map_err(|reason| anyhow::anyhow!("{name}, line {number}: {reason}: {line}"))?;
        retention.check(timestamp)?;
        collected.entry(labels).or_insert_with(Vec::new).push(PbSample { value, timestamp });
        count += 1;
        if count >= BUFFERED_SAMPLES_MAX {
            write(&mut collected, writer).await?;
            count = 0;
        }
    }
    if !ended {
        bail!(
            "{name} does not end with # EOF and may be truncated; some of its samples may already have been \
             imported"
        );
    }
    write(&mut collected, writer).await
}

/// Converts a timestamp that should be in seconds. Files in Prometheus's text format have milliseconds.
fn timestamp_ms(seconds: f64, now_ms: i64) -> i64 {
    WrongUnit::detect(seconds as i64, 1_000_000_000, now_ms)
        .map_or((seconds * 1000.0).round() as i64, WrongUnit::corrected_ms)
}

async fn write(
    collected: &mut HashMap<Labels, Vec<PbSample>>,
    writer: &mut RemoteWriter<'_>,
) -> anyhow::Result<()> {
    for (labels, mut samples) in collected.drain() {
        samples.sort_by_key(|sample| sample.timestamp);
        writer
            .push(TimeSeries { labels: labels_to_messages(&labels), samples, histograms: Vec::new() })
            .await?;
    }
    writer.send().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_in_another_unit_are_converted() {
        const NOW_MS: i64 = 1_800_000_000_000;
        for time in [1_799_999_999.5, 1_799_999_999_500.0, 1_799_999_999_500_000.0] {
            assert_eq!(timestamp_ms(time, NOW_MS), NOW_MS - 500, "{time}");
        }
        assert_eq!(timestamp_ms(60.0, NOW_MS), 60_000);
    }
}
