//! Extracts the series from an exposition's shape: parses and validates labels, and groups the lines that
//! belong together.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use saturn_formats::prometheus::exposition::{format_bound, is_legacy_name, parse_quoted};
use saturn_formats::prometheus::relabel::LabelMap;
use saturn_model::{METRIC_NAME, MetricMetadata, MetricType, append_label_pair, decode_label_pairs};

use super::{END, Exposition, ParseOptions, TIMED};

pub(super) const BLANKS: [char; 2] = [' ', '\t'];
/// The suffixes that the series of a metric family can have.
const SUFFIXES: [&str; 9] =
    ["", "_total", "_bucket", "_sum", "_count", "_created", "_gsum", "_gcount", "_info"];

/// A series as it appears in an exposition, before relabelling.
#[derive(Clone)]
pub(crate) struct ExposedSeries {
    /// The encoded labels. A map per series would take most of the memory of a large scrape.
    labels: Box<str>,
    pub(crate) metadata: Option<Arc<MetricMetadata>>,
    pub(crate) has_time: bool,
    /// The index of the series' value in the exposition.
    pub(crate) line: usize,
    pub(super) related: RelatedLines,
}

impl ExposedSeries {
    /// The labels, including those with empty values, which remove target labels.
    pub(crate) fn labels(&self) -> LabelMap<'_> {
        decode_label_pairs(&self.labels).map(|(name, value)| (name.into(), value.into())).collect()
    }
}

fn encoded(labels: &LabelMap<'_>) -> Box<str> {
    let mut text = String::new();
    labels.iter().for_each(|(name, value)| append_label_pair(&mut text, name, value));
    text.as_str().into()
}

/// The other lines of an exposition that contribute to a sample.
#[derive(Clone, Default, PartialEq)]
pub(super) struct RelatedLines {
    pub(super) start: Option<usize>,
    /// For a classic histogram that is converted to a native one, each upper bound with the line of its
    /// count.
    pub(super) buckets: Vec<(f64, usize)>,
    pub(super) sum: Option<usize>,
}

pub(super) fn name_len(text: &str) -> usize {
    const IS_NAME_BYTE: [bool; 256] = {
        let (mut table, mut byte) = ([false; 256], 0_u8);
        while byte < 128 {
            table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'_' || byte == b':';
            byte += 1;
        }
        table
    };
    text.bytes().position(|byte| !IS_NAME_BYTE[usize::from(byte)]).unwrap_or(text.len())
}

/// Parses a quoted or unquoted name, and returns it with the rest of the input.
fn parse_name(text: &str, allowed: char) -> Result<(String, &str), &'static str> {
    if let Some(quoted) = text.strip_prefix('"') {
        return parse_quoted(quoted);
    }
    let (name, rest) = text.split_at(name_len(text));
    if is_legacy_name(name, allowed) { Ok((name.to_owned(), rest)) } else { Err("expected a name") }
}

type NameAndLabels = (Option<String>, Vec<(String, String)>);

pub(super) fn parse_labels(exposition: &Exposition, text: &str) -> Result<NameAndLabels, &'static str> {
    let blanks: &[char] = if exposition.is_open_metrics { &[] } else { &BLANKS };
    let (mut metric, mut rest) = if text.starts_with('{') {
        (None, text)
    } else {
        parse_name(text, ':').map(|(name, rest)| (Some(name), rest))?
    };
    let mut labels = Vec::new();
    if rest.is_empty() {
        return Ok((metric, labels));
    }
    rest = rest
        .trim_start_matches(blanks)
        .strip_prefix('{')
        .ok_or("expected a value")?
        .trim_start_matches(blanks);
    while rest != "}" {
        let (name, tail) = parse_name(rest, '_')?;
        rest = match tail.trim_start_matches(blanks).strip_prefix('=') {
            Some(value) => {
                let quoted =
                    value.trim_start_matches(blanks).strip_prefix('"').ok_or("expected a label value")?;
                let (value, tail) = parse_quoted(quoted)?;
                labels.push((name, value));
                tail
            }
            None if !rest.starts_with('"') => return Err("expected an equals sign"),
            None if metric.replace(name).is_some() => return Err("metric name already set"),
            None => tail,
        };
        if exposition.is_open_metrics && !rest.starts_with([',', '}']) {
            return Err("expected a comma");
        }
        rest = rest.trim_start_matches(blanks);
        rest = rest.strip_prefix(',').unwrap_or(rest).trim_start_matches(blanks);
    }
    Ok((metric, labels))
}

/// The series of a family that differ only in their name suffix and bound, by their indexes.
struct Group {
    /// The series that stands for all, as a native histogram. `None` if it is not kept.
    whole: Option<usize>,
    members: Vec<usize>,
}

