//! The encoding of a row between nodes.

use std::borrow::Cow;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Row;
use crate::eval::base::params::SampleValue;
use crate::histogram::EncodedHistogram;

#[derive(Serialize, Deserialize)]
struct EncodedRow<'a> {
    first: usize,
    floats: Floats<'a>,
    histograms: Vec<(usize, EncodedHistogram)>,
}

#[derive(Serialize, Deserialize)]
enum Floats<'a> {
    Each(Cow<'a, [f64]>),
    /// Each value with the number of its repetitions. Info metrics and the results of `topk` are mostly constant.
    Repeated(Vec<(f64, u8)>),
}

impl<'a> Floats<'a> {
    fn of(values: &'a [f64]) -> Self {
        let changes = values.windows(2).filter(|pair| pair[0].to_bits() != pair[1].to_bits()).count();
        if changes >= values.len() / 2 {
            return Self::Each(Cow::Borrowed(values));
        }

        let runs = values.chunk_by(|a, b| a.to_bits() == b.to_bits());
        let runs = runs.flat_map(|run| run.chunks(usize::from(u8::MAX)));
        Self::Repeated(runs.map(|run| (run[0], u8::try_from(run.len()).expect("runs are cut"))).collect())
    }

    fn into_values(self) -> Vec<f64> {
        match self {
            Self::Each(values) => values.into_owned(),
            Self::Repeated(runs) => {
                let mut values = Vec::with_capacity(runs.iter().map(|(_, count)| usize::from(*count)).sum());
                for (value, count) in runs {
                    values.extend(std::iter::repeat_n(value, usize::from(count)));
                }
                values
            }
        }
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let histograms = self.histograms().map(|(step, value)| (step, EncodedHistogram::of(value))).collect();
        EncodedRow { first: self.first, floats: Floats::of(&self.values), histograms }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let EncodedRow { first, floats, histograms } = EncodedRow::deserialize(deserializer)?;
        u32::try_from(first).map_err(D::Error::custom)?;

        let mut row = Row::of_floats(first, floats.into_values());
        for (step, encoded) in histograms {
            let histogram = encoded.decode().filter(|_| row.steps().contains(&step));
            let histogram = histogram.ok_or_else(|| D::Error::custom("invalid histogram"))?;
            row.set(step, SampleValue::Histogram(Arc::new(histogram)));
        }
        Ok(row)
    }
}
