//! The encoding of histograms and their sums between nodes.

use saturn_model::Histogram;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::histogram::HistogramSum;

#[derive(Serialize, Deserialize)]
pub(crate) struct EncodedHistogram(Vec<u8>);

impl EncodedHistogram {
    pub(crate) fn of(histogram: &Histogram) -> Self {
        let mut bytes = Vec::new();
        histogram.append_bytes(&mut bytes);
        Self(bytes)
    }

    pub(crate) fn decode(&self) -> Option<Histogram> {
        Histogram::take_bytes(&mut &self.0[..])
    }
}

impl Serialize for HistogramSum {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.terms().each_ref().map(EncodedHistogram::of).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for HistogramSum {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let [rounded, errors] = <[EncodedHistogram; 2]>::deserialize(deserializer)?;
        let invalid = || D::Error::custom("invalid histogram");

        let mut sum = Self::from(&rounded.decode().ok_or_else(invalid)?);
        sum.add(&errors.decode().ok_or_else(invalid)?).map_err(|_| invalid())?;
        Ok(sum)
    }
}
