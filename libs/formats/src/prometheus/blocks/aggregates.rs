//! Reads the chunks of blocks that Thanos has downsampled, and expands them to samples with the same aggregates.
//!
//! For each window of five minutes or an hour, Thanos keeps the count, sum, minimum and maximum, and the value of a counter
//! without its resets. Saturn's tiers keep samples instead. The expanded samples reproduce the first four aggregates of each
//! window. For a counter they reproduce its increase, at the expense of the sum in windows with a reset.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use saturn_model::varint::split_varint;
use saturn_model::{SeriesColumns, WireError, is_stale_nan};

use super::chunks::decode_chunk;
use crate::prometheus::remote_read::{PbSample, TimeSeries};

const ENCODING: u8 = 0xff;
/// No series is scraped more often.
const INTERVAL_MIN_MS: i64 = 50;

/// The aggregates of consecutive windows of one series.
#[derive(Debug)]
pub struct Aggregates {
    resolution_ms: i64,
    windows: Vec<Window>,
    /// The last raw value of the previous chunk.
    last_raw: Option<f64>,
    /// The samples of plain chunks, which Thanos has left in some downsampled blocks.
    plain: SeriesColumns,
}

#[derive(Clone, Copy, Debug)]
struct Window {
    /// The end of the window, or the time of its last sample.
    end_ms: i64,
    count: u32,
    sum: f64,
    min: f64,
    max: f64,
    /// The increase of a counter since the previous window, or NaN.
    increase: f64,
    /// The value from which that counts, if there is no previous window.
    first: f64,
}

fn damaged() -> WireError {
    WireError::Invalid("a downsampled chunk is damaged".into())
}

impl Aggregates {
    /// Begins a series whose windows have this length.
    pub fn new(resolution_ms: i64) -> Self {
        Self { resolution_ms, windows: Vec::new(), last_raw: None, plain: SeriesColumns::default() }
    }

    /// Adds the next chunk, which begins with its encoding.
    ///
    /// # Errors
    /// If it is damaged, or has native histograms.
    pub fn add_chunk(&mut self, chunk: &[u8]) -> Result<(), WireError> {
        let Some(mut rest) = chunk.strip_prefix(&[ENCODING]) else { return self.add_plain_chunk(chunk) };
        let mut next = || column(&mut rest);
        let [counts, sums, mins, maxes, counter] = [next()?, next()?, next()?, next()?, next()?];
        if [&sums, &mins, &maxes].iter().any(|column| column.len() != counts.len()) {
            return Err(damaged());
        }

        // The counter begins with the first raw value of the chunk, and ends with the last.
        let counter_at =
            |at: usize| if counter.len() == counts.len() + 2 { counter[at].value } else { f64::NAN };
        let first = counter_at(0);
        let since_last_chunk =
            self.last_raw.map_or(0.0, |last| if first < last { first } else { first - last });
        self.last_raw = Some(counter_at(counts.len() + 1));

        for (at, count) in counts.iter().enumerate().filter(|(_, count)| count.value != 0.0) {
            // Thanos before 0.33 left the initial minimum and maximum in a window that had only NaN.
            let is_nan = mins[at].value.partial_cmp(&maxes[at].value).is_none_or(Ordering::is_gt);
            let window = Window {
                end_ms: count.timestamp,
                count: count.value as u32,
                sum: sums[at].value,
                min: if is_nan { f64::NAN } else { mins[at].value },
                max: if is_nan { f64::NAN } else { maxes[at].value },
                increase: counter_at(at + 1) - counter_at(at) + if at == 0 { since_last_chunk } else { 0.0 },
                first,
            };
            let room = window.end_ms.saturating_sub(self.start_ms(self.windows.last(), &window));
            if !(1..=room.min(self.resolution_ms / INTERVAL_MIN_MS)).contains(&window.count.into()) {
                return Err(damaged());
            }
            self.windows.push(window);
        }
        Ok(())
    }

    fn add_plain_chunk(&mut self, chunk: &[u8]) -> Result<(), WireError> {
        for sample in floats(chunk)?.into_iter().filter(|sample| !is_stale_nan(sample.value)) {
            if self.plain.timestamps.last().is_none_or(|last| *last < sample.timestamp) {
                self.plain.timestamps.push(sample.timestamp);
                self.plain.values.push(sample.value);
                self.last_raw = Some(sample.value);
            }
        }
        Ok(())
    }

