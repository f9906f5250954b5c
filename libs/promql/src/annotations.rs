//! Annotations: the warnings and infos that accompany a query result.
//!
//! Annotations with the same text are merged and keep the later position, as in Prometheus's
//! `util/annotations`. Their number is limited. For the info about repaired histogram buckets, the statistics
//! are merged too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::go_compat::{format_general, format_two_digits};
use crate::span::Span;

/// The warnings and infos of an evaluation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Annotations {
    /// Warnings, which mean that the result may be wrong.
    pub warnings: Vec<Annotation>,
    /// Infos, which mean that the query may not do what was intended.
    pub infos: Vec<Annotation>,
}

/// A warning or info about a part of the query.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Annotation {
    text: String,
    /// The part of the query that the annotation refers to.
    pub span: Span,
    repair: Option<MonotonicityRepair>,
    /// The shares of `repair` by timestamp. It is incomplete if they are unknown, or belong to several calls.
    #[serde(skip)]
    repair_by_step: BTreeMap<i64, MonotonicityRepair>,
}

/// Statistics about the corrections that made cumulative bucket counts monotonic.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MonotonicityRepair {
    pub(crate) bucket_min: f64,
    pub(crate) bucket_max: f64,
    pub(crate) difference_max: f64,
    pub(crate) samples: usize,
    pub(crate) timestamp_min: i64,
    pub(crate) timestamp_max: i64,
}

/// Annotations formatted for the API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenderedAnnotations {
    /// The warning messages.
    pub warnings: Vec<String>,
    /// The info messages.
    pub infos: Vec<String>,
}

impl Annotations {
    /// Adds a warning about a part of the query. `text` excludes the `PromQL warning:` prefix.
    pub fn warn(&mut self, span: Span, text: &str) {
        add(&mut self.warnings, Annotation::new(format!("PromQL warning: {text}"), span));
    }

    /// Adds an info. `text` excludes the `PromQL info:` prefix.
    pub fn info(&mut self, span: Span, text: &str) {
        add(&mut self.infos, Annotation::new(format!("PromQL info: {text}"), span));
    }

    /// Adds the info that a histogram's buckets had to be repaired at one step.
    pub(crate) fn info_with_repair(&mut self, span: Span, text: &str, repair: MonotonicityRepair) {
        let repair_by_step = BTreeMap::from([(repair.timestamp_min, repair)]);
        let info = Annotation::new(format!("PromQL info: {text}"), span);
        add(&mut self.infos, Annotation { repair: Some(repair), repair_by_step, ..info });
    }

    /// Formats the messages with their positions in `query`. Returns at most `max` of each kind, followed by
    /// the number omitted; 0 means no limit. Prometheus's API shows 10.
    pub fn render(&self, query: &str, max: usize) -> RenderedAnnotations {
        RenderedAnnotations {
            warnings: render(&self.warnings, query, max, "warning"),
            infos: render(&self.infos, query, max, "info"),
        }
    }

    /// Whether there are no warnings and no infos.
    pub fn is_empty(&self) -> bool {
        self.warnings.is_empty() && self.infos.is_empty()
    }

    /// Approximate memory size.
    pub fn bytes(&self) -> usize {
        let step_bytes = 2 * size_of::<(i64, MonotonicityRepair)>();
        let sizes =
            self.all().map(|one| size_of_val(one) + one.text.len() + one.repair_by_step.len() * step_bytes);
        sizes.sum()
    }

    /// Whether any annotation does not say which steps have caused it.
    pub fn has_unknown_steps(&self) -> bool {
        self.all().any(|annotation| annotation.repair.is_none())
    }

    /// Marks the steps of all statistics as unknown. Their timestamps may be those of a subquery.
    pub fn forget_steps(&mut self) {
        self.infos.iter_mut().for_each(|info| info.repair_by_step.clear());
    }

    /// Limits the statistics to the steps from `first` to `last`, and keeps the annotations without statistics. Returns
    /// `None` if the steps of some statistics are unknown.
    pub fn between(&self, first: i64, last: i64) -> Option<Self> {
        // Annotations of these steps may have been left out.
        if self.infos.len() >= ANNOTATIONS_MAX {
            return None;
        }

        let mut infos = Vec::new();
        for info in &self.infos {
            let Some(total) = info.repair else {
                infos.push(info.clone());
                continue;
            };
            if info.repair_by_step.values().map(|repair| repair.samples).sum::<usize>() != total.samples {
                return None;
            }

            let repair_by_step: BTreeMap<_, _> =
                info.repair_by_step.range(first..=last).map(|(step, repair)| (*step, *repair)).collect();
            let repair = repair_by_step.values().copied().reduce(MonotonicityRepair::merge);
            if repair.is_some() {
                infos.push(Annotation {
                    repair,
                    repair_by_step,
                    ..Annotation::new(info.text.clone(), info.span)
                });
            }
        }
        Some(Self { warnings: self.warnings.clone(), infos })
    }

