//! A zero-copy decoder for Prometheus remote-write 2.0 (`io.prometheus.write.v2.Request`).
//!
//! A request stores each string once, as a symbol, and series refer to symbols by number. As in
//! [`remote_write`](super::remote_write), nothing is copied. Only `decoders/remote_write.rs` reads start
//! timestamps.
//!
//! Source: `prompb/io/prometheus/write/v2/types.proto` of Prometheus.

use prost::Message;
use saturn_model::varint::take_varint;
use saturn_model::{
    Exemplar, Histogram, InvalidHistogram, Labels, MetricMetadata, MetricType, Sample, TimestampMs, WireError,
};

use super::histogram::PbHistogram;
use super::remote_write::{SeriesContents, walk_sample};
use crate::fields::{Field, FieldReader};

/// Saturn's response header with the number of samples that relabel rules dropped, or that came from the
/// standby of an HA pair.
pub const DROPPED_HEADER: &str = "x-saturn-samples-dropped";
/// The response headers with the numbers of written samples, histograms and exemplars.
pub const WRITTEN_HEADERS: [&str; 3] = [
    "x-prometheus-remote-write-samples-written",
    "x-prometheus-remote-write-histograms-written",
    "x-prometheus-remote-write-exemplars-written",
];

/// Fields of `Request`.
const SYMBOLS: u64 = 4;
const TIMESERIES: u64 = 5;
/// Fields of `TimeSeries`.
const LABELS_REFS: u64 = 1;
const SAMPLES: u64 = 2;
const HISTOGRAMS: u64 = 3;
const EXEMPLARS: u64 = 4;
const METADATA: u64 = 5;

/// Maximum number of labels that are decoded for a series, far more than are admitted.
const LABELS_MAX: usize = 1000;

/// Kinds of metrics whose series have suffixes: histogram, gauge histogram, summary.
const WITH_SUFFIXES: [i32; 3] = [3, 4, 5];

#[derive(Clone, PartialEq, Message)]
struct PbExemplarRefs {
    #[prost(uint32, repeated, tag = "1")]
    labels_refs: Vec<u32>,
    #[prost(double, tag = "2")]
    value: f64,
    #[prost(int64, tag = "3")]
    timestamp: i64,
}

#[derive(Clone, PartialEq, Message)]
struct PbMetadataRefs {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint32, tag = "3")]
    help_ref: u32,
    #[prost(uint32, tag = "4")]
    unit_ref: u32,
}

/// The symbol table of a request: the byte range of each string, by number.
#[derive(Debug)]
pub struct Symbols(Vec<(u32, u32)>);

impl Symbols {
    /// The symbols of an (uncompressed) request.
    ///
    /// # Errors
    /// `Malformed` if the bytes are no request, `Invalid` if its symbols do not begin with the empty one.
    pub fn parse(request: &[u8]) -> Result<Self, WireError> {
        let narrow = |n: usize| u32::try_from(n).expect("a request is limited to less than 4 GiB");
        let (mut fields, mut symbols) = (FieldReader::new(request, 0), Vec::new());
        while let Some(field) = fields.next()? {
            match field {
                Field::Bytes(SYMBOLS, text) => {
                    let start = fields.offset_of(text);
                    if std::str::from_utf8(text).is_err() {
                        return Err(WireError::Malformed { what: "symbol is not valid UTF-8", at: start });
                    }
                    symbols.push((narrow(start), narrow(start + text.len())));
                }
                Field::Varint(SYMBOLS | TIMESERIES, _) | Field::Fixed64(SYMBOLS | TIMESERIES, _) => {
                    return Err(fields.malformed("wrong wire type for a request field"));
                }
                _ => {}
            }
        }
        if symbols.first().is_some_and(|(start, end)| start != end) {
            return Err(WireError::Invalid("the first symbol must be empty".into()));
        }
        Ok(Self(symbols))
    }

    fn text<'a>(&self, request: &'a [u8], number: u32) -> Result<&'a str, String> {
        match self.0.get(number as usize) {
            Some((start, end)) => Ok(std::str::from_utf8(&request[*start as usize..*end as usize])
                .expect("symbols were checked when they were found")),
            // Symbol 0 is the empty string even in a request without symbols.
            None if number == 0 => Ok(""),
            None => Err(format!("symbol {number} of {} is missing", self.0.len())),
        }
    }
}

/// One `TimeSeries` of a request, as a slice that is decoded on demand.
#[derive(Clone, Copy, Debug)]
pub struct TimeSeries2<'a> {
    request: &'a [u8],
    symbols: &'a Symbols,
    bytes: &'a [u8],
    offset: usize,
}