    /// The time after which the samples of a window lie.
    fn start_ms(&self, before: Option<&Window>, window: &Window) -> i64 {
        let boundary = window.end_ms.saturating_sub(window.end_ms.rem_euclid(self.resolution_ms) + 1);
        let start_ms = before.map_or(boundary, |before| boundary.max(before.end_ms));
        self.last_plain(start_ms, window).map_or(start_ms, |(time_ms, _)| time_ms)
    }

    /// The last plain sample between a time and the end of a window.
    fn last_plain(&self, after_ms: i64, window: &Window) -> Option<(i64, f64)> {
        let at = self.plain.timestamps.partition_point(|time_ms| *time_ms < window.end_ms).checked_sub(1)?;
        Some((self.plain.timestamps[at], self.plain.values[at])).filter(|(time_ms, _)| *time_ms > after_ms)
    }

    /// The samples of the windows that touch a time range.
    pub fn expand(&self, metric: &str, times: &RangeInclusive<i64>) -> SeriesColumns {
        let is_counter = self.is_counter(metric);
        let interval_ms =
            self.resolution_ms / self.windows.iter().map(|window| i64::from(window.count)).max().unwrap_or(1);

        let mut series = SeriesColumns::default();
        let mut previous = self.windows.first().map_or(0.0, |window| window.first);
        for (at, window) in self.windows.iter().enumerate() {
            let before = at.checked_sub(1).map(|at| &self.windows[at]);
            let after = self.windows.get(at + 1);
            if let Some((_, value)) = self.last_plain(before.map_or(i64::MIN, |before| before.end_ms), window)
            {
                previous = value;
            }
            let last = window.last_value(previous, after);
            let previous = std::mem::replace(&mut previous, last);
            let start_ms = self.start_ms(before, window);
            if window.end_ms < *times.start() || start_ms >= *times.end() {
                continue;
            }

            // A series that begins in this window does so at its usual interval.
            let count = i64::from(window.count);
            let spread_ms = (window.end_ms - start_ms) / count;
            let step_ms = if before.is_some_and(|before| before.end_ms == start_ms) {
                spread_ms
            } else {
                spread_ms.min(interval_ms)
            };
            series.timestamps.extend((0..count).rev().map(|steps| window.end_ms - steps * step_ms));

            let is_rising = before.is_some_and(|before| before.max <= window.min)
                && after.is_some_and(|after| window.max <= after.min);
            if window.min.is_nan() {
                series.values.extend((0..count).map(|_| f64::NAN));
            } else if is_counter && window.has_reset(previous) {
                series.values.extend(window.with_resets(previous, last));
            } else if is_counter || is_rising {
                series.values.extend(window.rising());
            } else {
                series.values.extend(window.level());
            }
        }
        series.merge_raw(&self.plain.between(*times.start(), *times.end()));
        series
    }

    fn is_counter(&self, metric: &str) -> bool {
        let pairs = self.windows.len().saturating_sub(1);
        let count = |is_counted: fn(&Window, &Window) -> bool| {
            self.windows.windows(2).filter(|pair| is_counted(&pair[0], &pair[1])).count()
        };
        match metric.rsplit('_').next() {
            Some("total" | "bucket") => true,
            Some("sum" | "count") => 2 * count(|before, after| before.max <= after.min) >= pairs,
            _ => 4 * count(|before, after| before.max <= after.min && after.min < after.max) > 3 * pairs,
        }
    }
}

/// Reads one aggregate, which is a chunk of its own.
fn column(rest: &mut &[u8]) -> Result<Vec<PbSample>, WireError> {
    let len = split_varint(rest).and_then(|len| u32::try_from(len).ok()).ok_or_else(damaged)? as usize;
    if len == 0 {
        return Ok(Vec::new());
    }

    floats(rest.split_off(..=len).ok_or_else(damaged)?)
}

/// Decodes a chunk that begins with its encoding.
fn floats(chunk: &[u8]) -> Result<Vec<PbSample>, WireError> {
    let (encoding, data) = chunk.split_first().ok_or_else(damaged)?;
    let mut series = TimeSeries::default();
    decode_chunk((*encoding).into(), data, &mut series)?;
    if !series.histograms.is_empty() {
        return Err(WireError::Invalid("downsampled native histograms are not supported".into()));
    }
    Ok(series.samples)
}

