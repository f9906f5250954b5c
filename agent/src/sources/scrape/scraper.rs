//! Converts one scrape response into a collection: adds target labels, and applies relabelling, limits and
//! the report series. It does no IO.
//!
//! Everything except the values is recomputed only when the shape of the exposition changes.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use foldhash::quality::FixedState;
use saturn_formats::collection::{ABSENT, Collection, DictionaryEntry};
use saturn_formats::decoders::ExpositionFormat;
use saturn_formats::prometheus::exposition::is_legacy_name;
use saturn_formats::prometheus::relabel::{LabelMap, relabel};
use saturn_model::{Histogram, Labels, METRIC_NAME};

use super::fetch::TOO_LARGE;
use super::target::Target;
use crate::config::job::{Job, NameValidation};
use crate::exposition::layout::{DictionaryPool, Layout, SelectedSeries, labels_of};
use crate::exposition::series::ExposedSeries;
use crate::exposition::{Exposition, ParseOptions};

const REPORT: [&str; 8] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
    "scrape_timeout_seconds",
    "scrape_sample_limit",
    "scrape_body_size_bytes",
];
/// The number of report series that are always written. The others need `extra_scrape_metrics`.
const DEFAULT_REPORT_LEN: usize = 5;
const AHEAD_MS_MAX: i64 = 600_000;
/// Before metric relabeling, a target may have this many times the limit on its series. Each still takes a little memory.
const UNRELABELED_FACTOR: usize = 10;

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    scraped: usize,
    relabelled: usize,
    added: usize,
}

/// The partial result of a scrape, which remains available if the scrape fails.
#[derive(Default)]
struct Progress {
    counts: Counts,
    selected: SelectedSeries,
    /// Series from the last successful scrape that this scrape also exposed before it failed. As in
    /// Prometheus, they get no stale marker yet.
    still_exposed: Vec<DictionaryEntry>,
}

/// Processes the scrapes of one target, and caches its layout between them.
pub(super) struct Scraper<'a> {
    pub(super) job: &'a Job,
    pub(super) target: &'a Target,
    pub(super) source: u64,
    pub(super) pool: &'a DictionaryPool,
    pub(super) series_max: usize,
    /// The layout and counts of the last successful scrape.
    pub(super) cached: Option<(Layout, Counts)>,
}

