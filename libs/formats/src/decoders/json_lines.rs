//! Parser for the JSON lines of VictoriaMetrics's `/api/v1/import` and `/api/v1/export`:
//! `{"metric":{"__name__":"up"},"values":[1],"timestamps":[1700000000000]}`.
//!
//! The lists of numbers are parsed here instead of by serde, because some producers write `+Inf` and `NaN`
//! without quotes, which is not valid JSON.

use saturn_model::STALE_NAN_BITS;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde::de::value::{Error as ValueError, StrDeserializer};

use super::notes::Warnings;
use super::timestamps::{WrongUnit, infer_float_ms};
use crate::prometheus::remote_read::{Label, PbSample, TimeSeries};

/// Maximum number of labels of a line. No tenant's limit can be higher.
const LABELS_MAX: usize = 1000;

/// The fields of a line. Others cause a warning.
#[derive(Deserialize)]
#[serde(rename = "Line", rename_all = "lowercase")]
enum Field {
    Metric,
    Values,
    Timestamps,
}

/// The reason why a line is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The line starts like UTF-16 text.
    #[error("text is encoded as UTF-16: save it as UTF-8")]
    Utf16,
    /// The line is not UTF-8.
    #[error("invalid UTF-8 at byte {0}: save the text as UTF-8")]
    Encoding(usize),
    /// The line violates the syntax.
    #[error("expected {expected} at byte {at}, found {found}")]
    Syntax {
        /// What is valid at this position.
        expected: &'static str,
        /// The position, from 1.
        at: usize,
        /// The text at this position.
        found: String,
    },
    /// A field is absent.
    #[error("missing field {0:?}")]
    MissingField(&'static str),
    /// A field occurs twice.
    #[error("duplicate field {0:?}")]
    DuplicateField(String),
    /// An item of `values` is invalid.
    #[error("invalid value {0:?}: expected a number")]
    Value(String),
    /// An item of `timestamps` is invalid.
    #[error("invalid timestamp {0:?}: expected a whole number of milliseconds")]
    Timestamp(String),
    /// The two lists have different lengths.
    #[error("{values} values but {timestamps} timestamps: expected the same number")]
    Lengths {
        /// The number of values.
        values: usize,
        /// The number of timestamps.
        timestamps: usize,
    },
    /// The series has more labels than any tenant allows.
    #[error("series has more than {LABELS_MAX} labels")]
    TooManyLabels,
}

/// Parses one line, or returns `None` if it is blank. `null` is a stale marker, which VictoriaMetrics exports
/// that way. A timestamp that is evidently not in milliseconds is converted.
///
/// # Errors
///
/// If the line is invalid.
pub fn parse_line(
    line: &[u8],
    now_ms: i64,
    warnings: &mut Warnings,
) -> Result<Option<TimeSeries>, LineError> {
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', ..] = line {
        return Err(LineError::Utf16);
    }
    let line = std::str::from_utf8(line).map_err(|error| LineError::Encoding(error.valid_up_to() + 1))?;
    // Concatenated files can have a byte order mark on any line.
    let mut cursor = Cursor { line, rest: line.trim_start_matches('\u{feff}').trim_start() };
    if cursor.rest.is_empty() {
        return Ok(None);
    }
    let (mut labels, mut values, mut timestamps) = (None, None, None);
    cursor.object("one JSON object per line", |cursor, field| {
        let is_duplicate = match Field::deserialize(StrDeserializer::<ValueError>::new(&field)) {
            Ok(Field::Metric) => labels.replace(cursor.labels()?).is_some(),
            Ok(Field::Values) => values.replace(cursor.list()?).is_some(),
            Ok(Field::Timestamps) => timestamps.replace(cursor.list()?).is_some(),
            Err(_) => {
                cursor.json::<IgnoredAny>("a JSON value")?;
                warnings.add_unknown_key(&field, "a line");
                false
            }
        };
        if is_duplicate { Err(LineError::DuplicateField(field)) } else { Ok(()) }
    })?;
    if !cursor.rest.is_empty() {
        return Err(cursor.expected("the end of the line"));
    }
    let labels = labels.ok_or(LineError::MissingField("metric"))?;
    let values = items(values.ok_or(LineError::MissingField("values"))?);
    let timestamps = items(timestamps.ok_or(LineError::MissingField("timestamps"))?);
    let len = values.clone().count();
    if len != timestamps.clone().count() {
        return Err(LineError::Lengths { values: len, timestamps: timestamps.count() });
    }
    let mut samples = Vec::new();
    for (value, time) in values.zip(timestamps) {
        samples.push(PbSample {
            value: parse_value(value).ok_or_else(|| LineError::Value(format!("{value:.40}")))?,
            timestamp: parse_time(time, now_ms).ok_or_else(|| LineError::Timestamp(format!("{time:.40}")))?,
        });
    }
    Ok(Some(TimeSeries { labels, samples, histograms: Vec::new() }))
}

