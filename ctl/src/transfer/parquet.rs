//! Exports samples as a Parquet file, for DuckDB, Spark and pandas.

use std::fs::File;
use std::io::BufWriter;

use anyhow::Context as _;
use saturn_archive::ParquetWriter;
use saturn_model::is_stale_nan;

use super::prometheus::read_slice;
use super::{ParquetExportArgs, TimeSlices, dedup_series};
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::print_stderr;
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;

pub(super) async fn export(api: &ApiClient, args: &ParquetExportArgs) -> anyhow::Result<Exit> {
    let mut slices = TimeSlices::new(args.what.bounds_ms()?);
    // Validate the selectors first, so that an invalid one does not truncate the file.
    args.what.matchers()?;
    let file = File::create(&args.file).with_context(|| format!("cannot write {}", args.file.display()))?;
    let mut table = ParquetWriter::new(BufWriter::new(file), &["value"])?;
    let (mut progress, mut samples, mut histograms) = (Progress::start(), 0_u64, 0_u64);
    while let Some(series) = read_slice(api, args.tenant.name(), &args.what, &mut slices).await? {
        for series in dedup_series(series) {
            let labels = || series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str()));
            let metric = labels().find(|(name, _)| *name == "__name__").map_or("", |(_, metric)| metric);
            // Skip stale markers, which only mark the end of a series and are not values.
            for sample in series.samples.iter().filter(|sample| !is_stale_nan(sample.value)) {
                let labels = labels().filter(|(name, _)| *name != "__name__");
                table.push(sample.timestamp, metric, labels, &[sample.value])?;
                samples += 1;
            }
            histograms += series.histograms.len() as u64;
        }
        slices.show(&mut progress, samples);
    }
    let file = table.finish()?;
    file.into_inner().context("cannot write the file")?.sync_all().context("cannot write the file")?;
    progress.clear();
    print_stderr(&format!("exported {}\n", pluralize(samples, "sample")));
    if histograms > 0 {
        print_stderr(&format!(
            "skipped {}: not supported by the Parquet export\n",
            pluralize(histograms, "native histogram")
        ));
        return Ok(Exit::Problem);
    }
    Ok(Exit::Success)
}