/// Resolves a configured limit, where 0 or `None` means unlimited.
fn limit(configured: Option<usize>) -> usize {
    configured.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn too_many_series(max: usize) -> anyhow::Error {
    anyhow!(
        "target exceeds the limit of {max} series: raise agent.series_limit (err-saturn-agent-series-limit)"
    )
}

impl Scraper<'_> {
    /// Returns the collection for a scrape, and the error if the target is down.
    pub(super) fn collection(
        &mut self,
        fetched: anyhow::Result<(Vec<u8>, ExpositionFormat)>,
        time_ms: i64,
        seconds: f64,
    ) -> (Collection, anyhow::Result<()>) {
        let size = fetched.as_ref().map_or_else(
            |error| if error.to_string() == TOO_LARGE { -1.0 } else { 0.0 },
            |(body, _)| body.len() as f64,
        );
        let mut progress = Progress::default();
        let (mut collection, outcome) =
            match fetched.and_then(|(body, syntax)| self.samples(body, syntax, time_ms, &mut progress)) {
                Ok(collection) => (collection, Ok(())),
                Err(error) => {
                    let values = vec![ABSENT; progress.still_exposed.len()];
                    (
                        Collection::new(
                            self.source,
                            self.pool.dictionary([progress.still_exposed, self.report()].concat()),
                            time_ms,
                            values,
                        ),
                        Err(error),
                    )
                }
            };
        let (Counts { scraped, relabelled, added }, timeout) =
            (progress.counts, self.target.timeout.0.as_secs_f64());
        let sample_limit = self.job.sample_limit.unwrap_or_default() as f64;
        let report = [
            outcome.is_ok().into(),
            seconds,
            scraped as f64,
            relabelled as f64,
            added as f64,
            timeout,
            sample_limit,
            size,
        ];
        collection.values.extend(&report[..self.report_len()]);
        (collection, outcome)
    }

    fn report_len(&self) -> usize {
        if self.job.extra_scrape_metrics == Some(true) { REPORT.len() } else { DEFAULT_REPORT_LEN }
    }

    fn report(&self) -> Vec<DictionaryEntry> {
        let mut labels = self.target.labels.to_builder();
        REPORT[..self.report_len()]
            .iter()
            .map(|name| DictionaryEntry::new(labels.set(METRIC_NAME, name).build()))
            .collect()
    }

    fn samples(
        &mut self,
        body: Vec<u8>,
        syntax: ExpositionFormat,
        time_ms: i64,
        progress: &mut Progress,
    ) -> anyhow::Result<Collection> {
        let job = self.job;
        let mut exposition = Exposition::default();
        let factor = if job.metric_relabel_configs.is_empty() { 1 } else { UNRELABELED_FACTOR };
        let exposed_max = self.series_max.saturating_mul(factor);
        let options = ParseOptions {
            native_histograms: job.scrape_native_histograms == Some(true),
            keep_classic_histograms: job.always_scrape_classic_histograms == Some(true),
            convert_classic_histograms: job.convert_classic_histograms_to_nhcb == Some(true),
            verbatim_bounds: job.normalize_le_and_quantile == Some(false),
            start_timestamps: true,
            series_max: Some(exposed_max),
        };
        let read = exposition.parse(&body, syntax, options);
        // Building the series of a large target is the peak of the agent's memory usage.
        drop(body);
        ensure!(exposition.is_within_limit(options), too_many_series(exposed_max));
        for (line, detail) in &mut exposition.details {
            detail.time_ms.take_if(|_| job.honor_timestamps == Some(false));
            if detail.time_ms > Some(time_ms + AHEAD_MS_MAX) {
                exposition.values[*line] = ABSENT;
            }
        }
        let (layout, _) = match &mut self.cached {
            Some(cached) if read.is_ok() && cached.0.matches(&exposition) => {
                progress.counts = Counts { added: 0, ..cached.1 };
                cached
            }
            _ => {
                let (series, parsed) = if exposition.values.len() > self.series_max {
                    self.series_after_relabeling(&exposition, options, &mut progress.counts)
                } else {
                    exposition.series(options)
                };
                self.select_series(&exposition, series, progress).and(parsed).and(read)?;
                let layout = Layout::new(
                    &exposition,
                    std::mem::take(&mut progress.selected),
                    self.report(),
                    self.pool,
                );
                self.cached.insert((layout, progress.counts))
            }
        };
        let mut collection = layout.collection(&exposition, self.source, time_ms);
        let mut histograms =
            collection.details.iter_mut().filter_map(|(_, detail)| detail.histogram.as_mut());
        histograms.try_for_each(|histogram| reduce_resolution(job, Arc::make_mut(histogram)))?;
        Ok(collection)
    }

    /// Like [`Exposition::series`], without the series that relabeling drops. Returns none if too many remain.
    fn series_after_relabeling(
        &self,
        exposition: &Exposition,
        options: ParseOptions,
        counts: &mut Counts,
    ) -> (Vec<ExposedSeries>, anyhow::Result<()>) {
        let mut kept = 0;
        let mut keeps = |one: &ExposedSeries| {
            if kept > self.series_max {
                return false;
            }
            let is_dropped = matches!(self.final_labels(one.labels()), Ok(None));
            counts.scraped += usize::from(is_dropped);
            kept += usize::from(!is_dropped);
            !is_dropped
        };
        let (series, parsed) = exposition.series_where(options, &mut keeps);
        if series.len() > self.series_max {
            return (Vec::new(), Err(too_many_series(self.series_max)));
        }
        (series, parsed)
    }

    /// Relabels and validates the series of an exposition. Of two series with the same labels, the first is
    /// kept.
    fn select_series(
        &self,
        exposition: &Exposition,
        series: Vec<ExposedSeries>,
        Progress { counts, selected, still_exposed }: &mut Progress,
    ) -> anyhow::Result<()> {
        let (job, samples_max) = (self.job, limit(self.job.sample_limit));
        let before: HashSet<Labels> = self
            .cached
            .iter()
            .flat_map(|(layout, _)| layout.dictionary.iter())
            .map(|series| series.labels)
            .collect();
        let (mut exposed, mut taken) =
            (HashSet::new(), self.report().into_iter().map(|series| series.labels).collect::<HashSet<_>>());
        for mut one in series {
            counts.scraped += 1;
            let is_repeated = !exposed.insert(FixedState::default().hash_one(one.labels()));
            let Some(labels) = self.final_labels(one.labels())? else { continue };
            counts.relabelled += 1;
            if counts.relabelled > samples_max {
                continue;
            }
            let has_time = one.has_time && job.honor_timestamps != Some(false);
            let is_tracked = !has_time || job.track_timestamps_staleness;
            if before.contains(&labels) {
                still_exposed.push(DictionaryEntry { is_tracked, ..DictionaryEntry::new(labels.clone()) });
            } else if !is_repeated && exposition.values[one.line].to_bits() != ABSENT.to_bits() {
                counts.added += 1;
            }
            if taken.insert(labels.clone()) || has_time {
                one.has_time = !is_tracked;
                selected.push(labels, one);
            }
        }
        ensure!(counts.relabelled <= samples_max, "sample limit exceeded");
        Ok(())
    }

    /// Adds the target's labels to a series, and relabels and validates it. Returns `None` if a rule drops
    /// the series.
    fn final_labels<'a>(&'a self, mut labels: LabelMap<'a>) -> anyhow::Result<Option<Labels>> {
        let mut displaced = Vec::new();
        for (name, value) in self.target.labels.iter() {
            if !self.job.honor_labels || !labels.contains_key(name) {
                displaced.extend(labels.insert(name.into(), value.into()).map(|own| (name.to_owned(), own)));
            }
        }
        labels.retain(|_, value| !value.is_empty());
        displaced.sort_by_key(|(name, _)| name.len());
        for (mut name, value) in displaced.into_iter().filter(|(_, value)| !value.is_empty()) {
            while labels.contains_key(&name[..]) {
                name.insert_str(0, "exported_");
            }
            labels.insert(name.into(), value);
        }
        if !relabel(&self.job.metric_relabel_configs, &mut labels) {
            return Ok(None);
        }
        check(self.job, &labels).map(|()| Some(labels_of(&labels)))
    }
}

