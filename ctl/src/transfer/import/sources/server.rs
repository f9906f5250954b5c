//! Reads from a running server, one day in each task.

mod connection;
mod day_reader;
mod pieces;
mod victoriametrics;

use std::collections::BTreeSet;

use reqwest::Method;
use reqwest::header::AUTHORIZATION;
use saturn_model::{METRIC_NAME, MatchOp, Matcher};
use serde::Deserialize;

use self::connection::Connection;
pub(crate) use self::connection::Protocol;
use self::day_reader::DayReader;
use self::pieces::MetricSizes;
use super::{Plan, Source};
use crate::terminal::output::print_stderr;
use crate::time::{now_ms, unix_seconds};
use crate::transfer::http::{self, FIRST_CONTACT, retry};
use crate::transfer::import::args::ServerImportArgs;
use crate::transfer::import::checkpoint::Task;
use crate::transfer::import::parallel;
use crate::transfer::import::retention::RetentionCheck;
use crate::transfer::import::sink::Sink;
use crate::transfer::selection::{ALL_TIME, MONTH, Times, date, day_of, days_of, describe_days, within_day};

/// VictoriaMetrics silently cuts a list of this length.
const NAMES_MAX: usize = 100_000;
const NAMES_BYTES_MAX: usize = 16 << 20;
/// A server receives samples for up to this long after their time.
const LATE_MAX_MS: i64 = 3 * 3_600_000;

pub(crate) struct Server<'a> {
    args: &'a ServerImportArgs,
    connection: Connection,
    times: Times,
    started_ms: i64,
    sizes: MetricSizes,
}

#[derive(Deserialize)]
struct Names {
    data: Option<BTreeSet<String>>,
    status: String,
    #[serde(default)]
    warnings: Vec<String>,
}

impl<'a> Server<'a> {
    pub(crate) fn new(protocol: Protocol, args: &'a ServerImportArgs) -> anyhow::Result<Self> {
        let connection = Connection {
            protocol,
            client: args.source_tls().client(&args.url, &args.source_header)?,
            selectors: args.what.matchers()?,
            allows_partial: args.what.partial,
            retry_for: args.job.retry_for,
        };
        Ok(Self {
            args,
            connection,
            times: args.what.times(&MONTH)?,
            started_ms: now_ms(),
            sizes: MetricSizes::default(),
        })
    }

    /// Fails at once if the address, the path or the credentials are wrong.
    fn check_access(&self) -> anyhow::Result<()> {
        let nothing = [Matcher::new(METRIC_NAME, MatchOp::Equal, "saturn_import_probe")?];
        let probe = || {
            self.connection
                .request(&nothing, &(self.started_ms..=self.started_ms))?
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
        self.connection.client.address().to_owned()
    }

    fn selectors(&self) -> &[String] {
        &self.args.what.selectors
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
        self.connection.protocol == Protocol::VictoriaMetrics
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

    fn metrics(&self, times: &Times) -> Option<Vec<String>> {
        let Connection { client, selectors, .. } = &self.connection;

        // Servers round these times to seconds.
        let parameters = [
            ("start", unix_seconds((times.start() - 1000).max(1000))),
            ("end", unix_seconds(times.end() + 1000)),
            ("deny_partial_response", "1".to_owned()),
        ];
        let request =
            || client.request(Method::GET, "/api/v1/label/__name__/values", None).query(&parameters);
        let body = retry(FIRST_CONTACT, || http::send(client, request())).ok()?;
        let names: Names = serde_json::from_slice(&body.into_bytes(NAMES_BYTES_MAX).ok()?).ok()?;

        let all = names.data.unwrap_or_default();
        if names.status != "success" || !names.warnings.is_empty() || all.len() >= NAMES_MAX {
            return None;
        }
        let accepts = |matchers: &[Matcher], name: &str| {
            matchers.iter().all(|matcher| matcher.name() != METRIC_NAME || matcher.matches(name))
        };
        Some(
            all.into_iter().filter(|name| selectors.iter().any(|matchers| accepts(matchers, name))).collect(),
        )
    }

    fn read(&self, sink: &mut Sink<'_>) -> anyhow::Result<()> {
        // A server may limit how far back it lists metrics, so a day without any is read too.
        let metrics = self.metrics(&sink.times()).unwrap_or_default();
        DayReader::new(&self.connection, &self.sizes, sink).read(&metrics)
    }
}
