//! Generates six weeks of 18 series at 5-minute steps, with labelled anomalies in the last two weeks.
//!
//! The series also contain past incidents and harmless blips. The hard set adds levels that change from day
//! to day, a public holiday and permanent shifts. All randomness is seeded, so the series are the same on
//! every machine.

pub(super) const DAY: usize = 288;
pub(super) const WEEK: usize = 7 * DAY;
pub(super) const POINTS: usize = 6 * WEEK;
/// The step at which the labelled anomalies begin.
pub(super) const TEST: usize = 4 * WEEK;

const HOURS: [f64; 24] = [
    0.35, 0.28, 0.24, 0.22, 0.22, 0.26, 0.38, 0.55, 0.74, 0.88, 0.96, 1.0, 0.98, 0.97, 0.99, 1.0, 0.98, 0.94,
    0.90, 0.88, 0.86, 0.78, 0.62, 0.46,
];
const DAYS: [f64; 7] = [1.0, 1.02, 1.03, 1.01, 0.97, 0.72, 0.66];

/// The kind of metric that a series simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    Traffic,
    Latency,
    Cpu,
    Errors,
    Growth,
    Batch,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Drop,
    Spike,
    Stuck,
    Shift,
    Ramp,
    Missing,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Difficulty {
    Easy,
    Hard,
}

/// A series with the half-open step ranges of its anomalies.
pub(super) struct Series {
    pub(super) name: String,
    pub(super) values: Vec<f64>,
    pub(super) anomalies: Vec<(usize, usize)>,
}

/// splitmix64.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((z ^ (z >> 31)) >> 11) as f64 * 2.0_f64.powi(-53)
    }

    /// An approximately normal distribution: the sum of twelve uniform numbers minus six.
    pub(super) fn gauss(&mut self) -> f64 {
        (0..12).fold(0.0, |total, _| total + self.uniform()) - 6.0
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        (self.uniform() * end as f64) as usize
    }
}

/// The relative load at a step, by time of day.
pub(super) fn shape(i: usize) -> f64 {
    let hour = (i % DAY) as f64 / 12.0;
    let part = hour - hour.floor();
    let k = hour as usize;
    HOURS[k] * (1.0 - part) + HOURS[(k + 1) % 24] * part
}

impl Family {
    const ALL: [Self; 6] = [Self::Traffic, Self::Latency, Self::Cpu, Self::Errors, Self::Growth, Self::Batch];

    fn level(self) -> f64 {
        match self {
            Self::Traffic => 1200.0,
            Self::Latency => 90.0,
            Self::Cpu => 40.0,
            Self::Errors => 4.0,
            Self::Growth => 600.0,
            Self::Batch => 8.0,
        }
    }

    fn plan(self) -> &'static [Kind] {
        match self {
            Self::Traffic => &[Kind::Drop, Kind::Spike, Kind::Stuck, Kind::Shift],
            Self::Latency => &[Kind::Spike, Kind::Shift, Kind::Ramp],
            Self::Cpu => &[Kind::Spike, Kind::Shift, Kind::Drop],
            Self::Errors => &[Kind::Spike, Kind::Shift],
            Self::Growth => &[Kind::Drop, Kind::Spike, Kind::Ramp],
            Self::Batch => &[Kind::Missing, Kind::Spike],
        }
    }

    /// The value at a step without incidents, given the noise `g`. `drift` is the state that CPU series carry
    /// between steps.
    fn normal(self, scale: f64, i: usize, g: f64, drift: &mut f64) -> f64 {
        let (level, day) = (self.level() * scale, DAYS[(i / DAY) % 7]);
        match self {
            Self::Traffic => level * day * shape(i) * (1.0 + 0.04 * g),
            Self::Latency => {
                let tail = if g > 2.0 { 0.4 * (g - 2.0) } else { 0.0 };
                level * (0.7 + 0.5 * shape(i) * day) * (1.0 + 0.07 * g + tail)
            }
            Self::Cpu => {
                *drift = 0.9 * *drift + 0.1 * 6.0 * g;
                level + *drift * 4.0
            }
            Self::Errors => (level * (0.4 + shape(i)) * (1.0 + 0.35 * g)).max(0.0),
            Self::Growth => level * (1.0 + 0.03 * i as f64 / WEEK as f64) * day * shape(i) * (1.0 + 0.05 * g),
            Self::Batch => {
                let night = (24..30).contains(&(i % DAY));
                (if night { level + 200.0 } else { level }) * (1.0 + 0.05 * g)
            }
        }
    }
}