    /// The annotations of these steps and of `earlier` ones together. Returns `None` if that takes an evaluation of all
    /// steps: an earlier annotation with unknown steps must occur here too, and statistics must be from the same call.
    pub fn joined(&self, earlier: &Self) -> Option<Self> {
        let mut joined = self.clone();
        for annotation in earlier.all() {
            let later = self.all().find(|later| later.text == annotation.text);
            if later.is_some_and(|later| later.span != annotation.span) {
                return None;
            }

            if annotation.repair.is_some() {
                add(&mut joined.infos, annotation.clone());
            } else if later.is_none() {
                return None;
            }
        }

        joined.sort();
        Some(joined)
    }

    fn all(&self) -> impl Iterator<Item = &Annotation> {
        self.warnings.iter().chain(&self.infos)
    }

    /// Orders the annotations by their positions and texts, so that the order of the series does not matter.
    pub(crate) fn sort(&mut self) {
        for all in [&mut self.warnings, &mut self.infos] {
            all.sort_by(|a, b| a.span.end.cmp(&b.span.end).then_with(|| a.text.cmp(&b.text)));
        }
    }

    /// Adds all annotations of `other`.
    pub fn merge(&mut self, other: Annotations) {
        other.warnings.into_iter().for_each(|annotation| add(&mut self.warnings, annotation));
        other.infos.into_iter().for_each(|annotation| add(&mut self.infos, annotation));
    }
}

/// Maximum number of distinct annotations of each kind. A query can produce one per series.
const ANNOTATIONS_MAX: usize = 1000;

fn add(annotations: &mut Vec<Annotation>, new: Annotation) {
    match annotations.iter().position(|old| old.text == new.text) {
        None if annotations.len() >= ANNOTATIONS_MAX => {}
        None => annotations.push(new),
        Some(at) => {
            let old = &mut annotations[at];
            if old.span == new.span {
                for (step, repair) in new.repair_by_step {
                    old.repair_by_step
                        .entry(step)
                        .and_modify(|old| *old = old.merge(repair))
                        .or_insert(repair);
                }
            } else {
                old.repair_by_step.clear();
            }

            old.span = new.span;
            old.repair = match (old.repair, new.repair) {
                (Some(old), Some(new)) => Some(old.merge(new)),
                (old, new) => new.or(old),
            };
        }
    }
}

fn render(annotations: &[Annotation], query: &str, max: usize, kind: &str) -> Vec<String> {
    let shown = if max == 0 { annotations.len() } else { max.min(annotations.len()) };
    let mut texts: Vec<String> = annotations[..shown].iter().map(|a| a.render(query)).collect();
    if shown < annotations.len() {
        texts.push(format!("{} more {kind} annotations omitted", annotations.len() - shown));
    }
    texts
}

impl Annotation {
    fn new(text: String, span: Span) -> Self {
        Self { text, span, repair: None, repair_by_step: BTreeMap::new() }
    }

    /// Formats the message with its position in `query`.
    pub fn render(&self, query: &str) -> String {
        let repair = self.repair.map(|repair| repair.to_string()).unwrap_or_default();
        format!("{}{repair} ({})", self.text, self.span.line_column(query))
    }
}

impl MonotonicityRepair {
    fn merge(self, other: Self) -> Self {
        Self {
            bucket_min: self.bucket_min.min(other.bucket_min),
            bucket_max: self.bucket_max.max(other.bucket_max),
            difference_max: self.difference_max.max(other.difference_max),
            samples: self.samples + other.samples,
            timestamp_min: self.timestamp_min.min(other.timestamp_min),
            timestamp_max: self.timestamp_max.max(other.timestamp_max),
        }
    }
}

impl std::fmt::Display for MonotonicityRepair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            ", from buckets {} to {}, with a max diff of {}, over {} samples from {} to {}",
            format_general(self.bucket_min),
            format_general(self.bucket_max),
            format_two_digits(self.difference_max),
            self.samples,
            crate::eval::format_rfc3339(self.timestamp_min),
            crate::eval::format_rfc3339(self.timestamp_max),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_merged_and_omitted_ones_are_counted() {
        let mut annotations = Annotations::default();
        for i in 0..12 {
            annotations.warn(Span::new(i, i + 1), &format!("number {}", i / 2));
        }
        let rendered = annotations.render("a+b+c+d+e+f+g", 4);
        assert_eq!(rendered.warnings[0], "PromQL warning: number 0 (1:2)");
        assert_eq!(rendered.warnings[4], "2 more warning annotations omitted");
        assert_eq!(annotations.render("", 0).warnings.len(), 6);
    }
}
