//! Decoder for the Influx line protocol:
//! `measurement[,tag=value...] field=value[,field=value...] [timestamp]`. It accepts and rejects the same
//! lines as InfluxDB. With the names of VictoriaMetrics, it also accepts empty measurements and tags, as that does.

use std::borrow::Cow;

use super::points::{DecodeError, ItemError, Point, Points, skip_blanks, unparsed, utf8, with_plain_spaces};
use super::settings::IngestSettings;
use super::tags::{Rank, Tags};
use super::timestamps::{WrongUnit, infer_ms};

/// Maximum number of tags, and of fields, in a line.
const PARTS_MAX: usize = 10_000;
/// InfluxDB's limit for strings. An unclosed quote consumes at most this many bytes.
const STRING_BYTES_MAX: usize = 64 << 10;

/// The destination that the URL of a write names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InfluxDatabase {
    /// The parameter of versions 1 and 3.
    pub db: Option<String>,
    /// The parameter of version 2.
    pub bucket: Option<String>,
    /// The parameter `rp` of version 1.
    pub retention_policy: Option<String>,
}

impl InfluxDatabase {
    /// `None` if the write names no database, or the tenant has no label for it.
    fn label(&self, settings: &IngestSettings) -> Option<DatabaseLabel> {
        let configured = settings.influx.db_label.as_deref();
        let name = configured.unwrap_or("db").to_owned();
        if settings.has_victoriametrics_names && configured.is_none() {
            return Some(DatabaseLabel { alternative: String::new(), name, value: self.db.clone()? });
        }

        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let mut value = given(&self.db).or_else(|| given(&self.bucket)).filter(|_| !name.is_empty())?;
        // InfluxDB 2 names the bucket of a retention policy in the same way.
        if let Some(policy) = given(&self.retention_policy).filter(|policy| policy != "autogen") {
            value = format!("{value}/{policy}");
        }
        Some(DatabaseLabel { alternative: format!("influx_{name}"), name, value })
    }
}

/// The label that keeps the series of different databases apart.
struct DatabaseLabel {
    name: String,
    /// The name for lines that have a tag called `name`. If it is empty, they get no label.
    alternative: String,
    value: String,
}

/// One line. A field without a number is a string.
#[derive(Default)]
struct Line<'a> {
    measurement: Cow<'a, str>,
    tags: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    fields: Vec<(Cow<'a, str>, Option<f64>)>,
    time: Option<i64>,
}

/// A parser over the rest of a body. The body is not split into lines first, because strings may contain line
/// breaks.
struct LineParser<'a> {
    rest: &'a [u8],
    /// The whole body if it is valid UTF-8, which saves checking each word. Otherwise empty.
    text: &'a str,
    is_victoriametrics: bool,
}

pub(super) fn decode(
    mut body: &[u8],
    (precision_ns, database): (Option<i64>, &InfluxDatabase),
    points: &mut Points,
) -> Result<(), DecodeError> {
    let mut line = Line::default();
    let mut tags = Tags::default();
    let label = database.label(&points.settings);
    let is_victoriametrics = points.settings.has_victoriametrics_names;
    let text = std::str::from_utf8(body).unwrap_or_default();
    loop {
        body = skip_blanks(body);
        let first_line = || body.split(|byte| *byte == b'\n').next().unwrap_or_default();
        match body.first() {
            None => return Ok(()),
            Some(b'#') => body = &body[first_line().len()..],
            Some(_) => {
                let mut parser = LineParser { rest: body, text, is_victoriametrics };
                let mut outcome = parser
                    .line(&mut line)
                    .and_then(|()| line.store(precision_ns, label.as_ref(), &mut tags, points));
                let next = if outcome.is_ok() { parser.rest } else { &body[first_line().len()..] };
                if matches!(outcome, Err(ItemError::Rejected(_)))
                    && let Some(text) = with_plain_spaces(first_line())
                {
                    let mut line = Line::default();
                    let parsed =
                        LineParser { rest: text.as_bytes(), text: &text, is_victoriametrics }.line(&mut line);
                    outcome =
                        parsed.and_then(|()| line.store(precision_ns, label.as_ref(), &mut tags, points));
                }
                points.record_outcome(outcome, || unparsed(first_line()))?;
                body = next;
            }
        }
    }
}

