//! Finds the replicas of HA pairs that sent the series of a request.

use std::borrow::Cow;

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
        settings.cluster_label,
        Vec::from_iter(settings.all_replica_labels()).join(", ")
    ))
}

/// The server of an HA pair that sent a series.
#[derive(Debug)]
pub(crate) struct Sender<'a> {
    /// Empty for the pair without a cluster label.
    cluster: &'a str,
    /// The values of the replica labels, joined with commas.
    replica: Cow<'a, str>,
}

impl<'a> Sender<'a> {
    /// The sender of a series, if it belongs to a pair. `get` returns the value of one of its labels.
    pub(crate) fn find(settings: &HaPairs, get: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        if !settings.enabled {
            return None;
        }

        let values = settings.all_replica_labels().filter_map(&get).map(Cow::Borrowed);
        let replica = values.reduce(|all, value| format!("{all},{value}").into())?;
        let cluster = get(&settings.cluster_label).or((!settings.require_cluster_label).then_some(""))?;
        Some(Self { cluster, replica })
    }

    /// Like [`Self::find`], for the canonical encoding of the labels.
    pub(crate) fn of(settings: &HaPairs, labels: &'a str) -> Option<Self> {
        Self::find(settings, |wanted| {
            let (name, value) = decode_label_pairs(labels).find(|(name, _)| *name >= wanted)?;
            (name == wanted).then_some(value)
        })
    }

    /// The names of the cluster and the replica.
    pub(crate) fn names(&self) -> [&str; 2] {
        [self.cluster, &self.replica]
    }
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

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;
    use crate::settings::parse_settings;

    fn sender(settings: &str, labels: &[(&str, &str)]) -> Option<String> {
        let (settings, _) = parse_settings(settings).unwrap();
        let labels = Labels::from_pairs(labels.iter().copied()).unwrap();
        Sender::of(&settings.ha_pairs, labels.as_encoded()).map(|sender| sender.names().join("/"))
    }

    #[test]
    fn all_replica_labels_of_a_series_name_its_sender() {
        let several = "ha_pairs: {replica_labels: [a, b]}";
        assert_eq!(sender(several, &[("b", "1"), ("cluster", "eu")]).unwrap(), "eu/1");
        assert_eq!(sender(several, &[("a", "0"), ("b", "1"), ("cluster", "eu")]).unwrap(), "eu/0,1");
        assert_eq!(sender(several, &[("b", "1")]), None);

        let optional = "ha_pairs: {require_cluster_label: false}";
        assert_eq!(sender(optional, &[("__replica__", "1")]).unwrap(), "/1");
        assert_eq!(sender(optional, &[("__replica__", "1"), ("cluster", "eu")]).unwrap(), "eu/1");
        assert_eq!(sender(optional, &[("cluster", "eu")]), None);
    }

    #[test]
    fn labels_that_cannot_name_a_replica_are_rejected() {
        for list in ["[cluster]", "[__name__]", "['']", "['a,b']", "[a, b, c, d, e, f, g, h, i]"] {
            assert!(parse_settings(&format!("ha_pairs: {{replica_labels: {list}}}")).is_err(), "{list}");
        }
    }
}
