//! The functions that are available in rule templates.

use std::collections::BTreeMap;
use std::rc::Rc;

use saturn_model::work;
use saturn_promql::{InvalidDuration, parse_duration, quote};

use super::Parameter::{Any, Sample, Samples, Text};
use super::strings::{WordRest, escape_query, regex, strip_domain, strip_port, title};
use super::{Function, fixed, numbers, text, variadic};
use crate::template::value::{ListKind, MapKind, TextKind, Value};

pub(in crate::template) const FUNCTIONS: &[Function] = &[
    fixed("query", &[Text], |outside, values| outside.query(text(&values[0]))),
    fixed("first", &[Samples], |_, values| match &values[0] {
        Value::List(samples) if !samples.items.is_empty() => Ok(samples.items[0].clone()),
        _ => Err("first() called on vector with no elements".into()),
    }),
    fixed("label", &[Text, Sample], |_, values| label(&values[1], text(&values[0]))),
    fixed("value", &[Sample], |_, values| sample_field(&values[0], "Value")),
    fixed("strvalue", &[Sample], |_, values| label(&values[0], "__value__")),
    fixed("sortByLabel", &[Text, Samples], |_, values| sort_by_label(&values[1], text(&values[0]))),
    variadic("args", &[], Any, |_, values| {
        let entry = |(index, value): (usize, &Value)| (Rc::from(format!("arg{index}")), value.clone());
        Value::map(MapKind::Values, values.iter().enumerate().map(entry).collect::<BTreeMap<_, _>>())
    }),
    fixed("humanize", &[Any], |_, values| humanized(&values[0], numbers::humanize)),
    fixed("humanize1024", &[Any], |_, values| humanized(&values[0], numbers::humanize_1024)),
    fixed("humanizeDuration", &[Any], |_, values| humanized(&values[0], numbers::humanize_duration)),
    fixed("humanizePercentage", &[Any], |_, values| humanized(&values[0], numbers::humanize_percentage)),
    fixed("humanizeTimestamp", &[Any], |_, values| {
        numbers::humanize_timestamp(numbers::to_float(&values[0])?).map(Value::text)
    }),
    fixed("title", &[Text], |_, values| Ok(Value::text(title(text(&values[0]), WordRest::Kept)))),
    fixed("toUpper", &[Text], |_, values| Ok(Value::text(text(&values[0]).to_uppercase()))),
    fixed("toLower", &[Text], |_, values| Ok(Value::text(text(&values[0]).to_lowercase()))),
    MATCH,
    REPLACE,
    SAFE_HTML,
    fixed("stripPort", &[Text], |_, values| Ok(Value::text(strip_port(text(&values[0]))))),
    fixed("stripDomain", &[Text], |_, values| Ok(Value::text(strip_domain(text(&values[0]))))),
    fixed("graphLink", &[Text], |_, values| Ok(link(text(&values[0]), 0))),
    fixed("tableLink", &[Text], |_, values| Ok(link(text(&values[0]), 1))),
    fixed("externalURL", &[], |outside, _| Ok(Value::text(outside.external_url()))),
    fixed("pathPrefix", &[], |outside, _| Ok(Value::text(path(outside.external_url())))),
    fixed("urlQueryEscape", &[Text], |_, values| Ok(Value::text(escape_query(text(&values[0]))))),
    fixed("now", &[], |outside, _| Ok(Value::Float(seconds(outside.now())))),
    fixed("toTime", &[Any], |_, values| numbers::to_time(numbers::to_float(&values[0])?).map(Value::Time)),
    fixed("toDuration", &[Any], |_, values| Ok(numbers::to_duration(numbers::to_float(&values[0])?))),
    fixed("parseDuration", &[Text], |_, values| {
        let text = text(&values[0]);
        let (sign, magnitude) = text.strip_prefix('-').map_or((1, text), |magnitude| (-1, magnitude));
        let milliseconds = parse_duration(magnitude).map_err(|error| duration_error(magnitude, &error))?;
        Ok(Value::Float(seconds(sign * milliseconds)))
    }),
];

