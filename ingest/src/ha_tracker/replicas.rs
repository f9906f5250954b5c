//! Finds the replicas of HA pairs that sent the series of a request.

use foldhash::HashMap;
use saturn_formats::decoders::HaPairs;
use saturn_model::decode_label_pairs;

use crate::error::IngestError;

/// Maximum number of pairs per tenant and shard, and of replicas in one request.
pub(super) const PAIRS_MAX: usize = 1000;
/// Maximum length of a replica name.
const NAME_BYTES_MAX: usize = 256;

pub(super) fn too_many(settings: &HaPairs) -> IngestError {
    IngestError::invalid(format!(
        "too many HA clusters, or an HA label value is too long: labels {} and {} must be the same on all \
         series from one Prometheus server (err-saturn-ha-cluster-limit)",
        settings.cluster_label, settings.replica_label
    ))
}

/// The values of the cluster and replica labels of a series, if it has both.
pub(crate) fn ha_labels<'a>(settings: &HaPairs, labels: &'a str) -> Option<[&'a str; 2]> {
    let get = |wanted: &str| {
        decode_label_pairs(labels).find(|(name, _)| *name >= wanted).filter(|(name, _)| *name == wanted)
    };
    let (_, replica) = get(&settings.replica_label).filter(|_| settings.enabled)?;
    Some([get(&settings.cluster_label)?.1, replica])
}

/// The replicas of a request, and the one that sent each of its series.
#[derive(Debug, Default)]
pub(crate) struct Replicas {
    /// The cluster and the name of each replica.
    pub(crate) names: Vec<[String; 2]>,
    /// For each series, an index of `names`.
    pub(crate) of_series: Vec<Option<u16>>,
    indexes: HashMap<[String; 2], u16>,
}

impl Replicas {
    /// Whether no series belongs to an HA pair.
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.of_series[..])
            + self.names.iter().flatten().map(|name| 2 * name.len()).sum::<usize>()
    }

    /// Adds a series with these values of the cluster and replica labels.
    pub(crate) fn push(&mut self, settings: &HaPairs, labels: Option<[&str; 2]>) -> Result<(), IngestError> {
        let index = self.index(settings, labels)?;
        self.of_series.push(index);
        Ok(())
    }

    /// The index of the replica with these values of the cluster and replica labels. A new one is added.
    pub(crate) fn index(
        &mut self,
        settings: &HaPairs,
        labels: Option<[&str; 2]>,
    ) -> Result<Option<u16>, IngestError> {
        labels.map(|labels| self.index_of(labels).ok_or_else(|| too_many(settings))).transpose()
    }

    fn index_of(&mut self, labels: [&str; 2]) -> Option<u16> {
        let previous = self.of_series.last().copied().flatten();
        if previous.is_some_and(|at| self.names[usize::from(at)] == labels) {
            return previous;
        }
        let names = labels.map(str::to_owned);
        if !self.indexes.contains_key(&names)
            && self.names.len() < PAIRS_MAX
            && labels[1].len() <= NAME_BYTES_MAX
        {
            self.indexes.insert(names.clone(), u16::try_from(self.names.len()).ok()?);
            self.names.push(names.clone());
        }
        self.indexes.get(&names).copied()
    }

    /// Keeps the series at these indexes, in this order.
    pub(crate) fn keep(&mut self, indexes: impl Iterator<Item = usize>) {
        if !self.is_empty() {
            self.of_series = indexes.map(|at| self.of_series[at]).collect();
        }
    }
}
