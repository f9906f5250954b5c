//! Zero-copy decoding of remote-write 1.0 requests from HA pairs. Their series are stored without the replica
//! label.
//!
//! Finding the replica in the labels of each series would take longer than the deduplication. So the replica is
//! part of a series' key in the fingerprint cache: a hit for the previous series' replica shows that it sent
//! this series too.

use std::sync::Arc;

use saturn_formats::decoders::{HaPairs, IngestSettings};
use saturn_formats::prometheus::remote_write::{SeriesContents, TimeSeries};
use saturn_model::{Exemplar, Histogram, InvalidHistogram, Labels, Sample, TimestampMs, WireError};
use saturn_replication::LabelSource;
use xxhash_rust::xxh3::xxh3_128;

use crate::batch_builder::{BatchBuilder, DecodedSeries};
use crate::error::IngestError;
use crate::ha_tracker::replicas::{Replicas, Sender};

/// The first byte of the cache keys of this module. No other label bytes start with it.
const KEY_MARKER: u8 = 0xFF;
/// The marker, and a hash of the settings and of the values of the cluster and replica labels.
const KEY_PREFIX_BYTES: usize = 1 + size_of::<u128>();

/// Adds the series of one request to its batches, and records the replica of each.
pub(super) struct PairDecoder<'a> {
    settings: &'a HaPairs,
    replicas: Replicas,
    /// The replica of the last series.
    sender: Option<u16>,
    /// The cache key of the last series.
    key: Vec<u8>,
    error: Option<IngestError>,
}

impl<'a> PairDecoder<'a> {
    pub(super) fn new(settings: &'a HaPairs) -> Self {
        let mut decoder =
            Self { settings, replicas: Replicas::default(), sender: None, key: Vec::new(), error: None };
        decoder.set_sender(None);
        decoder
    }

    /// See [`BatchBuilder::add`].
    pub(super) fn add(
        &mut self,
        builder: &mut BatchBuilder<'_>,
        series: TimeSeries<'_>,
    ) -> Result<bool, WireError> {
        let is_added = match builder.add_cached(&self.as_stored(series))? {
            Some(is_added) => is_added,
            None => {
                let mut labels = Vec::new();
                series.labels_into(&mut labels)?;
                let sender = sender_of(self.settings, &labels);
                self.set_sender(sender.as_ref().map(Sender::names));
                // The request will be rejected, and its keys no longer match the sender.
                self.error.is_none() && builder.add(&self.as_stored(series))?
            }
        };
        self.replicas.of_series.extend(is_added.then_some(self.sender));
        Ok(is_added)
    }

    /// Returns the replicas, or an error if there are too many.
    pub(super) fn finish(self) -> Result<Replicas, IngestError> {
        self.error.map_or(Ok(self.replicas), Err)
    }

    fn set_sender(&mut self, values: Option<[&str; 2]>) {
        match self.replicas.index(self.settings, values) {
            Ok(sender) if sender == self.sender && !self.key.is_empty() => return,
            Ok(sender) => self.sender = sender,
            Err(error) => (self.sender, self.error) = (None, Some(error)),
        }
        let parts = (self.settings, values);
        self.key.clear();
        self.key.push(KEY_MARKER);
        self.key.extend(xxh3_128(format!("{parts:?}").as_bytes()).to_le_bytes());
    }

    /// The series as it is stored if it has the same sender as the last one.
    fn as_stored<'s>(&'s mut self, series: TimeSeries<'s>) -> StoredSeries<'s> {
        self.key.truncate(KEY_PREFIX_BYTES);
        let key = series.label_bytes().map(|bytes| {
            self.key.extend_from_slice(bytes);
            &self.key[..]
        });
        StoredSeries { series, key, pair: self.sender.map(|_| self.settings) }
    }
}

/// The sender of a series with these sorted labels. With a duplicate name it has none, so that the builder sees all labels
/// and rejects it.
fn sender_of<'a>(settings: &HaPairs, labels: &[(&str, &'a str)]) -> Option<Sender<'a>> {
    if labels.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return None;
    }

    Sender::find(settings, |wanted| {
        labels.iter().find(|(name, value)| *name == wanted && !value.is_empty()).map(|(_, value)| *value)
    })
}

struct StoredSeries<'a> {
    series: TimeSeries<'a>,
    key: Option<&'a [u8]>,
    /// The settings that name the replica labels, if the series is from a pair.
    pair: Option<&'a HaPairs>,
}

impl DecodedSeries for StoredSeries<'_> {
    fn label_bytes(&self) -> Option<&[u8]> {
        self.key
    }

    fn labels_into<'a>(&'a self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), WireError> {
        self.series.labels_into(labels)?;
        if let Some(pair) = self.pair {
            labels.retain(|(name, _)| !pair.is_replica_label(name));
        }
        Ok(())
    }

    fn walk_samples(&self, visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        self.series.walk_samples(visit)
    }

    fn walk_histograms(
        &self,
        visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        self.series.walk_histograms(visit)
    }

    fn walk_exemplars(&self, visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        DecodedSeries::walk_exemplars(&self.series, visit)
    }
}

/// The labels of a request's series, without the replica label of those from a pair.
pub(super) struct StoredLabels<L>(pub(super) L, pub(super) Arc<IngestSettings>);

impl<L: LabelSource> LabelSource for StoredLabels<L> {
    fn labels(&self, series: u32) -> Labels {
        let (labels, settings) = (self.0.labels(series), &self.1.ha_pairs);
        if Sender::of(settings, labels.as_encoded()).is_none() {
            return labels;
        }
        let kept = labels.iter().filter(|(name, _)| !settings.is_replica_label(name));
        Labels::from_pairs(kept).expect("the series was admitted")
    }

    fn held_bytes(&self) -> usize {
        self.0.held_bytes()
    }
}