/// Validates the labels of a series. The messages match Prometheus's, because users search for them.
fn check(job: &Job, labels: &LabelMap<'_>) -> anyhow::Result<()> {
    let metric = labels.get(METRIC_NAME).context("missing metric name (__name__ label)")?;
    let is_legacy = || is_legacy_name(metric, ':') && labels.keys().all(|name| is_legacy_name(name, '_'));
    if labels.contains_key("")
        || job.metric_name_validation_scheme == Some(NameValidation::Legacy) && !is_legacy()
    {
        let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        return Err(anyhow!("invalid metric name or label names: {{{}}}", pairs.join(", ")));
    }
    let (count, max) = (labels.len(), limit(job.label_limit));
    ensure!(count <= max, "label_limit exceeded (metric: {metric}, number of labels: {count}, limit: {max})");
    for (name, value) in labels {
        let (len, max) = (name.len(), limit(job.label_name_length_limit));
        ensure!(
            len <= max,
            "label_name_length_limit exceeded (metric: {metric}, label name: {name:.50}, length: {len}, limit: {max})"
        );
        let (len, max) = (value.len(), limit(job.label_value_length_limit));
        ensure!(
            len <= max,
            "label_value_length_limit exceeded (metric: {metric}, label name: {name:.50}, value: \"{value:.50}\", length: {len}, limit: {max})"
        );
    }
    Ok(())
}

