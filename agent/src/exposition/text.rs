//! Parser for the Prometheus and OpenMetrics text formats, as strict as Prometheus. It runs for every scrape,
//! so it only finds the end of each series and does not parse labels.

use anyhow::{anyhow, ensure};
use saturn_formats::collection::SampleDetail;
use saturn_model::{Exemplar, Labels, TimestampMs};

use super::series::{BLANKS, name_len, parse_labels};
use super::{Exposition, NO_TIME, ParseOptions};

fn first_line(text: &str) -> (&str, &str) {
    memchr::memchr(b'\n', text.as_bytes()).map_or((text, ""), |end| (&text[..end], &text[end + 1..]))
}

fn without_blanks(text: &str) -> &str {
    &text[text.bytes().take_while(|byte| matches!(byte, b' ' | b'\t')).count()..]
}

pub(super) fn read(exposition: &mut Exposition, mut rest: &str, options: ParseOptions) -> anyhow::Result<()> {
    while !rest.is_empty() && exposition.is_within_limit(options) {
        if !exposition.is_open_metrics {
            rest = without_blanks(rest);
        }
        let (line, tail) = first_line(rest);
        if exposition.is_open_metrics && line == "# EOF" {
            ensure!(tail.is_empty(), "unexpected data after # EOF");
            return Ok(());
        }
        let outcome = if line.is_empty() || line.starts_with('#') {
            comment(exposition, line).map(|()| tail)
        } else {
            sample(exposition, rest)
        };
        rest = outcome.map_err(|problem| {
            let problem = if line.ends_with('\r') { "expected LF line endings, found CRLF" } else { problem };
            anyhow!("{problem} while parsing: {:?}", format!("{line:.200}"))
        })?;
    }
    ensure!(!exposition.is_open_metrics, "data does not end with # EOF");
    Ok(())
}

/// Handles a comment line. Free-form comments are excluded from the shape, because some contain the current
/// time.
fn comment(exposition: &mut Exposition, line: &str) -> Result<(), &'static str> {
    let is_metadata = match line.as_bytes().first_chunk() {
        Some(b"# HELP " | b"# TYPE ") => true,
        Some(b"# UNIT ") => exposition.is_open_metrics,
        _ if exposition.is_open_metrics => return Err("expected a sample, HELP, TYPE, UNIT or EOF"),
        _ => {
            matches!(line.split_ascii_whitespace().take(3).collect::<Vec<_>>()[..], ["#", "HELP" | "TYPE", _])
        }
    };
    if is_metadata {
        exposition.put_line(line);
    }
    Ok(())
}

/// Splits off a metric name with its labels from the rest of the input.
fn split_series(text: &str) -> Result<(&str, &str), &'static str> {
    let (bytes, mut at) = (text.as_bytes(), name_len(text));
    if !without_blanks(&text[at..]).starts_with('{') {
        return if at == 0 { Err("expected a metric name") } else { Ok(text.split_at(at)) };
    }
    let mut is_quoted = false;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => at += 1,
            b'}' if !is_quoted => return Ok(text.split_at(at + 1)),
            b'\n' if !is_quoted => break,
            _ => {}
        }
        at += 1;
    }
    Err("expected a closing brace")
}

fn number(text: &str) -> Result<f64, &'static str> {
    match text.parse::<f64>() {
        Ok(value) if value.is_infinite() && text.ends_with(|last: char| last.is_ascii_digit()) => {
            Err("value out of range")
        }
        Ok(value) if !value.is_nan() || text.len() == 3 => Ok(value),
        _ => Err("expected a number"),
    }
}

/// Parses ` VALUE` or ` VALUE SECONDS` in OpenMetrics.
fn value_and_time(text: &str) -> Result<(f64, Option<i64>), &'static str> {
    let text = text.strip_prefix(' ').ok_or("expected a value")?;
    let Some((value, time)) = text.split_once(' ') else { return Ok((number(text)?, None)) };
    let seconds = number(time).ok().filter(|seconds| seconds.is_finite()).ok_or("invalid timestamp")?;
    Ok((number(value)?, Some((seconds * 1000.0) as i64)))
}

fn exemplar(exposition: &Exposition, text: &str) -> Result<Exemplar, &'static str> {
    let (labels, numbers) =
        split_series(text).ok().filter(|_| text.starts_with('{')).ok_or("expected an exemplar")?;
    let (pairs, (value, time_ms)) = (parse_labels(exposition, labels)?.1, value_and_time(numbers)?);
    let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (&name[..], &value[..])));
    Ok(Exemplar {
        timestamp: TimestampMs(time_ms.unwrap_or(NO_TIME)),
        value,
        labels: labels.map_err(|_| "invalid exemplar")?,
    })
}

/// Parses a sample, and returns the rest of the input.
fn sample<'a>(exposition: &mut Exposition, text: &'a str) -> Result<&'a str, &'static str> {
    let (series, rest) = split_series(text)?;
    let (numbers, tail) = first_line(rest);
    let value = match numbers.strip_prefix(' ').map(number) {
        Some(Ok(value)) => value,
        _ if exposition.is_open_metrics => {
            let (numbers, exemplars) = match numbers.split_once(" # ") {
                Some((numbers, text)) => (numbers, vec![exemplar(exposition, text)?]),
                None => (numbers, Vec::new()),
            };
            let (value, time_ms) = value_and_time(numbers)?;
            exposition.put_detail(SampleDetail { time_ms, exemplars, ..SampleDetail::default() });
            value
        }
        _ => {
            let mut words = numbers.split(BLANKS).filter(|word| !word.is_empty());
            let value = number(words.next().ok_or("expected a value")?)?;
            let time = |word: &str| {
                word.parse().ok().filter(|_| !word.starts_with(['+', '-'])).ok_or("invalid timestamp")
            };
            let time_ms = words.next().map(time).transpose()?;
            if words.next().is_some() {
                return Err("unexpected data after the timestamp");
            }
            exposition.put_detail(SampleDetail { time_ms, ..SampleDetail::default() });
            value
        }
    };
    exposition.put_line(series);
    exposition.values.push(value);
    Ok(tail)
}
