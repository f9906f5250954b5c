//! Annotations: the warnings and infos that accompany a query result.
//!
//! Annotations with the same text are merged and keep the later position, as in Prometheus's
//! `util/annotations`. Their number is limited. For the info about repaired histogram buckets, the statistics
//! are merged too.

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
    /// Adds a warning. `text` excludes the `PromQL warning:` prefix.
    /// Adds a warning about a part of the query.
    pub fn warn(&mut self, span: Span, text: &str) {
        add(&mut self.warnings, Annotation { text: format!("PromQL warning: {text}"), span, repair: None });
    }

    /// Adds an info. `text` excludes the `PromQL info:` prefix.
    pub(crate) fn info(&mut self, span: Span, text: &str) {
        add(&mut self.infos, Annotation { text: format!("PromQL info: {text}"), span, repair: None });
    }

    /// Adds the info that a histogram's buckets had to be repaired.
    pub(crate) fn info_with_repair(&mut self, span: Span, text: &str, repair: MonotonicityRepair) {
        let text = format!("PromQL info: {text}");
        add(&mut self.infos, Annotation { text, span, repair: Some(repair) });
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

    /// Whether all annotations of `other` are present here, with the same positions and statistics.
    pub fn contains(&self, other: &Annotations) -> bool {
        other.warnings.iter().all(|warning| self.warnings.contains(warning))
            && other.infos.iter().all(|info| self.infos.contains(info))
    }

    /// Whether any annotation has statistics that accumulate over all steps of the query.
    pub fn has_step_statistics(&self) -> bool {
        self.infos.iter().any(|info| info.repair.is_some())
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