/// Reduces the resolution of a native histogram to satisfy the job's limits.
fn reduce_resolution(job: &Job, histogram: &mut Histogram) -> anyhow::Result<()> {
    if job.native_histogram_min_bucket_factor > 1.0 {
        histogram.lower_schema_to((-job.native_histogram_min_bucket_factor.log2().log2()).floor() as i32);
    }
    while histogram.positive.counts().len() + histogram.negative.counts().len()
        > limit(Some(job.native_histogram_bucket_limit))
    {
        let before = histogram.schema;
        histogram.lower_schema_to(before - 1);
        ensure!(histogram.schema < before, "histogram bucket limit exceeded");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use saturn_model::Buckets;

    use super::*;

    #[test]
    fn scrape_over_a_limit_has_only_report_series() {
        let job = Job { sample_limit: Some(2), ..Job::default() };
        let target = Target::new(&job, &Labels::from_pairs([("__address__", "a:1")]).expect("valid"))
            .expect("valid")
            .expect("kept");
        let mut scraper = Scraper {
            job: &job,
            target: &target,
            source: 1,
            pool: &DictionaryPool::default(),
            series_max: 3,
            cached: None,
        };
        for (series, samples, error) in [
            (2, 2, ""),
            (3, 0, "sample limit exceeded"),
            (9, 0, "agent.series_limit (err-saturn-agent-series-limit)"),
            (2, 2, ""),
        ] {
            let body: String = (0..series).map(|number| format!("m{number} 1\n")).collect();
            let (collection, outcome) =
                scraper.collection(Ok((body.into(), ExpositionFormat::Classic)), 0, 0.0);
            assert_eq!(collection.samples(), samples + DEFAULT_REPORT_LEN);
            assert!(outcome.map_or_else(|found| found.to_string().ends_with(error), |()| error.is_empty()));
        }
    }

    #[test]
    fn the_series_limit_counts_after_relabeling() {
        let settings = "{convert_classic_histograms_to_nhcb: true, \
                        metric_relabel_configs: [{action: drop, source_labels: [noise], regex: .+}]}";
        let job: Job = crate::config::parse(settings).unwrap();
        let target =
            Target::new(&job, &Labels::from_pairs([("__address__", "a:1")]).unwrap()).unwrap().unwrap();
        let pool = DictionaryPool::default();
        let mut scraper =
            Scraper { job: &job, target: &target, source: 1, pool: &pool, series_max: 3, cached: None };
        let mut scrape = |label_counts: [(&str, usize); 2]| {
            let mut body = "# TYPE h histogram\n".to_owned();
            for (label, count) in label_counts {
                for at in 0..count {
                    body += &format!(
                        "h_bucket{{{label}=\"{at}\",le=\"+Inf\"}} 1\nh_sum{{{label}=\"{at}\"}} {at}\n"
                    );
                }
            }
            let (collection, outcome) =
                scraper.collection(Ok((body.into(), ExpositionFormat::Classic)), 0, 0.0);
            outcome.map(|()| collection.values).map_err(|error| error.to_string())
        };

        // The sums, and then `up`, the duration, and the counts of scraped, relabeled and added series.
        assert_eq!(scrape([("noise", 12), ("a", 3)]), Ok(vec![0.0, 1.0, 2.0, 1.0, 0.0, 15.0, 3.0, 3.0]));
        assert!(scrape([("noise", 5), ("a", 4)]).unwrap_err().contains("limit of 3 series"));
        assert!(scrape([("noise", 15), ("a", 1)]).unwrap_err().contains("limit of 30 series"));
    }

    #[test]
    fn histograms_lose_resolution_until_they_fit() {
        let schema = |native_histogram_bucket_limit, native_histogram_min_bucket_factor| {
            let mut histogram = Histogram {
                schema: 5,
                positive: Buckets::from_indexed((0..=8).map(|index| (index, 1.0))),
                ..Histogram::default()
            };
            reduce_resolution(
                &Job { native_histogram_bucket_limit, native_histogram_min_bucket_factor, ..Job::default() },
                &mut histogram,
            )
            .ok()
            .map(|()| histogram.schema)
        };
        assert_eq!(
            [schema(0, 0.0), schema(3, 0.0), schema(0, 1.1), schema(1, 0.0)],
            [Some(5), Some(3), Some(2), None]
        );
    }
}