/// The metadata that a series carries for its metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Metadata2<'a> {
    metric: &'a str,
    kind: i32,
    help: &'a str,
    unit: &'a str,
}

impl Metadata2<'_> {
    /// Converts it to owned metadata.
    pub fn to_model(self) -> MetricMetadata {
        let kind = u64::try_from(self.kind).map_or(MetricType::Unknown, MetricType::from_number);
        let [metric, help, unit] = [self.metric, self.help, self.unit].map(str::to_owned);
        MetricMetadata { metric, kind, help, unit }
    }
}

/// Calls `visit` with the index and the content of each time series of an (uncompressed) request.
///
/// # Errors
///
/// [`WireError::Malformed`] if the bytes are not a `Request`.
pub fn walk_request2<'a>(
    request: &'a [u8],
    symbols: &'a Symbols,
    mut visit: impl FnMut(usize, TimeSeries2<'a>) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let (mut fields, mut at) = (FieldReader::new(request, 0), 0);
    while let Some(field) = fields.next()? {
        if let Field::Bytes(TIMESERIES, bytes) = field {
            visit(at, TimeSeries2 { request, symbols, bytes, offset: fields.offset_of(bytes) })?;
            at += 1;
        }
    }
    Ok(())
}

impl<'a> TimeSeries2<'a> {
    /// The time series at `range` of `request`, as [`TimeSeries2::range`] gave it.
    pub fn at(request: &'a [u8], symbols: &'a Symbols, range: (u32, u32)) -> Option<Self> {
        let (start, end) = (range.0 as usize, range.1 as usize);
        Some(Self { request, symbols, bytes: request.get(start..end)?, offset: start })
    }

    /// Returns the start and end offsets of this time series in its request.
    pub fn range(&self) -> (u32, u32) {
        let narrow = |n: usize| u32::try_from(n).expect("a request is limited to less than 4 GiB");
        (narrow(self.offset), narrow(self.offset + self.bytes.len()))
    }

    /// Collects the labels, sorted by name, into a buffer that the caller reuses.
    ///
    /// # Errors
    ///
    /// If the message is malformed. The inner error concerns only this series.
    pub fn labels_into(&self, labels: &mut Vec<(&'a str, &'a str)>) -> Result<Result<(), String>, WireError> {
        labels.clear();
        let mut refs = Vec::new();
        let mut fields = FieldReader::new(self.bytes, self.offset);
        while let Some(field) = fields.next()? {
            match field {
                Field::Varint(LABELS_REFS, number) => refs.push(number),
                Field::Bytes(LABELS_REFS, packed) => {
                    let mut at = 0;
                    while at < packed.len() && refs.len() <= 2 * LABELS_MAX {
                        let number = take_varint(packed, &mut at);
                        refs.push(number.ok_or_else(|| fields.malformed("invalid reference to a symbol"))?);
                    }
                }
                _ => {}
            }
            if refs.len() > 2 * LABELS_MAX {
                return Ok(Err(format!("series exceeds the limit of {LABELS_MAX} labels")));
            }
        }
        Ok(self.resolve(&refs, labels))
    }

    fn resolve(&self, refs: &[u64], labels: &mut Vec<(&'a str, &'a str)>) -> Result<(), String> {
        let (pairs, rest) = refs.as_chunks::<2>();
        if !rest.is_empty() {
            return Err("a label has a name but no value".into());
        }
        for [name, value] in pairs {
            labels.push((self.symbol(*name)?, self.symbol(*value)?));
        }
        labels.sort_by_key(|(name, _)| *name);
        Ok(())
    }

