//! Reads a day from a server, one piece (`pieces.rs`) at a time.
//!
//! If a request is over a limit of the server or keeps failing, it is repeated with fewer metrics, and then with less time. So
//! one unreadable metric does not hold back the others.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use saturn_model::{METRIC_NAME, MatchOp, Matcher};

use super::connection::Connection;
use super::pieces::{Cursor, MetricSizes};
use crate::terminal::output::print_stderr;
use crate::transfer::http::{Backoff, HttpError};
use crate::transfer::import::sink::{Origin, Sink};
use crate::transfer::remote_read::labels_of;
use crate::transfer::selection::{Times, date, day_of, describe_days};

/// Maximum number of metrics in one request.
const GROUP_MAX: usize = 64;
const SLICE_MIN_MS: i64 = 60_000;
/// How often a request is repeated although the server is up.
const RETRIES: u32 = 3;
/// A repeated request sends series beyond this number again, which only costs time.
const REMEMBERED_SERIES_MAX: usize = 200_000;

/// Reads one task.
pub(super) struct DayReader<'a, 's> {
    server: &'a Connection,
    sizes: &'a MetricSizes,
    sink: &'a mut Sink<'s>,
    cursor: Cursor,
    hasher: RandomState,
    /// The times that failed requests for the current piece have delivered, by the hash of their series.
    pushed: HashMap<u64, Times>,
    /// The number of requests that have failed in a row.
    failures: u32,
    /// The samples of the current piece, by metric.
    samples: HashMap<String, usize>,
}

impl<'a, 's> DayReader<'a, 's> {
    pub(super) fn new(server: &'a Connection, sizes: &'a MetricSizes, sink: &'a mut Sink<'s>) -> Self {
        Self {
            server,
            sizes,
            cursor: sink.state.cursor.as_deref().and_then(Cursor::parse).unwrap_or_default(),
            sink,
            hasher: RandomState::new(),
            pushed: HashMap::new(),
            failures: 0,
            samples: HashMap::new(),
        }
    }

    /// Reads what follows the cursor of these sorted metrics, or of all if there are none.
    pub(super) fn read(mut self, metrics: &[String]) -> anyhow::Result<()> {
        let day = self.sink.times();
        if metrics.is_empty() {
            return self.read_metrics(&[], &day);
        }

        let sizes = self.sizes;
        let mut group_size = 1;
        loop {
            let at = metrics.partition_point(|metric| self.cursor.unread(metric, &day).is_empty());
            let group = &metrics[at..metrics.len().min(at + group_size)];
            let Some(piece) = sizes.next_piece(group, &day, &self.cursor, self.sink.piece_samples_max())
            else {
                return Ok(());
            };
            if self.sink.wants_checkpoint_before(piece.expected_samples) {
                let read_metrics = at as f64 + self.cursor.read_share(&metrics[at], &day);
                self.sink.checkpoint(Some(self.cursor.to_string()), read_metrics / metrics.len() as f64)?;
            }

            self.pushed.clear();
            self.samples.clear();
            self.read_metrics(piece.metrics, &piece.times)?;
            self.cursor = piece.cursor();
            sizes.record(&piece, &self.samples);

            let samples: usize = self.samples.values().sum();
            group_size = (piece.metrics.len() * self.sink.wanted_samples() / 4 / samples.max(1))
                .clamp(1, GROUP_MAX.min(2 * group_size));
        }
    }

    /// Reads these metrics, or all if there are none.
    fn read_metrics(&mut self, metrics: &[String], times: &Times) -> anyhow::Result<()> {
        let Some(error) = self.read_times(metrics, times)? else { return Ok(()) };
        if metrics.len() > 1 {
            let (first, second) = metrics.split_at(metrics.len() / 2);
            self.read_metrics(first, times)?;
            return self.read_metrics(second, times);
        }

        let day = date(day_of(*self.sink.times().start()));
        let what = metrics.first().map_or("the day", String::as_str);
        self.sink.state.add_problem(&format!("{day}: cannot read all of {what}: {error}"));
        Ok(())
    }

