//! Converts OTLP attributes to strings: numbers as JavaScript formats them, lists and maps as JSON, and bytes
//! as base64.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use crate::decoders::message::FieldValue;
use crate::decoders::points::{ItemError, utf8};

/// Maximum nesting depth of lists and maps.
const DEPTH_MAX: usize = 16;
/// Maximum size of a value that is not a string. No label may be this long.
const BYTES_MAX: usize = 256 << 10;
/// Maximum length of the name of a flattened map, which each of its members repeats.
const MAP_NAME_BYTES_MAX: usize = 256;

/// The key and the value of a `KeyValue`.
#[inline]
pub(super) fn read(attribute: FieldValue<'_>) -> Result<(&str, Cow<'_, str>), ItemError> {
    short_strings(attribute.bytes()).map_or_else(|| read_any(attribute), |(key, text)| Ok((key, text.into())))
}

/// Calls `visit` with a `KeyValue` as VictoriaMetrics reads it: each member of a map is an attribute `KEY.MEMBER`, and
/// numbers have no exponent. `parents` are the keys of the enclosing maps.
pub(super) fn flatten(
    attribute: FieldValue<'_>,
    parents: &[&str],
    visit: &mut dyn FnMut(&str, &str) -> Result<(), ItemError>,
) -> Result<(), ItemError> {
    let [key, value] = attribute.get([1, 2])?;
    let [number, map] = value.get([4, 6])?;
    let path = [parents, &[utf8(key.bytes())?]].concat();
    let name = path.join(".");

    if number.is_present() {
        return visit(&name, &number.double().to_string());
    }
    if !map.is_present() {
        return visit(&name, &read(attribute)?.1);
    }
    if path.len() > DEPTH_MAX || name.len() > MAP_NAME_BYTES_MAX || map.bytes().len() > BYTES_MAX {
        return Err("attribute is too large or nested too deeply".into());
    }
    map.each(1, |member| flatten(member, &path, visit))
}

/// The fast path for a short key followed by a short string value, as nearly all attributes are. Their tags
/// and lengths are ASCII, so one UTF-8 check covers both.
#[inline]
fn short_strings(bytes: &[u8]) -> Option<(&str, &str)> {
    let [0x0a, key_len @ ..0x80, ..] = *bytes else { return None };
    let key_end = 2 + usize::from(key_len);
    let [0x12, outer @ ..0x80, 0x0a, inner, ref text @ ..] = *bytes.get(key_end..)? else { return None };
    if usize::from(inner) != text.len() || usize::from(outer) != text.len() + 2 {
        return None;
    }
    let all = std::str::from_utf8(bytes).ok()?;
    Some((&all[2..key_end], &all[key_end + 4..]))
}

fn read_any(attribute: FieldValue<'_>) -> Result<(&str, Cow<'_, str>), ItemError> {
    let [key, value] = attribute.get([1, 2])?;
    let text = match value.get([1, 7])? {
        [FieldValue::Bytes(text, _), _] => utf8(text)?.into(),
        [_, FieldValue::Bytes(bytes, _)] => BASE64_STANDARD.encode(bytes).into(),
        _ if value.bytes().is_empty() => "".into(),
        _ => json(value, 0)?.into(),
    };
    Ok((utf8(key.bytes())?, text))
}

fn json(value: FieldValue<'_>, depth: usize) -> Result<String, ItemError> {
    if depth > DEPTH_MAX || value.bytes().len() > BYTES_MAX {
        return Err("attribute is too large or nested too deeply".into());
    }
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let kinds = (1..).zip(value.get([1, 2, 3, 4, 5, 6, 7])?);
    Ok(match kinds.filter(|(_, item)| item.is_present()).last() {
        None => "null".to_owned(),
        Some((1, text)) => quoted(utf8(text.bytes())?),
        Some((2, flag)) => (flag.number() != 0).to_string(),
        Some((3, whole)) => whole.number().cast_signed().to_string(),
        Some((4, number)) => double(number.double()),
        Some((5, list)) => {
            let mut items = Vec::new();
            list.each(1, |item| json(item, depth + 1).map(|item| items.push(item)))?;
            format!("[{}]", items.join(","))
        }
        Some((6, map)) => {
            let mut members = BTreeMap::new();
            map.each(1, |member| {
                let [key, value] = member.get([1, 2])?;
                members.insert(utf8(key.bytes())?, json(value, depth + 1)?);
                Ok::<_, ItemError>(())
            })?;
            let members: Vec<_> =
                members.iter().map(|(key, value)| format!("{}:{value}", quoted(key))).collect();
            format!("{{{}}}", members.join(","))
        }
        Some((_, bytes)) => quoted(&BASE64_STANDARD.encode(bytes.bytes())),
    })
}

fn double(value: f64) -> String {
    match value.abs() {
        f64::INFINITY => value.to_string().replace("inf", "Infinity"),
        1e21.. => format!("{value:e}").replace('e', "e+"),
        size if 0.0 < size && size < 1e-6 => format!("{value:e}"),
        _ => value.to_string(),
    }
}