struct SeriesParser<'a> {
    exposition: &'a Exposition,
    options: ParseOptions,
    keeps: &'a mut dyn FnMut(&ExposedSeries) -> bool,
    series: Vec<ExposedSeries>,
    family: Option<Arc<MetricMetadata>>,
    /// The earlier families, by name.
    families: HashMap<String, Arc<MetricMetadata>>,
    /// Whether a family got more metadata after some of its series.
    has_late_metadata: bool,
    /// The current family's series that belong together, keyed by their labels without name suffix and bound.
    groups: HashMap<Box<str>, Group>,
}

impl Exposition {
    /// Returns the series up to the first invalid line, and the error for that line.
    pub(crate) fn series(&self, options: ParseOptions) -> (Vec<ExposedSeries>, anyhow::Result<()>) {
        self.series_where(options, &mut |_| true)
    }

    /// Like [`Self::series`], but holds only the series that `keeps` accepts in memory.
    pub(crate) fn series_where(
        &self,
        options: ParseOptions,
        keeps: &mut dyn FnMut(&ExposedSeries) -> bool,
    ) -> (Vec<ExposedSeries>, anyhow::Result<()>) {
        let mut parser = SeriesParser {
            exposition: self,
            options,
            keeps,
            series: Vec::new(),
            family: None,
            families: HashMap::new(),
            has_late_metadata: false,
            groups: HashMap::new(),
        };
        let mut lines = 0..;
        let outcome =
            self.shape.split(|byte| *byte == END).filter(|text| !text.is_empty()).try_for_each(|text| {
                let text = str::from_utf8(text)?;
                let outcome = match text.strip_prefix('#') {
                    Some(comment) => parser.metadata(comment),
                    None => parser.sample(text, lines.next().expect("it has no end")),
                };
                outcome.map_err(|problem| anyhow!("{problem} while parsing: {:?}", format!("{text:.200}")))
            });
        parser.apply_late_metadata();
        (parser.series, outcome)
    }
}

/// Whether a family of this type has series with this suffix.
fn has_suffix(kind: MetricType, suffix: &str) -> bool {
    match kind {
        _ if suffix.is_empty() => true,
        MetricType::Counter => matches!(suffix, "_total" | "_created"),
        MetricType::Histogram => matches!(suffix, "_bucket" | "_sum" | "_count" | "_created"),
        MetricType::Summary => matches!(suffix, "_sum" | "_count" | "_created"),
        MetricType::GaugeHistogram => matches!(suffix, "_bucket" | "_gsum" | "_gcount"),
        MetricType::Info => suffix == "_info",
        _ => false,
    }
}