fn items(list: &str) -> impl Iterator<Item = &str> + Clone {
    list.split_terminator(',').map(str::trim)
}

fn parse_value(text: &str) -> Option<f64> {
    match text.strip_prefix('"').map_or(Some(text), |quoted| quoted.strip_suffix('"'))? {
        "null" => Some(f64::from_bits(STALE_NAN_BITS)),
        number => number.parse().ok(),
    }
}

fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    let exact = text.parse::<i64>().ok();
    let time =
        exact.map(|time| time as f64).or_else(|| text.parse().ok().filter(|time: &f64| time.abs() < 9e18))?;
    if WrongUnit::detect_ms(time as i64, now_ms).is_some() {
        return Some(infer_float_ms(time));
    }
    exact.or((time.fract() == 0.0).then_some(time as i64))
}

/// A position in a line.
struct Cursor<'a> {
    line: &'a str,
    /// The unread text, without leading whitespace.
    rest: &'a str,
}

impl<'a> Cursor<'a> {
    fn expected(&self, expected: &'static str) -> LineError {
        let found = match self.rest {
            "" => "the end of the line".to_owned(),
            rest => format!("`{}`", rest.chars().take(20).filter(|c| !c.is_control()).collect::<String>()),
        };
        LineError::Syntax { expected, at: self.line.len() - self.rest.len() + 1, found }
    }

    fn accept(&mut self, character: char) -> bool {
        self.rest.strip_prefix(character).map(|rest| self.rest = rest.trim_start()).is_some()
    }

    fn expect(&mut self, character: char, expected: &'static str) -> Result<(), LineError> {
        if self.accept(character) { Ok(()) } else { Err(self.expected(expected)) }
    }

