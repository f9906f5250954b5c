//! Reads TSDB blocks of Prometheus, Thanos, Mimir or Cortex from a directory or bucket. No source server has to run.
//!
//! The blocks of a task that have the same external labels are read side by side, one series at a time, so that their overlaps
//! and replicas are merged before anything is sent.

mod catalog;
mod reader;
mod store;

use std::collections::{BTreeMap, BTreeSet};

use saturn_model::{Labels, Matcher, OverlapRule, SeriesColumns};
use saturn_proto::import::DAY_MS;
use saturn_storage::SourceResolution;

use self::catalog::{Block, Catalog};
use self::reader::BlockReader;
use self::store::Store;
use super::{Plan, Source};
use crate::terminal::output::print_stderr;
use crate::transfer::import::args::BlocksImportArgs;
use crate::transfer::import::checkpoint::{Task, hash};
use crate::transfer::import::retention::RetentionCheck;
use crate::transfer::import::sink::{Origin, Sink};
use crate::transfer::selection::{ALL_TIME, Times, days_of, describe_days, intersection, within_day};

/// Thanos's largest blocks have this many days, counted from the Unix epoch. The parts of an import take turns with them.
const PERIOD_DAYS: i64 = 14;

pub(crate) struct Blocks<'a> {
    args: &'a BlocksImportArgs,
    store: Store,
    catalog: Catalog,
    selectors: Vec<Vec<Matcher>>,
    times: Times,
}

impl<'a> Blocks<'a> {
    pub(crate) fn open(args: &'a BlocksImportArgs) -> anyhow::Result<Self> {
        let selectors = args.what.matchers()?;
        let times = args.what.times(&ALL_TIME)?;
        let store = Store::open(&args.folder, args.job.retry_for)?;
        let catalog = Catalog::read(&store, args, &times)?;
        Ok(Self { args, store, catalog, selectors, times })
    }

    fn blocks_in(&self, times: Times) -> impl Iterator<Item = &Block> {
        self.catalog.blocks.iter().filter(move |block| !intersection(&block.times, &times).is_empty())
    }

    /// Whether a day belongs to the task of the day before. A block in a bucket is downloaded once for each of its tasks.
    fn continues(&self, day: i64) -> bool {
        let midnight = day * DAY_MS;
        let spans_both = |block: &Block| {
            block.times.contains(&(midnight - DAY_MS / 2)) && block.times.contains(&(midnight + DAY_MS / 2))
        };
        self.store.is_remote() && day % PERIOD_DAYS != 0 && self.catalog.blocks.iter().any(spans_both)
    }

    fn task(&self, days: &[i64]) -> Task {
        let wanted =
            *within_day(&self.times, days[0]).start()..=*within_day(&self.times, days[days.len() - 1]).end();
        let blocks = Vec::from_iter(self.blocks_in(wanted.clone()));
        let first = blocks
            .iter()
            .map(|block| *block.times.start() - block.resolution.ms())
            .min()
            .expect("each day has a block");
        let last = blocks.iter().map(|block| *block.times.end()).max().expect("each day has a block");

        let length = |times: &Times| times.end().abs_diff(*times.start()) as f64 + 1.0;
        let share = |block: &&Block| {
            block.bytes as f64 * length(&intersection(&block.times, &wanted)) / length(&block.times)
        };
        let versions: String =
            blocks.iter().map(|block| format!("{} {} {} ", block.dir, block.bytes, block.group)).collect();
        Task {
            times: intersection(&wanted, &(first..=last)),
            weight: blocks.iter().map(share).sum(),
            signature: hash(&versions),
        }
    }

