//! Serde helpers for the label sets and floats in a group's state. The encoding is readable as JSON and
//! lossless in any format.

use saturn_model::Labels;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A label set that serializes as a list of pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pairs(pub(super) Labels);

impl Serialize for Pairs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter())
    }
}

impl<'de> Deserialize<'de> for Pairs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = Vec::<(String, String)>::deserialize(deserializer)?;
        let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        Labels::from_pairs(pairs).map(Self).map_err(D::Error::custom)
    }
}

/// Serializes one label set.
pub(super) mod labels {
    use super::{Deserialize, Deserializer, Labels, Pairs, Serialize, Serializer};

    pub(in crate::rules) fn serialize<S: Serializer>(labels: &Labels, to: S) -> Result<S::Ok, S::Error> {
        Pairs(labels.clone()).serialize(to)
    }

    pub(in crate::rules) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Labels, D::Error> {
        Pairs::deserialize(from).map(|Pairs(labels)| labels)
    }
}

/// Serializes a collection of label sets.
pub(super) mod label_sets {
    use super::{Deserialize, Deserializer, Labels, Pairs, Serializer};

    pub(in crate::rules) fn serialize<'a, S, C>(sets: &'a C, to: S) -> Result<S::Ok, S::Error>
    where
        S: Serializer,
        &'a C: IntoIterator<Item = &'a Labels>,
    {
        to.collect_seq(sets.into_iter().map(|labels| Pairs(labels.clone())))
    }

    pub(in crate::rules) fn deserialize<'de, D, C>(from: D) -> Result<C, D::Error>
    where
        D: Deserializer<'de>,
        C: FromIterator<Labels>,
    {
        let sets = Vec::<Pairs>::deserialize(from)?;
        Ok(sets.into_iter().map(|Pairs(labels)| labels).collect())
    }
}

/// Serializes a float as its bits, because JSON has neither NaN nor infinities.
pub(super) mod bits {
    use super::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
    pub(in crate::rules) fn serialize<S: Serializer>(value: &f64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(value.to_bits())
    }

    pub(in crate::rules) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
        u64::deserialize(from).map(f64::from_bits)
    }
}
