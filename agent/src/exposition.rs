//! An exposition: the output of a target or collector at one time, split into its shape and its values.
//!
//! The shape is the text of all series and their metadata. It rarely changes, so a collection only hashes it.
//! Labels are parsed, validated and relabelled only when the hash changes (`series.rs`), and `layout.rs`
//! caches the result. `text.rs` and `protobuf.rs` parse the responses of targets. Collectors write
//! expositions directly (`local_source.rs`).

pub(crate) mod layout;
pub(crate) mod local_source;
mod protobuf;
pub(crate) mod series;
mod text;

#[cfg(test)]
mod tests;

use anyhow::anyhow;
use saturn_formats::collection::SampleDetail;
use saturn_formats::decoders::ExpositionFormat;
use saturn_model::text::{decode, replace_no_break_spaces, to_str};

/// Terminates each line of a shape. This byte never occurs in UTF-8.
const END: u8 = 0xff;
/// Marks the line of a series that has an explicit timestamp.
const TIMED: u8 = b'@';
/// Placeholder timestamp for an exemplar that has none.
const NO_TIME: i64 = i64::MIN;

/// Options for parsing an exposition.
#[derive(Clone, Copy, Default)]
pub(crate) struct ParseOptions {
    pub(crate) native_histograms: bool,
    pub(crate) keep_classic_histograms: bool,
    pub(crate) convert_classic_histograms: bool,
    pub(crate) start_timestamps: bool,
    /// Whether the values of `le` and `quantile` stay as they are written.
    pub(crate) verbatim_bounds: bool,
    /// Parsing stops once the exposition has more series than this.
    pub(crate) series_max: Option<usize>,
}

/// The series and values of one scrape or collector run, with the series in unparsed form.
#[derive(Default)]
pub(crate) struct Exposition {
    shape: Vec<u8>,
    is_open_metrics: bool,
    pub(crate) values: Vec<f64>,
    /// Timestamps, histograms and exemplars, by ascending index of their value.
    pub(crate) details: Vec<(usize, SampleDetail)>,
}

/// Determines the syntax from a `Content-Type`. It is never guessed from the body.
pub(crate) fn syntax_of(
    content_type: &str,
    fallback: Option<ExpositionFormat>,
) -> anyhow::Result<ExpositionFormat> {
    let mut parts = content_type.split(';').map(str::trim);
    let problem = match parts.next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "" => "non-compliant scrape target sending blank Content-Type".to_owned(),
        _ if parts.any(|part| !part.is_empty() && !part.contains('=')) => {
            format!("cannot parse Content-Type {content_type:?}")
        }
        "text/plain" => return Ok(ExpositionFormat::Classic),
        "application/openmetrics-text" => return Ok(ExpositionFormat::OpenMetrics),
        "application/vnd.google.protobuf" => return Ok(ExpositionFormat::Protobuf),
        _ => format!("received unsupported Content-Type {content_type:?}"),
    };
    fallback.ok_or_else(|| anyhow!("{problem} and no fallback_scrape_protocol specified for target"))
}

impl Exposition {
    /// Parses a body and appends it. After an error, the exposition contains everything before the error.
    pub(crate) fn parse(
        &mut self,
        body: &[u8],
        syntax: ExpositionFormat,
        options: ParseOptions,
    ) -> anyhow::Result<()> {
        self.is_open_metrics = syntax == ExpositionFormat::OpenMetrics;
        self.shape.reserve(body.len());
        self.values.reserve(body.len() / 64);
        if syntax == ExpositionFormat::Protobuf {
            return protobuf::read(self, body, options);
        }
        text::read(self, &to_str(body)?, options)
    }

    /// Parses a text file or a script's output. Unlike a scrape, it may have CRLF line endings and no-break
    /// spaces.
    pub(crate) fn parse_user_text(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let text = decode(bytes)?;
        self.parse(
            replace_no_break_spaces(&text).as_bytes(),
            ExpositionFormat::Classic,
            ParseOptions::default(),
        )
    }

    pub(crate) fn is_within_limit(&self, options: ParseOptions) -> bool {
        options.series_max.is_none_or(|max| self.values.len() <= max)
    }

    pub(crate) fn clear(&mut self) {
        self.shape.clear();
        self.values.clear();
        self.details.clear();
    }

    /// Appends an exposition that has no details.
    pub(crate) fn append(&mut self, other: &Self) {
        self.shape.extend_from_slice(&other.shape);
        self.values.extend_from_slice(&other.values);
    }

    /// Adds a sample, unless `value` is `None`. The name is given in parts, to avoid allocating a string for
    /// each sample.
    pub(crate) fn put(&mut self, name: &[&str], labels: &[(&str, &str)], value: impl Into<Option<f64>>) {
        if let Some(value) = value.into() {
            self.put_series(name, labels);
            self.values.push(value);
        }
    }

    fn put_series(&mut self, name: &[&str], labels: &[(&str, &str)]) {
        self.shape.push(b'{');
        self.put_quoted(name);
        for (name, value) in labels {
            self.shape.push(b',');
            self.put_quoted(&[name]);
            self.shape.push(b'=');
            self.put_quoted(&[value]);
        }
        self.shape.extend([b'}', END]);
    }

    fn put_quoted(&mut self, parts: &[&str]) {
        self.shape.push(b'"');
        for part in parts {
            if memchr::memchr2(b'"', b'\\', part.as_bytes()).is_some() {
                self.shape.extend_from_slice(part.replace('\\', "\\\\").replace('"', "\\\"").as_bytes());
            } else {
                self.shape.extend_from_slice(part.as_bytes());
            }
        }
        self.shape.push(b'"');
    }

    fn put_line(&mut self, line: &str) {
        self.shape.extend_from_slice(line.as_bytes());
        self.shape.push(END);
    }

    /// Adds the details of the sample that is added next.
    fn put_detail(&mut self, detail: SampleDetail) {
        self.shape.extend(detail.time_ms.map(|_| TIMED));
        if detail != SampleDetail::default() {
            self.details.push((self.values.len(), detail));
        }
    }

    fn shape_hash(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.shape) ^ u64::from(self.is_open_metrics)
    }
}

/// Replaces each character that is invalid in a label name with `_`.
pub(crate) fn sanitized(text: &str) -> String {
    text.replace(|next: char| !next.is_ascii_alphanumeric(), "_")
}
