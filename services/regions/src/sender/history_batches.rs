//! Sends whole series of a time range as history, which the peer stores like a bulk import.

use std::collections::HashSet;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use saturn_api::encode_message;
use saturn_cluster::imports::protocol::DAY_MS;
use saturn_model::{Fingerprint, SeriesColumns};
use saturn_proto::region::{Empty, History};
use saturn_storage::{ColumnCodec, DownsampledRecord, HistoryKey, HistoryRecord, SourceResolution};
use tokio::sync::mpsc;

use super::transfer::Transfer;
use crate::error::Result;
use crate::scan::{Resolution, in_background};

const STORE_TIMEOUT: Duration = Duration::from_secs(120);
/// A batch is sent once it has this size or this weight.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_WEIGHT: usize = 8 << 20;
/// A heavier series is split among several batches.
const SERIES_WEIGHT_MAX: usize = 256 << 10;
/// The weight of a sample of downsampled data, which stays decoded in the peer.
const DOWNSAMPLED_WEIGHT: usize = 16;

/// Sends these series. The time range must lie within a day.
pub(super) async fn send(transfer: &Transfer, times: Range<i64>, series: HashSet<Fingerprint>) -> Result<()> {
    let (batches, mut encoded) = mpsc::channel(1);
    let batch = History {
        fence: Some(transfer.fence),
        day_ms: times.start - times.start % DAY_MS,
        ..History::default()
    };
    let scan = transfer.scan(times);

    let reading = in_background(move || {
        let mut writer = BatchWriter { codec: ColumnCodec::default(), batch, samples: 0, weight: 0, batches };
        let is_selected = |key: HistoryKey| series.contains(&key.fingerprint());
        scan.for_each(Resolution::Raw, is_selected, |_, series| writer.add_raw(series))?;
        scan.for_each_downsampled(is_selected, |record| writer.add_downsampled(&record))?;
        let _ = writer.flush();
        Ok(())
    });
    let sending = async {
        while let Some((body, samples)) = encoded.recv().await {
            let Empty {} = transfer.post_batch("history", body, STORE_TIMEOUT).await?;
            transfer.replicator.metrics.sent_samples.inc_by(samples as u64);
        }
        Ok(())
    };
    tokio::try_join!(reading, sending).map(drop)
}

/// All its methods break if the sender has failed.
struct BatchWriter {
    codec: ColumnCodec,
    batch: History,
    samples: usize,
    weight: usize,
    /// Takes each batch with its number of samples.
    batches: mpsc::Sender<(Vec<u8>, usize)>,
}

impl BatchWriter {
    fn add_raw(&mut self, series: &SeriesColumns) -> ControlFlow<()> {
        let bounds =
            series.time_bounds().filter(|(first, last)| first < last && series.weight() > SERIES_WEIGHT_MAX);
        let Some((first, last)) = bounds else {
            self.batch.raw.extend(HistoryRecord::encode(&mut self.codec, series, SourceResolution::Raw, ""));
            return self.count(series.len(), series.weight());
        };

        let middle = first.midpoint(last);
        for (from_ms, to_ms) in [(first, middle), (middle + 1, last)] {
            let mut half = series.clone();
            half.clip(from_ms, to_ms, false);
            self.add_raw(&half)?;
            self.flush()?;
        }
        ControlFlow::Continue(())
    }

    fn add_downsampled(&mut self, record: &DownsampledRecord) -> ControlFlow<()> {
        record.encode(self.batch.day_ms, &mut self.batch.downsampled);
        self.count(record.count(), record.count() * DOWNSAMPLED_WEIGHT)
    }

    fn count(&mut self, samples: usize, weight: usize) -> ControlFlow<()> {
        self.samples += samples;
        self.weight += weight;
        let is_full =
            self.weight >= BATCH_WEIGHT || self.batch.raw.len() + self.batch.downsampled.len() >= BATCH_BYTES;
        if is_full { self.flush() } else { ControlFlow::Continue(()) }
    }

    fn flush(&mut self) -> ControlFlow<()> {
        if self.samples == 0 {
            return ControlFlow::Continue(());
        }

        let body = encode_message(&self.batch);
        self.batch.raw.clear();
        self.batch.downsampled.clear();
        self.weight = 0;
        match self.batches.blocking_send((body, std::mem::take(&mut self.samples))) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }
}
