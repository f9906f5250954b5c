//! Reads from a running server, a day and a few metrics at a time.
//!
//! If a request is over a limit of the server or keeps failing, it is repeated with fewer metrics, and then with less time. So
//! one unreadable metric does not hold back the others.

mod victoriametrics;

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use reqwest::Method;
use reqwest::header::AUTHORIZATION;
use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use serde::Deserialize;

use super::{Plan, Source};
use crate::api::ApiClient;
use crate::terminal::output::print_stderr;
use crate::time::{now_ms, unix_seconds};
use crate::transfer::http::{self, Backoff, FIRST_CONTACT, HttpError, retry};
use crate::transfer::import::args::ServerImportArgs;
use crate::transfer::import::checkpoint::Task;
use crate::transfer::import::parallel;
use crate::transfer::import::retention::RetentionCheck;
use crate::transfer::import::sink::{Origin, Sink};
use crate::transfer::remote_read::{RemoteRead, labels_of};
use crate::transfer::selection::{
    ALL_TIME, MONTH, Times, date, day_of, days_of, describe_days, is_selected, within_day,
};

/// Maximum number of metrics in one request.
const GROUP_MAX: usize = 64;
/// VictoriaMetrics silently cuts a list of this length.
const NAMES_MAX: usize = 100_000;
const NAMES_BYTES_MAX: usize = 16 << 20;
const SLICE_MIN_MS: i64 = 60_000;
/// How often a request is repeated although the server is up.
const RETRIES: u32 = 3;
/// A server receives samples for up to this long after their time.
const LATE_MAX_MS: i64 = 3 * 3_600_000;
/// A repeated request sends series beyond this number again, which only costs time.
const REMEMBERED_SERIES_MAX: usize = 200_000;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    RemoteRead,
    VictoriaMetrics,
}

pub(crate) struct Server<'a> {
    protocol: Protocol,
    args: &'a ServerImportArgs,
    client: ApiClient,
    selectors: Vec<Vec<Matcher>>,
    times: Times,
    started_ms: i64,
}

#[derive(Deserialize)]
struct Names {
    data: Option<BTreeSet<String>>,
    status: String,
    #[serde(default)]
    warnings: Vec<String>,
}

type SeriesIter<'a> = Box<dyn Iterator<Item = Result<TimeSeries, HttpError>> + 'a>;

impl<'a> Server<'a> {
    pub(crate) fn new(protocol: Protocol, args: &'a ServerImportArgs) -> anyhow::Result<Self> {
        let client = ApiClient::foreign(&args.url, &args.source_header)?;
        Ok(Self {
            protocol,
            args,
            client,
            selectors: args.what.matchers()?,
            times: args.what.times(&MONTH)?,
            started_ms: now_ms(),
        })
    }

    /// The selected metrics that may have samples in a time range. `None` if the server has no complete list.
    fn metrics(&self, times: &Times) -> Option<Vec<String>> {
        // Servers round these times to seconds.
        let parameters = [
            ("start", unix_seconds((times.start() - 1000).max(1000))),
            ("end", unix_seconds(times.end() + 1000)),
            ("deny_partial_response", "1".to_owned()),
        ];
        let request =
            || self.client.request(Method::GET, "/api/v1/label/__name__/values", None).query(&parameters);
        let body = retry(FIRST_CONTACT, || http::send(&self.client, request())).ok()?;
        let names: Names = serde_json::from_slice(&body.into_bytes(NAMES_BYTES_MAX).ok()?).ok()?;

        let all = names.data.unwrap_or_default();
        if names.status != "success" || !names.warnings.is_empty() || all.len() >= NAMES_MAX {
            return None;
        }
        let accepts = |matchers: &[Matcher], name: &str| {
            matchers.iter().all(|matcher| matcher.name() != METRIC_NAME || matcher.matches(name))
        };
        Some(
            all.into_iter()
                .filter(|name| self.selectors.iter().any(|matchers| accepts(matchers, name)))
                .collect(),
        )
    }

    /// Also returns the days of which the server has only downsampled data.
    fn request(
        &self,
        matchers: &[Matcher],
        times: &Times,
    ) -> Result<(SeriesIter<'_>, BTreeSet<i64>), HttpError> {
        let allows_partial = self.args.what.partial;
        if self.protocol == Protocol::VictoriaMetrics {
            return Ok((
                Box::new(victoriametrics::export(&self.client, matchers, times, allows_partial)?),
                BTreeSet::new(),
            ));
        }

        let mut stream =
            RemoteRead { server: &self.client, tenant: None, allows_partial }.read(matchers, times)?;
        let downsampled = std::mem::take(&mut stream.downsampled);
        Ok((Box::new(stream), downsampled))
    }

    /// Fails at once if the address, the path or the credentials are wrong.
    fn check_access(&self) -> anyhow::Result<()> {
        let nothing = [Matcher::new(METRIC_NAME, MatchOp::Equal, "saturn_import_probe")?];
        let probe = || {
            self.request(&nothing, &(self.started_ms..=self.started_ms))?
                .0
                .try_for_each(|series| series.map(drop))
        };
        match retry(FIRST_CONTACT, probe) {
            Err(error) if error.status().is_some() && error.is_outage() => {
                Ok(retry(self.args.job.retry_for, probe)?)
            }
            outcome => Ok(outcome?),
        }
    }
}