    /// Returns the error of the source if some samples cannot be read.
    fn read_times(&mut self, metrics: &[String], times: &Times) -> anyhow::Result<Option<HttpError>> {
        let Some(error) = self.read_with_retries(metrics, times)? else { return Ok(None) };
        let length = times.end() - times.start();

        // A damaged block makes all requests for its time fail. Such a block has at least two hours.
        let length_min = if error.is_over_limit() { SLICE_MIN_MS } else { 2 * 3_600_000 };
        if metrics.len() > 1 || length <= length_min {
            return Ok(Some(error));
        }

        let middle = times.start() + length / 2;
        match self.read_times(metrics, &(*times.start()..=middle))? {
            Some(error) if error.is_over_limit() => Ok(Some(error)),
            first => Ok(first.or(self.read_times(metrics, &(middle + 1..=*times.end()))?)),
        }
    }

    fn read_with_retries(&mut self, metrics: &[String], times: &Times) -> anyhow::Result<Option<HttpError>> {
        let mut backoff = Backoff::new(self.server.retry_for);
        loop {
            let mut pushed = HashMap::new();
            let Err(error) = self.read_once(metrics, times, &mut pushed) else {
                self.failures = 0;
                return Ok(None);
            };
            self.pushed.extend(pushed);

            let error: HttpError = error.downcast()?;
            if error.is_outage() {
                backoff.wait(error)?;
                continue;
            }
            if matches!(error.status(), Some(401 | 403 | 404)) {
                return Err(error.into());
            }

            self.failures += u32::from(!error.is_over_limit());
            if error.is_over_limit() || self.failures > RETRIES {
                return Ok(Some(error));
            }
            std::thread::sleep(Duration::from_millis(100) * self.failures);
        }
    }

    /// Only the errors of the source are an [`HttpError`].
    fn read_once(
        &mut self,
        metrics: &[String],
        times: &Times,
        pushed: &mut HashMap<u64, Times>,
    ) -> anyhow::Result<()> {
        let server = self.server;
        for (at, matchers) in server.selectors.iter().enumerate() {
            let Some(matchers) = restrict(matchers, metrics)? else { continue };
            let (stream, downsampled) = server.request(&matchers, times)?;
            if !downsampled.is_subset(&self.sink.state.downsampled) {
                print_stderr(&format!(
                    "warning: the source has only a few samples of {}, so counts and sums over time will be too low; \
                     to keep downsampled data, use `saturnctl archive restore`\n",
                    describe_days(&downsampled)
                ));
            }
            self.sink.add_downsampled(&downsampled);

            for series in stream {
                let mut series = series?;
                let Ok(labels) = labels_of(&series)
                    .inspect_err(|error| self.sink.reject(series.samples.len(), &error.to_string()))
                else {
                    continue;
                };
                let unread = self.cursor.unread(labels.metric_name(), times);
                if !server.is_first_selected_by(at, &labels) || unread.is_empty() {
                    continue;
                }

                // A selector with options for the server does not match labels.
                self.sink.state.matched.insert(at);
                self.sink.select(&server.selectors, &labels);

                let hash = self.hasher.hash_one(&labels);
                let mut columns = self.sink.columns(&labels, &mut series);
                columns.clip(*unread.start(), *unread.end(), false);
                if let Some(earlier) = self.pushed.get(&hash) {
                    columns.retain(|time| !earlier.contains(&time));
                }
                if let Some((first, last)) =
                    columns.time_bounds().filter(|_| pushed.len() < REMEMBERED_SERIES_MAX)
                {
                    pushed.insert(hash, first..=last);
                }

                *self.samples.entry(labels.metric_name().to_owned()).or_default() += columns.len();
                self.sink.push(columns, Origin::RAW)?;
            }
        }
        Ok(())
    }
}

/// Restricts a selector to these metrics, if there are any. Returns `None` if it matches none of them.
fn restrict(matchers: &[Matcher], metrics: &[String]) -> anyhow::Result<Option<Vec<Matcher>>> {
    if metrics.is_empty() {
        return Ok(Some(matchers.to_vec()));
    }

    let (of_name, mut others): (Vec<_>, Vec<_>) =
        matchers.iter().cloned().partition(|matcher| matcher.name() == METRIC_NAME);
    let selected =
        Vec::from_iter(metrics.iter().filter(|metric| of_name.iter().all(|matcher| matcher.matches(metric))));
    others.push(match selected[..] {
        [] => return Ok(None),
        [metric] => Matcher::new(METRIC_NAME, MatchOp::Equal, metric)?,
        _ => {
            let alternatives = Vec::from_iter(selected.iter().map(|metric| regex_syntax::escape(metric)));
            Matcher::new(METRIC_NAME, MatchOp::Regex, &alternatives.join("|"))?
        }
    });
    Ok(Some(others))
}