impl Line<'_> {
    fn store(
        &mut self,
        precision_ns: Option<i64>,
        database: Option<&DatabaseLabel>,
        tags: &mut Tags,
        points: &mut Points,
    ) -> Result<(), ItemError> {
        let time_ms = match (self.time, precision_ns) {
            (None, _) => points.now_ms,
            (Some(time), None) => infer_ms(time),
            (Some(time), Some(unit)) => {
                if let Some(wrong) = WrongUnit::detect(time, unit, points.now_ms) {
                    return Err(ItemError::Rejected(format!("check the precision: {wrong}")));
                }
                time.checked_mul(unit).ok_or("time outside range: check the precision")?.div_euclid(1_000_000)
            }
        };
        self.tags.sort_unstable();
        if self.tags.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err("duplicate tags".into());
        }

        tags.truncate(0);
        if let Some(DatabaseLabel { name, alternative, value }) = database {
            let is_taken = self.tags.iter().any(|(key, _)| key == name);
            tags.push(Rank::Own, if is_taken { alternative } else { name }, value);
        }
        self.tags.iter().for_each(|(key, value)| tags.push_tag(&points.settings, key, value));
        let shared = tags.len();
        // If a field occurs twice, the last value wins.
        self.fields.sort_by(|a, b| a.0.cmp(&b.0));
        for (field, value) in self.fields.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last) {
            let Some(value) = value else {
                points.skipped.ignored += 1;
                continue;
            };
            tags.truncate(shared);
            match &**field {
                field if self.measurement.is_empty() => tags.push_name(&points.settings, field),
                "value" if !points.settings.has_victoriametrics_names => {
                    tags.push_name(&points.settings, &self.measurement)
                }
                field => tags.push_name(&points.settings, &[&self.measurement, field].join("_")),
            };
            points.push(tags, Point::float(time_ms, *value))?;
        }
        Ok(())
    }
}

impl<'a> LineParser<'a> {
    fn skip(&mut self, byte: u8) -> bool {
        self.rest.strip_prefix(&[byte]).map(|rest| self.rest = rest).is_some()
    }

    /// Skips blanks, and says whether the line ends there.
    fn is_at_end(&mut self) -> bool {
        while self.skip(b' ') || self.skip(b'\r') {}
        matches!(self.rest.first(), None | Some(b'\n'))
    }

    /// Parses a measurement or one side of a tag, which VictoriaMetrics allows to be empty.
    fn name(&mut self, end: u8, missing: &str) -> Result<Cow<'a, str>, ItemError> {
        let is_empty = self.rest.first().is_some_and(|next| [b',', b' ', end].contains(next));
        if self.is_victoriametrics && is_empty { Ok("".into()) } else { self.word(end, missing) }
    }

    /// Parses and unescapes a token up to a comma, a blank or `end`. `missing` is the error if it is empty.
    fn word(&mut self, end: u8, missing: &str) -> Result<Cow<'a, str>, ItemError> {
        let (mut len, mut is_escaped) = (0, false);
        loop {
            match self.rest[len..] {
                [b'\\', b',' | b' ' | b'=', ..] => (len, is_escaped) = (len + 2, true),
                [b'\\', b'\\', ..] if self.is_victoriametrics => (len, is_escaped) = (len + 2, true),
                [] | [b',' | b' ' | b'\n' | b'\r', ..] => break,
                [next, ..] if next == end => break,
                _ => len += 1,
            }
        }
        let start = self.text.len().checked_sub(self.rest.len());
        let checked = start.and_then(|start| self.text.get(start..start + len));
        let word = checked.map_or_else(|| utf8(&self.rest[..len]), Ok)?;
        self.rest = &self.rest[len..];
        match word {
            "" => Err(missing.into()),
            _ if is_escaped && self.is_victoriametrics => {
                Ok(word.split("\\\\").map(unescape).collect::<Vec<_>>().join("\\").into())
            }
            _ if is_escaped => Ok(unescape(word).into()),
            _ => Ok(word.into()),
        }
    }

    /// Parses a string up to its closing quote. Only VictoriaMetrics gives it a value: the number in it, or 0.
    fn string(&mut self) -> Result<Option<f64>, ItemError> {
        let mut len = 0;
        loop {
            match self.rest.get(len).filter(|_| len <= STRING_BYTES_MAX).ok_or("unbalanced quotes")? {
                b'\\' => len += 2,
                b'"' => break,
                _ => len += 1,
            }
        }
        let content = &self.rest[..len];
        self.rest = &self.rest[len + 1..];
        if matches!(self.rest.first(), None | Some(b',' | b' ' | b'\n' | b'\r')) {
            Ok(self.is_victoriametrics.then(|| String::from_utf8_lossy(content).parse().unwrap_or(0.0)))
        } else {
            Err("unbalanced quotes".into())
        }
    }

    fn line(&mut self, line: &mut Line<'a>) -> Result<(), ItemError> {
        line.tags.clear();
        line.fields.clear();
        line.measurement = self.name(b',', "missing measurement")?;
        while self.skip(b',') {
            if line.tags.len() == PARTS_MAX {
                return Err("too many tags".into());
            }
            let key = self.name(b'=', "missing tag key")?;
            if !self.skip(b'=') {
                return Err("missing tag value".into());
            }
            let value = self.name(b',', "missing tag value")?;
            if !key.is_empty() && !value.is_empty() {
                line.tags.push((key, value));
            }
        }
        if self.is_at_end() {
            return Err("missing fields".into());
        }
        while line.fields.is_empty() || self.skip(b',') {
            if line.fields.len() == PARTS_MAX {
                return Err("too many fields".into());
            }
            let key = self.word(b'=', "missing field key")?;
            self.skip(b'=');
            let value = if self.skip(b'"') {
                self.string()?
            } else {
                Some(number(&self.word(b',', "missing field value")?)?)
            };
            line.fields.push((key, value));
        }
        line.time = None;
        if !self.is_at_end() {
            line.time = Some(self.word(b',', "bad timestamp")?.parse().map_err(|_| "bad timestamp")?);
        }
        if self.is_at_end() { Ok(()) } else { Err("unexpected text after the timestamp".into()) }
    }
}