impl SeriesParser<'_> {
    fn end_family(&mut self) {
        self.families.extend(self.family.take().map(|family| (family.metric.clone(), family)));
        self.groups.clear();
    }

    /// Gives each series the metadata of its family from anywhere in the exposition, because the `# TYPE` and
    /// `# HELP` lines may follow the samples.
    fn apply_late_metadata(&mut self) {
        self.end_family();
        if self.families.is_empty() {
            return;
        }
        for one in &mut self.series {
            let family = match &one.metadata {
                Some(_) if !self.has_late_metadata => continue,
                Some(known) => self.families.get(&known.metric),
                None => decode_label_pairs(&one.labels).find(|(name, _)| *name == METRIC_NAME).and_then(
                    |(_, name)| {
                        SUFFIXES.into_iter().find_map(|suffix| {
                            self.families
                                .get(name.strip_suffix(suffix)?)
                                .filter(|family| has_suffix(family.kind, suffix))
                        })
                    },
                ),
            };
            one.metadata = family.cloned();
        }
    }

    fn metadata(&mut self, comment: &str) -> anyhow::Result<()> {
        let is_open_metrics = self.exposition.is_open_metrics;
        let (word, rest) =
            comment.trim_start_matches(BLANKS).split_at_checked(4).context("expected HELP or TYPE")?;
        let (metric, text) = parse_name(rest.trim_start_matches(BLANKS), ':').map_err(anyhow::Error::msg)?;
        let text = text.strip_prefix(BLANKS).unwrap_or(text);
        if self.family.as_ref().is_some_and(|family| family.metric != metric) {
            self.end_family();
        }
        let family = self.family.get_or_insert_with(|| {
            self.families.remove(&metric).unwrap_or_else(|| {
                MetricMetadata { metric, kind: MetricType::Unknown, help: String::new(), unit: String::new() }
                    .into()
            })
        });
        self.has_late_metadata |= Arc::strong_count(family) > 1;
        let family = Arc::make_mut(family);
        match word {
            "HELP" => {
                let quote = if is_open_metrics { "\"" } else { "\\\"" };
                let parts: Vec<_> =
                    text.split("\\\\").map(|part| part.replace("\\n", "\n").replace("\\\"", quote)).collect();
                family.help = parts.join("\\");
            }
            "TYPE" => {
                family.kind = match (text, is_open_metrics) {
                    ("counter", _) => MetricType::Counter,
                    ("gauge", _) => MetricType::Gauge,
                    ("histogram", _) => MetricType::Histogram,
                    ("summary", _) => MetricType::Summary,
                    ("gaugehistogram", _) => MetricType::GaugeHistogram,
                    ("info", true) => MetricType::Info,
                    ("stateset", true) => MetricType::StateSet,
                    ("unknown", true) | ("untyped", false) => MetricType::Unknown,
                    _ => bail!("invalid metric type {text:?}"),
                }
            }
            _ => {
                let fits =
                    !is_open_metrics || text.is_empty() || family.metric.ends_with(&format!("_{text}"));
                ensure!(fits, "unit {text:?} not a suffix of metric {:?}", family.metric);
                family.unit = text.to_owned();
            }
        }
        Ok(())
    }

    fn sample(&mut self, text: &str, line: usize) -> anyhow::Result<()> {
        let timed = text.strip_prefix(char::from(TIMED));
        let (name, pairs) =
            parse_labels(self.exposition, timed.unwrap_or(text)).map_err(anyhow::Error::msg)?;
        let name = name.context("metric name not set")?;
        let mut labels = LabelMap::new();
        for (name, value) in pairs {
            ensure!(!labels.contains_key(&name[..]), "label {name:?} is repeated");
            labels.insert(name.into(), value.into());
        }
        let suffix = self.family.as_ref().and_then(|family| name.strip_prefix(&family.metric));
        let suffix = SUFFIXES.into_iter().find(|known| Some(*known) == suffix);
        let metadata = self.family.clone().filter(|_| suffix.is_some());
        labels.entry(METRIC_NAME.into()).or_insert(name.into());
        let bound_name = match metadata.as_ref().map(|family| family.kind) {
            Some(MetricType::Histogram) => Some("le"),
            Some(MetricType::Summary) => Some("quantile"),
            Some(MetricType::Counter) => Some(""),
            _ => None,
        };
        if !self.options.verbatim_bounds
            && let Some(text) = bound_name.and_then(|name| labels.get_mut(name))
            && let Ok(bound) = text.parse()
        {
            *text = format_bound(bound).into();
        }
        let exposed = ExposedSeries {
            labels: encoded(&labels),
            metadata,
            has_time: timed.is_some(),
            line,
            related: RelatedLines::default(),
        };
        match suffix.zip(bound_name) {
            Some((suffix, bound_name)) => self.join(exposed, suffix, bound_name),
            None => _ = self.push(exposed),
        }
        Ok(())
    }

    /// Returns the index of the series, if it is kept.
    fn push(&mut self, exposed: ExposedSeries) -> Option<usize> {
        (self.keeps)(&exposed).then(|| {
            self.series.push(exposed);
            self.series.len() - 1
        })
    }

    /// Adds a series of a family whose lines are related. Those lines differ in the label `bound_name`.
    fn join(&mut self, exposed: ExposedSeries, suffix: &str, bound_name: &str) {
        let has_start_times = self.exposition.is_open_metrics && self.options.start_timestamps;
        let converts = bound_name == "le" && self.options.convert_classic_histograms;
        let Some(family) = self.family.as_ref().filter(|_| has_start_times || converts) else {
            self.push(exposed);
            return;
        };
        let mut labels = exposed.labels();
        let bound = labels.remove(bound_name).and_then(|text| text.parse().ok());
        labels.insert(METRIC_NAME.into(), family.metric.clone().into());
        let labels = encoded(&labels);
        if has_start_times && suffix == "_created" {
            for at in self.groups.get(&labels).into_iter().flat_map(|group| &group.members) {
                self.series[*at].related.start = Some(exposed.line);
            }
            return;
        }
        if converts && ["_bucket", "_sum", "_count"].contains(&suffix) {
            if !self.groups.contains_key(&labels) {
                let whole = self.push(ExposedSeries { labels: labels.clone(), ..exposed.clone() });
                self.groups.insert(labels.clone(), Group { whole, members: Vec::from_iter(whole) });
            }
            match self.groups[&labels].whole.map(|at| &mut self.series[at].related) {
                Some(whole) if suffix == "_sum" => whole.sum = Some(exposed.line),
                Some(whole) => whole.buckets.push((bound.unwrap_or(f64::INFINITY), exposed.line)),
                None => {}
            }
            if !self.options.keep_classic_histograms {
                return;
            }
        }
        if let Some(at) = self.push(exposed) {
            self.groups
                .entry(labels)
                .or_insert(Group { whole: Some(at), members: Vec::new() })
                .members
                .push(at);
        }
    }
}