/// `match`: whether a regular expression matches anywhere in a string.
pub(super) const MATCH: Function = fixed("match", &[Text, Text], |outside, values| {
    let text_of = text(&values[1]);
    Ok(Value::Bool(regex(outside.meter(), text(&values[0]), text_of)?.is_match(text_of)))
});

pub(super) const REPLACE: Function = fixed("reReplaceAll", &[Text, Text, Text], |outside, values| {
    let [pattern, replacement, original] = [0, 1, 2].map(|index| text(&values[index]));
    let regex = regex(outside.meter(), pattern, original).map_err(|error| {
        let quoted = if pattern.contains('`') { quote(pattern) } else { format!("`{pattern}`") };
        format!("regexp: Compile({quoted}): {error}")
    })?;
    let mut matches: usize = 0;
    for found in regex.find_iter(original) {
        // The search for each match may read the whole rest of the text.
        work::charge_steps(regex.typical_steps(&original[found.start()..]) / 4)
            .map_err(|error| error.to_string())?;
        matches += 1;
    }
    // Each match can grow the output by the replacement and by the capture groups that it references.
    let longest = replacement.len().saturating_mul(1 + original.len() / matches.max(1));
    outside.meter().charge(matches.saturating_mul(longest) / 64)?;
    Ok(Value::text(regex.replace_all(original, replacement)))
});

pub(super) const SAFE_HTML: Function =
    fixed("safeHtml", &[Text], |_, values| Ok(Value::Text(TextKind::Html, text(&values[0]).into())));

#[expect(clippy::cast_precision_loss, reason = "as in Prometheus")]
fn seconds(milliseconds: i64) -> f64 {
    milliseconds as f64 / 1000.0
}

/// Builds Prometheus's error for an invalid duration, in which the unit is everything between two numbers,
/// including punctuation.
fn duration_error(text: &str, error: &InvalidDuration) -> String {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let unit = &rest[..rest.find(is_digit).unwrap_or(rest.len())];
    match error {
        InvalidDuration::Malformed { .. }
            if rest.len() < text.len() && unit.contains(|c: char| !c.is_alphabetic()) =>
        {
            format!("unknown unit {} in duration {}", quote(unit), quote(text))
        }
        _ => error.to_string(),
    }
}

fn humanized(value: &Value, write: fn(f64) -> String) -> Result<Value, String> {
    Ok(Value::text(write(numbers::to_float(value)?)))
}

fn sample_field(sample: &Value, field: &str) -> Result<Value, String> {
    let Value::Struct(sample) = sample else {
        return Err("runtime error: invalid memory address or nil pointer dereference".into());
    };
    Ok(sample.get(field).cloned().unwrap_or(Value::Missing))
}

fn label(sample: &Value, name: &str) -> Result<Value, String> {
    let Value::Map(labels) = sample_field(sample, "Labels")? else { return Ok(Value::text("")) };
    Ok(labels.get(name))
}

fn sort_by_label(samples: &Value, name: &str) -> Result<Value, String> {
    let Value::List(samples) = samples else { return Ok(samples.clone()) };
    let mut keyed = Vec::with_capacity(samples.items.len());
    for sample in &samples.items {
        keyed.push((text(&label(sample, name)?).to_string(), sample.clone()));
    }
    keyed.sort_by(|(left, _), (right, _)| left.cmp(right));
    Ok(Value::flat_list(ListKind::Samples, keyed.into_iter().map(|(_, sample)| sample).collect()))
}

/// The relative URL of an expression's graph or table view.
fn link(expression: &str, tab: u8) -> Value {
    Value::text(format!("/graph?g0.expr={}&g0.tab={tab}", escape_query(expression)))
}

/// The path of a URL.
fn path(url: &str) -> &str {
    let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
    let path = after_scheme.find('/').map_or("", |start| &after_scheme[start..]);
    path.split(['?', '#']).next().unwrap_or(path)
}
