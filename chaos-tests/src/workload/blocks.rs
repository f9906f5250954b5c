//! Writes the workload as TSDB blocks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use anyhow::Result;
use prost::Message as _;
use saturn_formats::prometheus::blocks::BlockWriter;
use saturn_formats::prometheus::columns::{chunks_of, take_columns};
use saturn_formats::prometheus::remote_read::QueryResult;
use saturn_model::{Labels, SeriesColumns};

use super::series::WorkloadSeries;
use crate::remote_write::put_histograms;

const BLOCK_MS: i64 = 86_400_000;

/// Writes a block for each day of a time range, and returns the number of samples.
pub fn write_blocks(series: &[WorkloadSeries], times: Range<i64>, dir: &Path) -> Result<usize> {
    let mut samples = 0;
    for number in times.start / BLOCK_MS..=(times.end - 1) / BLOCK_MS {
        let times = times.start.max(number * BLOCK_MS)..times.end.min((number + 1) * BLOCK_MS);
        let mut day = Vec::new();
        for one in series
            .iter()
            .filter(|one| one.life.start < times.end && times.start - 2 * one.interval_ms < one.life.end)
        {
            day.push((
                Labels::from_pairs(one.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))?,
                one,
            ));
        }
        day.sort_by(|a, b| a.0.cmp(&b.0));

        let mut block = BlockWriter::create(dir)?;
        let before = samples;
        for (labels, one) in day {
            let columns = columns_of(one, times.clone())?;
            if !columns.is_empty() {
                block.add(&labels, &chunks_of(&columns), columns.len())?;
                samples += columns.len();
            }
        }
        if samples > before {
            block.finish()?;
        }
    }
    Ok(samples)
}

/// Writes the samples of compressed remote write requests as one block. No series may occur twice.
pub fn write_block(requests: &[Vec<u8>], dir: &Path) -> Result<()> {
    let mut all = BTreeMap::new();
    for request in requests {
        let request = snap::raw::Decoder::new().decompress_vec(request)?;
        for mut series in QueryResult::decode(&request[..])?.timeseries {
            let labels = Labels::from_pairs(series.labels.iter().map(|label| (&*label.name, &*label.value)))?;
            all.insert(labels, take_columns(&mut series).0);
        }
    }

    let mut block = BlockWriter::create(dir)?;
    for (labels, columns) in all {
        block.add(&labels, &chunks_of(&columns), columns.len())?;
    }
    block.finish()?;
    Ok(())
}

fn columns_of(series: &WorkloadSeries, times: Range<i64>) -> Result<SeriesColumns> {
    let (timestamps, values) = series.floats(times.clone()).into_iter().unzip();
    let mut columns = SeriesColumns::floats(Labels::empty(), timestamps, values);

    // A query result has its series under the same field number as a write request.
    let mut request = Vec::new();
    put_histograms(&mut request, &[], &[], &series.histograms(times));
    for mut histograms in QueryResult::decode(&request[..])?.timeseries {
        columns.merge_raw(&take_columns(&mut histograms).0);
    }
    Ok(columns)
}