impl Kind {
    /// The length of the anomaly in steps.
    fn length(self) -> usize {
        match self {
            Self::Drop => 9,
            Self::Spike | Self::Missing => 6,
            Self::Stuck => 36,
            Self::Shift => 72,
            Self::Ramp => 48,
        }
    }

    /// The step of the day at which the anomaly begins, unless that is random.
    fn begins(self) -> Option<usize> {
        match self {
            Self::Stuck => Some(96),
            Self::Drop => Some(130),
            Self::Missing => Some(24),
            Self::Spike | Self::Shift | Self::Ramp => None,
        }
    }

    fn apply(self, family: Family, number: usize, values: &mut [f64]) {
        let (first, length) = (values[0], values.len() as f64);
        let is_rare = family == Family::Errors;
        for (q, value) in values.iter_mut().enumerate() {
            *value = match self {
                Self::Stuck => first,
                Self::Missing => 8.0 * (1 + number) as f64,
                Self::Ramp => *value * (1.0 + q as f64 / length),
                Self::Drop => *value * 0.4,
                Self::Spike => *value * if is_rare { 4.0 } else { 2.0 },
                Self::Shift => *value * if is_rare { 3.0 } else { 1.6 },
            };
        }
    }
}

/// All 18 series.
pub(super) fn generate(difficulty: Difficulty) -> Vec<Series> {
    let numbered = |family| (0..3).map(move |number| series(family, number, difficulty));
    Family::ALL.into_iter().flat_map(numbered).collect()
}

fn series(family: Family, number: usize, difficulty: Difficulty) -> Series {
    let mut random = Random(1000 * (family as u64 + 1) + number as u64);
    let (mut drift, mut anomalies) = (0.0, Vec::new());
    let scale = (1 + number) as f64;
    let mut x: Vec<f64> = (0..POINTS).map(|i| family.normal(scale, i, random.gauss(), &mut drift)).collect();
    if difficulty == Difficulty::Hard {
        harden(family, number, &mut x, &mut anomalies);
    }
    let mut multiply = |start: usize, length: usize, factor: f64| {
        x[start..start + length].iter_mut().for_each(|value| *value *= factor);
    };
    // Past incidents, which must not affect the expected value.
    for week in [1, 2] {
        multiply(week * WEEK + random.below(WEEK - 300), 24, 3.0);
    }
    // Single outliers and ten-minute dips, which must not cause an alert.
    for _ in 0..4 {
        multiply(TEST + 100 + random.below(2 * WEEK - 300), 1, 2.0);
    }
    for _ in 0..3 {
        multiply(TEST + 100 + random.below(2 * WEEK - 300), 2, 0.85);
    }
    let plan = family.plan();
    let span = 2 * WEEK / plan.len();
    for (k, kind) in plan.iter().enumerate() {
        let length = kind.length();
        let mut start = TEST + k * span + 60 + random.below(span - length - 160);
        if let Some(step) = kind.begins() {
            start = start - start % DAY + step;
        }
        kind.apply(family, number, &mut x[start..start + length]);
        anomalies.push((start, start + length));
    }
    Series { name: format!("{family:?}_{number}"), values: x, anomalies }
}

/// Gives each day its own level, and adds a holiday and a permanent shift, whose first six hours are an
/// anomaly.
fn harden(family: Family, number: usize, x: &mut [f64], anomalies: &mut Vec<(usize, usize)>) {
    let mut random = Random(77_000 + 10 * family as u64 + number as u64);
    let levels: Vec<f64> = (0..=POINTS / DAY).map(|_| 1.0 + 0.08 * random.gauss()).collect();
    for (i, value) in x.iter_mut().enumerate() {
        let (k, w) = (i / DAY, (i % DAY) as f64 / 288.0);
        *value *= levels[k] * (1.0 - w) + levels[k + 1] * w;
    }
    if matches!(family, Family::Traffic | Family::Latency | Family::Growth) {
        x[31 * DAY..32 * DAY].iter_mut().for_each(|value| *value *= 0.65);
    }
    if number == 2 {
        let start = 36 * DAY + 100;
        x[start..].iter_mut().for_each(|value| *value *= 1.5);
        anomalies.push((start, start + 72));
    }
}