/// `count` values up to `last`, which begin with `first` if there are several.
fn ramp(first: f64, last: f64, count: u32) -> impl Iterator<Item = f64> {
    let step = if first < last { (last - first) / f64::from(count.max(2) - 1) } else { 0.0 };
    (0..count).map(move |at| if at + 1 == count { last } else { (first + step * f64::from(at)).min(last) })
}

impl Window {
    /// The error of sums of such values.
    fn tolerance(&self) -> f64 {
        1e-9 * self.max.abs()
    }

    /// Whether a counter decreased between the samples of this window.
    fn has_reset(&self, previous: f64) -> bool {
        let base = if self.min < previous { 0.0 } else { previous };
        self.min < self.max
            && self.increase.is_finite()
            && (self.increase - (self.max - base)).abs() > self.tolerance()
    }

    /// The last value of a counter.
    fn last_value(&self, previous: f64, after: Option<&Self>) -> f64 {
        if !self.has_reset(previous) {
            return self.max;
        }

        // It is known unless the next window has a reset too.
        let known = after.map(|after| after.max - after.increase).filter(|last| {
            let highest = after.map_or(self.max, |after| after.min.min(self.max));
            (self.min - self.tolerance()..=highest + self.tolerance()).contains(last)
        });
        match known.zip(after) {
            Some((last, after)) => last.min(after.min),
            None => self.increase - (self.max - previous).max(0.0),
        }
        .clamp(self.min, self.max)
    }

    /// Values from the minimum to the maximum, bent to have the sum.
    fn rising(&self) -> Vec<f64> {
        let mut values = Vec::from_iter(ramp(self.min, self.max, self.count));
        let lacking = self.sum - values.iter().sum::<f64>();
        if let [_, inner @ .., _] = &mut values[..] {
            let bound = if lacking > 0.0 { self.max } else { self.min };
            let share = lacking / inner.iter().map(|value| bound - value).sum::<f64>();
            let mut floor = self.min;
            for value in inner.iter_mut().filter(|_| share.is_finite()) {
                floor = (*value + share.min(1.0) * (bound - *value)).max(floor).min(self.max);
                *value = floor;
            }
        }
        values
    }

    /// The minimum, the maximum, and otherwise the mean of the remaining values, which is NaN if any of them was.
    fn level(&self) -> Vec<f64> {
        if self.count < 4 {
            return self.rising();
        }

        let mean = (self.sum - self.min - self.max) / f64::from(self.count - 2);
        let mut values = vec![mean.clamp(self.min, self.max); self.count as usize];
        values[1] = self.min;
        values[2] = self.max;
        values
    }