    fn symbol(&self, number: u64) -> Result<&'a str, String> {
        self.symbols.text(self.request, u32::try_from(number).unwrap_or(u32::MAX))
    }

    /// Calls `visit` with each sample; reports what else the series carries.
    pub fn walk_samples(&self, mut visit: impl FnMut(Sample)) -> Result<SeriesContents, WireError> {
        let mut contents = SeriesContents::default();
        let mut fields = FieldReader::new(self.bytes, self.offset);
        while let Some(field) = fields.next()? {
            match field {
                Field::Bytes(SAMPLES, bytes) => visit(walk_sample(bytes, fields.offset_of(bytes))?),
                Field::Bytes(HISTOGRAMS, _) => contents.histograms += 1,
                Field::Bytes(EXEMPLARS, _) => contents.exemplars += 1,
                Field::Varint(SAMPLES..=METADATA, _) | Field::Fixed64(LABELS_REFS..=METADATA, _) => {
                    return Err(fields.malformed("wrong wire type for a time series field"));
                }
                _ => {}
            }
        }
        Ok(contents)
    }

    /// Calls `visit` with each native histogram, or with its validation error.
    pub fn walk_histograms(
        &self,
        mut visit: impl FnMut(TimestampMs, Result<Histogram, InvalidHistogram>),
    ) -> Result<(), WireError> {
        self.walk_messages(HISTOGRAMS, "invalid native histogram", |message: PbHistogram| {
            visit(TimestampMs(message.timestamp), message.to_model());
        })
    }

    /// Calls `visit` with each exemplar; `None` for one whose labels are invalid.
    pub fn walk_exemplars(&self, mut visit: impl FnMut(Option<Exemplar>)) -> Result<(), WireError> {
        self.walk_messages(EXEMPLARS, "invalid exemplar", |message: PbExemplarRefs| {
            let PbExemplarRefs { labels_refs, value, timestamp } = message;
            let refs: Vec<u64> = labels_refs.iter().take(2 * LABELS_MAX).copied().map(u64::from).collect();
            let mut labels = Vec::new();
            let labels = self.resolve(&refs, &mut labels).ok().and_then(|()| Labels::from_pairs(labels).ok());
            visit(labels.map(|labels| Exemplar { timestamp: TimestampMs(timestamp), value, labels }));
        })
    }

    /// Returns the series' metadata for the metric of these labels, if it has any.
    ///
    /// # Errors
    ///
    /// As [`TimeSeries2::labels_into`].
    pub fn metadata(
        &self,
        labels: &[(&'a str, &'a str)],
    ) -> Result<Result<Option<Metadata2<'a>>, String>, WireError> {
        let mut found = None;
        self.walk_messages(METADATA, "invalid metadata", |message: PbMetadataRefs| found = Some(message))?;
        let Some(PbMetadataRefs { kind, help_ref, unit_ref }) = found else { return Ok(Ok(None)) };
        let name = labels.iter().find(|(name, _)| *name == "__name__").map_or("", |(_, value)| value);
        let metric = family(name, kind);
        if metric.is_empty() || (kind, help_ref, unit_ref) == (0, 0, 0) {
            return Ok(Ok(None));
        }
        let text = |number: u32| self.symbol(u64::from(number));
        Ok(text(help_ref).and_then(|help| Ok(Some(Metadata2 { metric, kind, help, unit: text(unit_ref)? }))))
    }

    /// Whether there is neither a sample nor a histogram nor an exemplar.
    pub fn is_empty(&self) -> bool {
        let mut fields = FieldReader::new(self.bytes, self.offset);
        while let Ok(Some(field)) = fields.next() {
            if matches!(field, Field::Bytes(SAMPLES..=EXEMPLARS, _)) {
                return false;
            }
        }
        true
    }

    fn walk_messages<M: Message + Default>(
        &self,
        number: u64,
        what: &'static str,
        mut visit: impl FnMut(M),
    ) -> Result<(), WireError> {
        let mut fields = FieldReader::new(self.bytes, self.offset);
        while let Some(field) = fields.next()? {
            if let Field::Bytes(found, bytes) = field
                && found == number
            {
                let at = fields.offset_of(bytes);
                visit(M::decode(bytes).map_err(|_| WireError::Malformed { what, at })?);
            }
        }
        Ok(())
    }
}