fn unescape(word: &str) -> String {
    word.replace("\\,", ",").replace("\\ ", " ").replace("\\=", "=")
}

fn number(text: &str) -> Result<f64, &'static str> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_whole = |suffix| {
        digits.strip_suffix(suffix).is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
    };
    let whole = || &text[..text.len() - 1];
    match text {
        "t" | "T" | "true" | "True" | "TRUE" => Ok(1.0),
        "f" | "F" | "false" | "False" | "FALSE" => Ok(0.0),
        _ if !digits.starts_with(|first: char| first.is_ascii_digit() || first == '.') => {
            Err("invalid number")
        }
        _ if is_whole('i') => {
            whole().parse().map(|value: i64| value as f64).map_err(|_| "integer out of range")
        }
        _ if is_whole('u') => {
            whole().parse().map(|value: u64| value as f64).map_err(|_| "integer out of range")
        }
        _ => match text.parse::<f64>() {
            Ok(value) if value.is_finite() => Ok(value),
            Ok(_) => Err("number out of range"),
            Err(_) => Err("invalid number"),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use saturn_model::{MemoryPool, decode_label_pairs};

    use super::*;

    fn labels(settings: &str, database: &InfluxDatabase, body: &str) -> Vec<String> {
        let settings: IngestSettings = serde_json::from_str(settings).unwrap();
        let memory = MemoryPool::unlimited().empty_reservation();
        let mut points = Points::new(Arc::new(settings), 1_700_000_000_000, (1 << 20, memory));
        decode(body.as_bytes(), (None, database), &mut points).unwrap();

        let text = |labels| decode_label_pairs(labels).skip(1).map(|(name, value)| format!("{name}={value}"));
        points.iter().map(|(labels, _)| Vec::from_iter(text(labels)).join(" ")).collect()
    }

    #[test]
    fn databases_buckets_and_retention_policies_stay_apart() {
        let db = InfluxDatabase { db: Some("shop".into()), ..Default::default() };
        let with_policy = |name: &str| InfluxDatabase { retention_policy: Some(name.into()), ..db.clone() };
        for (database, expected) in [
            (db.clone(), "db=shop"),
            (with_policy("autogen"), "db=shop"),
            (with_policy("year"), "db=shop/year"),
            (InfluxDatabase { bucket: Some("b".into()), ..Default::default() }, "db=b"),
            (InfluxDatabase::default(), ""),
        ] {
            assert_eq!(labels("{}", &database, "m f=1"), [expected]);
        }

        assert_eq!(
            labels("{}", &db, "m,db=orders f=1\nm,a=b f=1"),
            ["db=orders influx_db=shop", "a=b db=shop"]
        );
        assert_eq!(labels(r#"{"influx": {"db_label": ""}}"#, &db, "m f=1"), [""]);
        assert_eq!(labels(r#"{"influx": {"db_label": "in"}}"#, &db, "m f=1"), ["in=shop"]);
    }
}