impl Source for Server<'_> {
    fn describe(&self) -> String {
        self.client.address().to_owned()
    }

    fn options(&self) -> String {
        let headers =
            Vec::from_iter(self.args.source_header.iter().filter(|(name, _)| name != AUTHORIZATION));
        format!("{:?} {headers:?}", self.args.what)
    }

    fn is_growing(&self, time_ms: i64) -> bool {
        time_ms > self.started_ms - LATE_MAX_MS
    }

    fn is_rounded(&self) -> bool {
        self.protocol == Protocol::VictoriaMetrics
    }

    fn plan(&self, retention: &RetentionCheck) -> anyhow::Result<Plan> {
        retention.check(*self.times.start())?;
        self.check_access()?;
        if self.args.what.times(&ALL_TIME)?.start() < self.times.start() {
            let first = date(day_of(*self.times.start()));
            print_stderr(&format!("reading from {first} on; pass --start or --last for older samples\n"));
        }

        let days = days_of(&self.times)
            .filter(|day| (0..=day_of(self.started_ms) + 366).contains(day) && self.args.job.owns(*day));
        let tasks = parallel::map(&Vec::from_iter(days), self.args.job.parallel, |_, day| {
            let times = within_day(&self.times, *day);
            let is_empty = self.metrics(&times).is_some_and(|metrics| metrics.is_empty());
            let weight = if is_empty { 1.0 } else { (times.end() - times.start() + 2) as f64 };
            Ok(Task { signature: self.is_growing(*times.end()).into(), weight, times })
        })?;

        let empty: BTreeSet<i64> =
            tasks.iter().filter(|task| task.weight <= 1.0).map(|task| day_of(*task.times.start())).collect();
        if !empty.is_empty() {
            print_stderr(&format!("the source lists no selected metrics for {}\n", describe_days(&empty)));
        }
        Ok(Plan { tasks, problems: Vec::new() })
    }

    fn read(&self, sink: &mut Sink<'_>) -> anyhow::Result<()> {
        // A server may limit how far back it lists metrics, so a day without any is read too.
        let metrics = self.metrics(&sink.times()).unwrap_or_default();
        let done = sink.state.cursor.clone();
        let mut reader = DayReader {
            server: self,
            sink,
            done,
            hasher: RandomState::new(),
            pushed: HashMap::new(),
            failures: 0,
            samples: 0,
        };
        if metrics.is_empty() {
            return reader.read_metrics(&[]);
        }

        let mut at = metrics.partition_point(|metric| Some(metric) <= reader.done.as_ref());
        let mut size = 1;
        while at < metrics.len() {
            let group = &metrics[at..metrics.len().min(at + size)];
            reader.pushed.clear();
            reader.samples = 0;
            reader.read_metrics(group)?;

            at += group.len();
            size = (size * reader.sink.wanted_samples() / 4 / reader.samples.max(1))
                .clamp(1, GROUP_MAX.min(2 * size));
            if reader.sink.wants_checkpoint() {
                reader.sink.checkpoint(group.last().cloned(), at as f64 / metrics.len() as f64)?;
            }
        }
        Ok(())
    }
}

/// Reads one task.
struct DayReader<'a, 's> {
    server: &'a Server<'a>,
    sink: &'a mut Sink<'s>,
    /// The last metric that an earlier run has imported.
    done: Option<String>,
    hasher: RandomState,
    /// The times that failed requests for the current metrics have delivered, by the hash of their series.
    pushed: HashMap<u64, Times>,
    /// The number of requests that have failed in a row.
    failures: u32,
    samples: usize,
}

impl DayReader<'_, '_> {
    /// Reads these metrics, or all if there are none.
    fn read_metrics(&mut self, metrics: &[String]) -> anyhow::Result<()> {
        let Some(error) = self.read_times(metrics, &self.sink.times())? else { return Ok(()) };
        if metrics.len() > 1 {
            let (first, second) = metrics.split_at(metrics.len() / 2);
            self.read_metrics(first)?;
            return self.read_metrics(second);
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
        let mut backoff = Backoff::new(self.server.args.job.retry_for);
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
                if is_selected(&server.selectors[..at], &labels)
                    || Some(labels.metric_name()) <= self.done.as_deref()
                {
                    continue;
                }

                let hash = self.hasher.hash_one(&labels);
                let mut columns = self.sink.columns(&labels, &mut series);
                columns.clip(*times.start(), *times.end(), false);
                if let Some(earlier) = self.pushed.get(&hash) {
                    columns.retain(|time| !earlier.contains(&time));
                }
                if let Some((first, last)) =
                    columns.time_bounds().filter(|_| pushed.len() < REMEMBERED_SERIES_MAX)
                {
                    pushed.insert(hash, first..=last);
                }

                self.samples += columns.len();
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