    /// Values that fall back to the minimum as often as it takes to explain the increase.
    fn with_resets(&self, previous: f64, last: f64) -> Vec<f64> {
        // The values before the resets add up to this.
        let lost = self.increase - (last - previous);
        let first_peak = lost.min(self.max).max(previous);
        let mut ramps = Vec::new();
        if previous <= self.max {
            ramps.push((previous.max(self.min), first_peak.max(self.min)));
        }

        let rest = lost - first_peak;
        if rest > self.min + self.tolerance() {
            let peaks = ((rest / self.max).ceil() as u32).min((self.count / 2).saturating_sub(2));
            ramps.extend((0..peaks).map(|_| (self.min, (rest / f64::from(peaks)).clamp(self.min, self.max))));
        }

        let each = self.count / (ramps.len() as u32 + 1);
        let mut values: Vec<f64> =
            ramps.into_iter().flat_map(|(first, peak)| ramp(first, peak, each)).collect();
        values.extend(ramp(self.min, last, self.count - values.len() as u32));
        values
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::varint::put_varint;

    use super::*;
    use crate::prometheus::remote_read::{Chunk, xor_chunks};

    const RESOLUTION_MS: i64 = 300_000;
    const PER_WINDOW: usize = 20;

    fn increase(values: &[f64]) -> f64 {
        values.windows(2).map(|pair| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] }).sum()
    }

    fn aggregates(values: &[f64]) -> [f64; 4] {
        let fold = |combine: fn(f64, f64) -> f64| values.iter().copied().reduce(combine).unwrap();
        [values.len() as f64, fold(|a, b| a + b), fold(f64::min), fold(f64::max)]
    }

    fn chunk_of(columns: impl Iterator<Item = Chunk>) -> Vec<u8> {
        let mut chunk = vec![ENCODING];
        for column in columns {
            put_varint(&mut chunk, column.data.len() as u64);
            chunk.push(1);
            chunk.extend(column.data);
        }
        chunk
    }

    /// A chunk of one window with this count, sum, minimum and maximum, and without a counter.
    fn window(number: i64, aggregates: [f64; 4]) -> Vec<u8> {
        let end = [(number + 1) * RESOLUTION_MS - 1];
        [chunk_of(aggregates.into_iter().flat_map(|value| xor_chunks(&end, &[value]))), vec![0]].concat()
    }

    #[test]
    fn windows_with_nan_get_no_other_values_than_the_source_had() {
        let mut read = Aggregates::new(RESOLUTION_MS);
        read.add_chunk(&window(0, [4.0, f64::NAN, f64::MAX, f64::MIN])).unwrap();
        read.add_chunk(&window(1, [4.0, f64::NAN, 1.0, 2.0])).unwrap();

        let values = read.expand("latency", &(0..=i64::MAX)).values;
        assert_eq!(format!("{values:?}"), "[NaN, NaN, NaN, NaN, NaN, 1.0, 2.0, NaN]");
    }

    #[test]
    fn plain_and_empty_chunks_lie_between_aggregates() {
        let plain = xor_chunks(&[400_000, 700_000], &[5.0, 6.0]).remove(0).data;
        let mut read = Aggregates::new(RESOLUTION_MS);
        for chunk in [
            window(0, [1.0, 1.0, 1.0, 1.0]),
            [vec![1], plain].concat(),
            vec![1, 0, 0],
            window(2, [2.0, 15.0, 7.0, 8.0]),
        ] {
            read.add_chunk(&chunk).unwrap();
        }

        assert_eq!(read.expand("requests_total", &(0..=i64::MAX)).values, [1.0, 5.0, 6.0, 7.0, 8.0]);
    }

    /// Downsamples to chunks of five windows, and expands those.
    fn round_trip(metric: &str, raw: &[f64]) -> Vec<f64> {
        let mut read = Aggregates::new(RESOLUTION_MS);
        for (number, raw) in (0..).zip(raw.chunks(5 * PER_WINDOW)) {
            let ends = Vec::from_iter((1..=5).map(|window| (5 * number + window) * RESOLUTION_MS - 1));
            let column = |at: usize| {
                xor_chunks(
                    &ends,
                    &Vec::from_iter(raw.chunks(PER_WINDOW).map(|window| aggregates(window)[at])),
                )
            };
            let adjusted = (1..=5).map(|window| raw[0] + increase(&raw[..window * PER_WINDOW]));
            let counter = Vec::from_iter([raw[0]].into_iter().chain(adjusted).chain(raw.last().copied()));
            let counter = xor_chunks(&[&[ends[0] - 1], &ends[..], &ends[4..]].concat(), &counter);

            read.add_chunk(&chunk_of((0..4).flat_map(column).chain(counter))).unwrap();
        }

        let series = read.expand(metric, &(0..=i64::MAX));
        assert!(series.timestamps.iter().copied().eq((1..=raw.len() as i64).map(|n| n * 15_000 - 1)));
        series.values
    }

    #[test]
    fn each_window_keeps_its_aggregates() {
        let mut random = fastrand::Rng::with_seed(1);
        let gauge = Vec::from_iter((0..400).map(|_| random.f64() * 100.0 - 20.0));
        let counter = Vec::from_iter((0..400).map(|n| f64::from(n * n / 700)));

        for (metric, raw) in [("load", gauge), ("requests_total", counter)] {
            for (expanded, raw) in round_trip(metric, &raw).chunks(PER_WINDOW).zip(raw.chunks(PER_WINDOW)) {
                let is_same =
                    aggregates(expanded).iter().zip(aggregates(raw)).all(|(a, b)| (a - b).abs() < 1e-9);
                assert!(is_same, "{metric}: {expanded:?} instead of {raw:?}");
            }
        }
    }

    #[test]
    fn a_counter_keeps_its_increase_across_resets() {
        for period in [7, 20, 33, 47, 100, 130] {
            let raw = Vec::from_iter((0..400).map(|n| f64::from(3 * (n % period))));
            let expanded = round_trip("requests_total", &raw);
            assert!((increase(&expanded) - increase(&raw)).abs() < 1e-6, "{period}: {expanded:?}");
        }
    }
}