    fn json<T: Deserialize<'a>>(&mut self, expected: &'static str) -> Result<T, LineError> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter();
        let value = values.next().and_then(Result::ok).ok_or_else(|| self.expected(expected))?;
        self.rest = self.rest[values.byte_offset()..].trim_start();
        Ok(value)
    }

    /// Reads an object. `field` gets each name, and reads its value.
    fn object(
        &mut self,
        expected: &'static str,
        mut field: impl FnMut(&mut Self, String) -> Result<(), LineError>,
    ) -> Result<(), LineError> {
        self.expect('{', expected)?;
        while !self.accept('}') {
            let name = self.json(if self.rest.is_empty() { expected } else { "a name in double quotes" })?;
            self.expect(':', "a colon")?;
            field(self, name)?;
            if !self.accept(',') {
                return self.expect('}', "a comma or a closing brace");
            }
        }
        Ok(())
    }

    fn labels(&mut self) -> Result<Vec<Label>, LineError> {
        let mut labels = Vec::new();
        self.object("an object of labels", |cursor, name| {
            labels.push(Label { name, value: cursor.json("a label value in double quotes")? });
            if labels.len() > LABELS_MAX { Err(LineError::TooManyLabels) } else { Ok(()) }
        })?;
        labels.retain(|label| !label.value.is_empty());
        labels.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(labels)
    }

    /// Returns the text between the brackets of a list of numbers.
    fn list(&mut self) -> Result<&'a str, LineError> {
        self.expect('[', "a list of numbers")?;
        let (list, rest) = self.rest.split_at(self.rest.find(']').unwrap_or(self.rest.len()));
        self.rest = rest;
        self.expect(']', "a closing bracket").map(|()| list.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    fn parse(line: &[u8]) -> Result<Option<TimeSeries>, LineError> {
        parse_line(line, NOW_MS, &mut Warnings::default())
    }

    fn samples(values: &str, timestamps: &str) -> Result<Vec<(i64, u64)>, LineError> {
        let line =
            format!(r#"{{"metric":{{"__name__":"a"}},"values":[{values}],"timestamps":[{timestamps}]}}"#);
        let samples = parse(line.as_bytes())?.unwrap().samples;
        Ok(samples.iter().map(|sample| (sample.timestamp, sample.value.to_bits())).collect())
    }

    #[test]
    fn layout_does_not_change_the_series() {
        let plain = r#"{"metric":{"__name__":"a","b":"]\"é"},"values":[1.5,2],"timestamps":[3,4]}"#;
        let expected = parse(plain.as_bytes()).unwrap().unwrap();
        assert_eq!((expected.labels[1].value.as_str(), expected.samples.len()), ("]\"é", 2));
        let reordered = r#" { "timestamps" : [ 3, 4.0 ], "x": [{}], "values": ["1.5", 2e0 ],
            "metric": {"b": "]\"\u00e9", "empty": "", "__name__": "a"} } "#;
        for line in [&format!("\u{feff}{plain}\r"), &plain.replace(',', ",\u{a0}"), reordered] {
            assert_eq!(parse(line.as_bytes()), Ok(Some(expected.clone())), "{line}");
        }
        for blank in ["", " \t\r", "\u{feff}"] {
            assert_eq!(parse(blank.as_bytes()), Ok(None));
        }
        assert_eq!(samples(" ", ""), Ok(Vec::new()));
    }

    #[test]
    fn special_values_are_read_with_and_without_quotes() {
        let stale = f64::from_bits(STALE_NAN_BITS);
        for (text, value) in [
            ("null", stale),
            ("NaN", f64::NAN),
            ("\"NaN\"", f64::NAN),
            ("+Inf", f64::INFINITY),
            ("\"-Infinity\"", f64::NEG_INFINITY),
            ("0.30000000000000004", 0.1 + 0.2),
        ] {
            assert_eq!(samples(text, "1"), Ok(vec![(1, value.to_bits())]), "{text}");
        }
    }

    #[test]
    fn timestamps_in_other_units_are_converted() {
        for time in ["1799999999.5", "1799999999500", "1799999999500000", "1799999999500000000"] {
            assert_eq!(samples("0", time), Ok(vec![(1_799_999_999_500, 0)]), "{time}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (line, message) in [
            (&b"\xff\xfe{\0"[..], "encoded as UTF-16"),
            (b"{\"metric\":{\"a\":\"\xe9\"}}", "invalid UTF-8 at byte 17"),
            (b"up 1", "expected one JSON object per line at byte 1, found `up 1`"),
            (b"{", "expected one JSON object per line at byte 2"),
            (br#"{"metric":{"a":1}}"#, "expected a label value in double quotes at byte 16"),
            (br#"{"metric":{},"values":[1"#, "expected a closing bracket at byte 25"),
            (br#"{"metric":{},"values":[1]}"#, "missing field \"timestamps\""),
            (br#"{"values":[1],"values":[1]}"#, "duplicate field \"values\""),
            (b"{}{}", "expected the end of the line at byte 3"),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
        assert_eq!(samples("1,2", "1"), Err(LineError::Lengths { values: 2, timestamps: 1 }));
        assert_eq!(samples("true", "1"), Err(LineError::Value("true".into())));
        for time in ["1.5", "NaN", "1e300"] {
            assert_eq!(samples("1", time), Err(LineError::Timestamp(time.into())));
        }
    }
}