/// The name that a series' metadata belongs to.
fn family(name: &str, kind: i32) -> &str {
    if !WITH_SUFFIXES.contains(&kind) {
        return name;
    }
    let suffixes = ["_bucket", "_count", "_sum"];
    suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Clone, PartialEq, Message)]
    struct PbRequest {
        #[prost(string, repeated, tag = "4")]
        symbols: Vec<String>,
        #[prost(message, repeated, tag = "5")]
        timeseries: Vec<PbSeries>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct PbSeries {
        #[prost(uint32, repeated, tag = "1")]
        labels_refs: Vec<u32>,
        #[prost(message, repeated, tag = "2")]
        samples: Vec<PbSample>,
        #[prost(message, repeated, tag = "4")]
        exemplars: Vec<PbExemplarRefs>,
        #[prost(message, optional, tag = "5")]
        metadata: Option<PbMetadataRefs>,
    }

    #[derive(Clone, PartialEq, Message)]
    struct PbSample {
        #[prost(double, tag = "1")]
        value: f64,
        #[prost(int64, tag = "2")]
        timestamp: i64,
        #[prost(int64, tag = "3")]
        start_timestamp: i64,
    }

    fn request(symbols: &[&str], timeseries: Vec<PbSeries>) -> Vec<u8> {
        let symbols = symbols.iter().map(|symbol| (*symbol).to_owned()).collect();
        PbRequest { symbols, timeseries }.encode_to_vec()
    }

    type DecodedSeries =
        (Vec<(String, String)>, Vec<(i64, f64)>, Vec<Option<Exemplar>>, Option<MetricMetadata>);

    /// Decodes a whole request, with a separate result for each series.
    fn decode_all(request: &[u8]) -> Result<Vec<Result<DecodedSeries, String>>, WireError> {
        let symbols = Symbols::parse(request)?;
        let (mut labels, mut all) = (Vec::new(), Vec::new());
        walk_request2(request, &symbols, |at, series| {
            assert_eq!(at, all.len());
            if let Err(reason) = series.labels_into(&mut labels)? {
                all.push(Err(reason));
                return Ok(());
            }
            let again = TimeSeries2::at(request, &symbols, series.range()).expect("its own range");
            let (mut found_again, mut samples, mut exemplars) = (Vec::new(), Vec::new(), Vec::new());
            assert_eq!(again.labels_into(&mut found_again)?, Ok(()));
            assert_eq!(found_again, labels);
            let contents = series.walk_samples(|sample| samples.push((sample.timestamp.0, sample.value)))?;
            series.walk_exemplars(|exemplar| exemplars.push(exemplar))?;
            assert_eq!(contents.exemplars, exemplars.len());
            let owned =
                labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            assert_eq!(series.is_empty(), samples.is_empty() && exemplars.is_empty());
            let metadata = series.metadata(&labels)?;
            all.push(metadata.map(|found| (owned, samples, exemplars, found.map(Metadata2::to_model))));
            Ok(())
        })?;
        Ok(all)
    }

    #[test]
    fn symbols_are_found_wherever_series_refer_to_them() {
        let symbols = ["", "job", "a", "__name__", "m_bucket", "trace_id", "x", "help", "s"];
        let sample = |timestamp| PbSample { value: 2.5, timestamp, start_timestamp: 1 };
        let exemplar = |labels_refs| PbExemplarRefs { labels_refs, value: 1.0, timestamp: 9 };
        let series = PbSeries {
            // In any order.
            labels_refs: vec![3, 4, 1, 2],
            samples: vec![sample(7), sample(8)],
            exemplars: vec![exemplar(vec![5, 6]), exemplar(vec![5, 99])],
            metadata: Some(PbMetadataRefs { kind: 3, help_ref: 7, unit_ref: 8 }),
        };
        let found =
            decode_all(&request(&symbols, vec![series])).expect("a request").remove(0).expect("valid");
        let (labels, samples, exemplars, metadata) = found;
        let text = |pairs: &[(String, String)]| format!("{pairs:?}");
        assert_eq!(text(&labels), r#"[("__name__", "m_bucket"), ("job", "a")]"#);
        assert_eq!(samples, [(7, 2.5), (8, 2.5)]);
        assert_eq!(exemplars[0].as_ref().and_then(|found| found.labels.get("trace_id")), Some("x"));
        assert_eq!(exemplars[1], None, "it refers to nothing");
        let MetricMetadata { metric, kind, help, unit } = metadata.expect("there is some");
        assert_eq!(
            (metric.as_str(), kind, help.as_str(), unit.as_str()),
            ("m", MetricType::Histogram, "help", "s")
        );
    }

    #[test]
    fn dangling_symbol_references_are_reported() {
        let series = |labels_refs| PbSeries { labels_refs, ..PbSeries::default() };
        let bad_unit = Some(PbMetadataRefs { kind: 1, help_ref: 0, unit_ref: 8 });
        let all = vec![
            series(vec![1, 2]),
            series(vec![1, 9]),
            series(vec![1]),
            series(vec![1; 1 << 20]),
            PbSeries { metadata: bad_unit, ..series(vec![1, 2]) },
        ];
        let found = decode_all(&request(&["", "__name__", "m"], all)).expect("a request");
        let reasons: Vec<String> = found.into_iter().filter_map(Result::err).collect();
        assert_eq!(
            reasons,
            [
                "symbol 9 of 3 is missing",
                "a label has a name but no value",
                "series exceeds the limit of 1000 labels",
                "symbol 8 of 3 is missing",
            ]
        );
        assert!(decode_all(&request(&["x"], Vec::new())).is_err(), "the first symbol is not empty");
    }

    proptest! {
        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_all(&bytes);
        }
    }
}