    /// Reads the blocks of one server or HA pair, after the series `done`. `checkpoint` gets a series and the finished share.
    fn read_group(
        &self,
        blocks: &[&Block],
        done: Option<&Labels>,
        sink: &mut Sink<'_>,
        checkpoint: impl Fn(&mut Sink<'_>, &Labels, f64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut queue: BTreeMap<Labels, Vec<BlockReader<'_>>> = BTreeMap::new();
        let mut current = Vec::new();
        for block in blocks {
            current.extend(BlockReader::open(&self.store, block, blocks.len(), sink)?);
        }

        loop {
            for mut reader in current {
                if let Some(labels) = reader.advance(sink)? {
                    queue.entry(labels).or_default().push(reader);
                }
            }

            let Some((labels, readers)) = queue.pop_first() else { return Ok(()) };
            current = readers;
            if Some(&labels) > done {
                self.read_series(&labels, &mut current, sink)?;
            }
            if sink.wants_checkpoint() {
                checkpoint(sink, &labels, current[0].progress())?;
            }
        }
    }

    /// Merges the current series of these readers, a day at a time.
    fn read_series(
        &self,
        own_labels: &Labels,
        readers: &mut [BlockReader<'_>],
        sink: &mut Sink<'_>,
    ) -> anyhow::Result<()> {
        readers.sort_by_key(|reader| *reader.block.times.start());
        let labels = with_labels(own_labels, &readers[0].block.group);
        let is_replicated = readers.iter().any(|reader| !reader.block.replica.is_empty());
        let is_wanted = |reader: &&mut BlockReader<'_>| {
            sink.select(&self.selectors, &with_labels(&labels, &reader.block.replica))
        };
        let mut readers = Vec::from_iter(readers.iter_mut().filter(is_wanted));

        for day in days_of(&sink.times()) {
            let times = within_day(&sink.times(), day);
            let mut versions: BTreeMap<SourceResolution, BTreeMap<&Labels, Vec<SeriesColumns>>> =
                BTreeMap::new();
            for reader in &mut readers {
                let block = reader.block;
                let samples = reader.samples(&labels, &times, sink)?;
                versions
                    .entry(block.resolution)
                    .or_default()
                    .entry(&block.replica)
                    .or_default()
                    .push(samples);
            }

            let mut finer = SeriesColumns::default();
            while let Some((resolution, replicas)) = versions.pop_first() {
                let mut merged = SeriesColumns::merge_replicas(
                    replicas.into_values().map(|parts| join(parts, resolution)).collect(),
                );
                sink.skip_covered(give_way(&mut merged, &finer, resolution));
                if !versions.is_empty() {
                    finer.merge_raw(&merged);
                }
                if resolution != SourceResolution::Raw && !merged.is_empty() {
                    sink.add_downsampled(&[day].into());
                }
                sink.push(merged, Origin { resolution, is_replicated })?;
            }
        }
        Ok(())
    }
}

/// Removes the expanded aggregates at and next to the times of finer data. Returns the number that this data does not replace.
fn give_way(aggregates: &mut SeriesColumns, finer: &SeriesColumns, resolution: SourceResolution) -> usize {
    if finer.is_empty() {
        return 0;
    }

    let replacing = finer.clone().remove_overlap(aggregates, OverlapRule::Replica);
    let removed =
        aggregates.remove_overlap(finer, OverlapRule::Downsampled { uncertainty_ms: resolution.ms() });
    (removed.present + removed.covered).saturating_sub(replacing.present + replacing.covered)
}

/// Joins the parts that the blocks of one server have of a series. Overlapping aggregates have no common timestamps.
fn join(parts: Vec<SeriesColumns>, resolution: SourceResolution) -> SeriesColumns {
    let joined = parts.into_iter().reduce(|mut joined, mut part| {
        if resolution != SourceResolution::Raw {
            part.remove_overlap(&joined, OverlapRule::FillGaps);
        }
        joined.merge_raw(&part);
        joined
    });
    joined.unwrap_or_default()
}

/// Adds the external labels that a series lacks, as remote write does.
fn with_labels(labels: &Labels, external: &Labels) -> Labels {
    if external.is_empty() {
        return labels.clone();
    }

    let added = external.iter().filter(|(name, _)| labels.get(name).is_none());
    Labels::from_pairs(labels.iter().chain(added)).expect("the names are valid and distinct")
}

impl Source for Blocks<'_> {
    fn describe(&self) -> String {
        self.args.folder.display().to_string()
    }

    fn selectors(&self) -> &[String] {
        &self.args.what.selectors
    }

    fn options(&self) -> String {
        format!("{:?}", self.args.what)
    }

    fn plan(&self, retention: &RetentionCheck) -> anyhow::Result<Plan> {
        let mut days = BTreeSet::new();
        for block in &self.catalog.blocks {
            let times = intersection(&block.times, &self.times);
            if block.resolution == SourceResolution::Raw {
                retention.check(*times.start())?;
            } else {
                retention.check_downsampled(*times.start())?;
            }
            days.extend(days_of(&times));
        }

        let all = days.first().zip(days.last()).into_iter().flat_map(|(first, last)| *first..*last);
        let without_blocks: BTreeSet<i64> = all.filter(|day| !days.contains(day)).collect();
        if !without_blocks.is_empty() {
            print_stderr(&format!("the source has no blocks for {}\n", describe_days(&without_blocks)));
        }

        let days =
            Vec::from_iter(days.into_iter().filter(|day| self.args.job.owns(day.div_euclid(PERIOD_DAYS))));
        let tasks = days
            .chunk_by(|before, day| before + 1 == *day && self.continues(*day))
            .map(|days| self.task(days));
        Ok(Plan { tasks: tasks.collect(), problems: self.catalog.problems.clone() })
    }

    fn read(&self, sink: &mut Sink<'_>) -> anyhow::Result<()> {
        let mut groups: BTreeMap<&Labels, Vec<&Block>> = BTreeMap::new();
        for block in self.blocks_in(sink.times()) {
            groups.entry(&block.group).or_default().push(block);
        }
        if days_of(&sink.times()).count() > 2 {
            sink.spool();
        }

        // The cursor is the position of a group, and the labels of its last imported series.
        let cursor = sink.state.cursor.as_ref().and_then(|cursor| cursor.split_once(' '));
        let first_group: usize = cursor.map_or(Ok(0), |(group, _)| group.parse())?;
        let mut done = cursor.map(|(_, labels)| Labels::from_encoded(labels)).transpose()?;

        for (at, blocks) in groups.values().enumerate().skip(first_group) {
            self.read_group(blocks, done.take().as_ref(), sink, |sink, labels, progress| {
                sink.checkpoint(
                    Some(format!("{at} {}", labels.as_encoded())),
                    (at as f64 + progress) / groups.len() as f64,
                )
            })?;
        }
        Ok(())
    }
}
