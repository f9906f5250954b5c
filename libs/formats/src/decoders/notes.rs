//! The warnings and the detected format of a decoded body.

const WARNINGS_MAX: usize = 10;

/// The findings of a decoder that shape the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecodeNotes {
    /// Whether the body had Saturn's JSON format, which the OTLP endpoints accept too.
    pub is_plain_json: bool,
    /// The parts of the body that were not understood, although its samples were accepted.
    pub warnings: Warnings,
    /// All valid data points of an OTLP request.
    pub converted: DataPointCount,
}

/// A number of OTLP data points, and of the samples that they have become.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataPointCount {
    /// The number of data points.
    pub data_points: usize,
    /// The number of samples.
    pub samples: usize,
}

impl DataPointCount {
    /// Counts a sample. An implied one is no data point of its own.
    pub fn add(&mut self, is_implied: bool) {
        self.samples += 1;
        self.data_points += usize::from(!is_implied);
    }

    /// The part with this many samples, if it has data points of average size.
    #[must_use]
    pub fn share(self, samples: usize) -> Self {
        let data_points = (samples * self.data_points).div_ceil(self.samples.max(1));
        Self { data_points: data_points.min(self.data_points), samples }
    }

    /// Adds another count.
    pub fn join(&mut self, other: Self) {
        self.samples += other.samples;
        self.data_points += other.data_points;
    }
}

/// The first few distinct warnings about a body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(Vec<String>);

impl Warnings {
    /// The messages, in the order in which they arose.
    pub fn messages(&self) -> &[String] {
        &self.0
    }

    pub(super) fn add(&mut self, message: String) {
        if self.0.len() < WARNINGS_MAX && !self.0.contains(&message) {
            self.0.push(message);
        }
    }

    pub(super) fn add_unknown_key(&mut self, key: &str, place: &str) {
        if self.0.len() < WARNINGS_MAX {
            self.add(format!("ignored the unknown key `{key:.100}` in {place}"));
        }
    }

    pub(super) fn append(&mut self, other: Self) {
        for message in other.0 {
            self.add(message);
        }
    }
}
