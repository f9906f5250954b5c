//! Template methods of times, durations and notification data.

use std::rc::Rc;

use super::Parameter::{Duration, Text, Texts, Time as AnyTime};
use super::{Function, fixed, text};
use crate::template::print::{sorted_labels, string_method};
use crate::template::time::Time;
use crate::template::value::{IntegerKind, List, ListKind, Map, MapKind, StructKind, Value};

/// Looks up a method on the type of a value.
pub(in crate::template) fn find(receiver: &Value, name: &str) -> Option<&'static Function> {
    let methods = match receiver {
        Value::Time(_) => TIME,
        Value::Integer(IntegerKind::Duration, _) => DURATION,
        Value::Integer(IntegerKind::Month | IntegerKind::Weekday, _) => NAMED_NUMBER,
        Value::Map(map) if map.kind == MapKind::Labels => LABELS,
        Value::List(list) => match list.kind {
            ListKind::Pairs => PAIRS,
            ListKind::Alerts => ALERTS,
            ListKind::Strings => STRINGS,
            _ => return None,
        },
        _ => return None,
    };
    methods.iter().find(|method| method.name == name)
}

const STRING: Function =
    fixed("String", &[], |_, values| Ok(string_method(&values[0]).map_or(Value::Nil, Value::text)));

const NAMED_NUMBER: &[Function] = &[STRING];

const LABELS: &[Function] = &[
    STRING,
    fixed("SortedPairs", &[], |_, values| Ok(sorted_pairs(map(&values[0])))),
    fixed("Names", &[], |_, values| {
        Ok(Value::texts(ListKind::Strings, sorted_labels(map(&values[0])).map(|(name, _)| name.clone())))
    }),
    fixed("Values", &[], |_, values| {
        Ok(Value::texts(ListKind::Strings, sorted_labels(map(&values[0])).map(|(_, value)| text(value))))
    }),
    fixed("Remove", &[Texts], |_, values| {
        let map = map(&values[0]);
        let removed = &list(&values[1]).items;
        let kept =
            map.entries.iter().filter(|(name, _)| !removed.iter().any(|removed| text(removed) == &***name));
        Ok(Value::labels(map.kind, kept.map(|(name, value)| (&**name, text(value)))))
    }),
];

const PAIRS: &[Function] = &[
    STRING,
    fixed("Names", &[], |_, values| Ok(column(&values[0], "Name"))),
    fixed("Values", &[], |_, values| Ok(column(&values[0], "Value"))),
];

const ALERTS: &[Function] = &[
    fixed("Firing", &[], |_, values| Ok(with_status(&values[0], "firing"))),
    fixed("Resolved", &[], |_, values| Ok(with_status(&values[0], "resolved"))),
];

const STRINGS: &[Function] = &[fixed("Join", &[Text], |_, values| {
    let texts: Vec<&str> = list(&values[0]).items.iter().map(text).collect();
    Ok(Value::text(texts.join(text(&values[1]))))
})];

const DURATION: &[Function] = &[
    STRING,
    fixed("Hours", &[], |_, values| Ok(Value::Float(in_units(&values[0], 3_600_000_000_000)))),
    fixed("Minutes", &[], |_, values| Ok(Value::Float(in_units(&values[0], 60_000_000_000)))),
    fixed("Seconds", &[], |_, values| Ok(Value::Float(in_units(&values[0], 1_000_000_000)))),
    fixed("Milliseconds", &[], |_, values| Ok(int64(nanoseconds(&values[0]) / 1_000_000))),
    fixed("Microseconds", &[], |_, values| Ok(int64(nanoseconds(&values[0]) / 1_000))),
    fixed("Nanoseconds", &[], |_, values| Ok(int64(nanoseconds(&values[0])))),
    fixed("Abs", &[], |_, values| Ok(duration(nanoseconds(&values[0]).saturating_abs()))),
    fixed("Truncate", &[Duration], |_, values| {
        let (value, unit) = (nanoseconds(&values[0]), nanoseconds(&values[1]));
        Ok(duration(if unit <= 0 { value } else { value - value % unit }))
    }),
    fixed("Round", &[Duration], |_, values| Ok(duration(round(&values[0], &values[1])))),
];

const TIME: &[Function] = &[
    STRING,
    fixed("Format", &[Text], |_, values| Ok(Value::text(time(&values[0]).format(text(&values[1]))))),
    fixed("IsZero", &[], |_, values| Ok(Value::Bool(time(&values[0]).is_zero()))),
    fixed("Unix", &[], |_, values| Ok(unix_time(&values[0], 1_000_000_000))),
    fixed("UnixMilli", &[], |_, values| Ok(unix_time(&values[0], 1_000_000))),
    fixed("UnixMicro", &[], |_, values| Ok(unix_time(&values[0], 1_000))),
    fixed("UnixNano", &[], |_, values| Ok(unix_time(&values[0], 1))),
    fixed("Add", &[Duration], |_, values| Ok(Value::Time(time(&values[0]).add(nanoseconds(&values[1]))))),
    fixed("Sub", &[AnyTime], |_, values| {
        let difference = time(&values[0]).nanoseconds() - time(&values[1]).nanoseconds();
        let nearest = if difference < 0 { i64::MIN } else { i64::MAX };
        Ok(duration(i64::try_from(difference).unwrap_or(nearest)))
    }),
    fixed("Before", &[AnyTime], |_, values| {
        Ok(Value::Bool(time(&values[0]).nanoseconds() < time(&values[1]).nanoseconds()))
    }),
    fixed("After", &[AnyTime], |_, values| {
        Ok(Value::Bool(time(&values[0]).nanoseconds() > time(&values[1]).nanoseconds()))
    }),
    fixed("Equal", &[AnyTime], |_, values| {
        Ok(Value::Bool(time(&values[0]).nanoseconds() == time(&values[1]).nanoseconds()))
    }),
    fixed("UTC", &[], |_, values| time(&values[0]).in_zone("UTC").map(Value::Time)),
    fixed("Local", &[], |_, values| time(&values[0]).in_zone("UTC").map(Value::Time)),
    fixed("Year", &[], |_, values| Ok(part(&values[0], "Year", IntegerKind::Int))),
    fixed("Month", &[], |_, values| Ok(part(&values[0], "Month", IntegerKind::Month))),
    fixed("Day", &[], |_, values| Ok(part(&values[0], "Day", IntegerKind::Int))),
    fixed("Hour", &[], |_, values| Ok(part(&values[0], "Hour", IntegerKind::Int))),
    fixed("Minute", &[], |_, values| Ok(part(&values[0], "Minute", IntegerKind::Int))),
    fixed("Second", &[], |_, values| Ok(part(&values[0], "Second", IntegerKind::Int))),
    fixed("Nanosecond", &[], |_, values| Ok(part(&values[0], "Nanosecond", IntegerKind::Int))),
    fixed("Weekday", &[], |_, values| Ok(part(&values[0], "Weekday", IntegerKind::Weekday))),
    fixed("YearDay", &[], |_, values| Ok(part(&values[0], "YearDay", IntegerKind::Int))),
];

/// Panic message for a type mismatch, which `find` or the parameter check has already ruled out.
const CHECKED: &str = "the type was checked before the call";

fn map(value: &Value) -> &Map {
    if let Value::Map(map) = value { map } else { unreachable!("{CHECKED}") }
}

fn list(value: &Value) -> &List {
    if let Value::List(list) = value { list } else { unreachable!("{CHECKED}") }
}

fn time(value: &Value) -> &Time {
    if let Value::Time(time) = value { time } else { unreachable!("{CHECKED}") }
}

fn nanoseconds(value: &Value) -> i64 {
    if let Value::Integer(_, number) = value { *number } else { unreachable!("{CHECKED}") }
}

fn duration(nanoseconds: i64) -> Value {
    Value::Integer(IntegerKind::Duration, nanoseconds)
}

fn int64(number: i64) -> Value {
    Value::Integer(IntegerKind::Int64, number)
}

/// Converts a duration to a float in a larger unit. As in Go, whole units and the remainder are converted
/// separately.
#[expect(clippy::cast_precision_loss, reason = "as in Go")]
fn in_units(value: &Value, unit: i64) -> f64 {
    let nanoseconds = nanoseconds(value);
    (nanoseconds / unit) as f64 + (nanoseconds % unit) as f64 / unit as f64
}

/// Rounds to the nearest multiple of `unit`, with halves rounded away from zero.
fn round(value: &Value, unit: &Value) -> i64 {
    let (value, unit) = (i128::from(nanoseconds(value)), i128::from(nanoseconds(unit)));
    let magnitude = if unit <= 0 { value.abs() } else { (value.abs() + unit / 2) / unit * unit };
    let nearest = if value < 0 { i64::MIN } else { i64::MAX };
    i64::try_from(value.signum() * magnitude).unwrap_or(nearest)
}

/// The time since the Unix epoch, in units of `unit` nanoseconds.
fn unix_time(value: &Value, unit: i128) -> Value {
    int64(i64::try_from(time(value).nanoseconds().div_euclid(unit)).unwrap_or(i64::MIN))
}

fn part(value: &Value, name: &str, kind: IntegerKind) -> Value {
    Value::Integer(kind, time(value).part(name).unwrap_or_default())
}

fn sorted_pairs(map: &Map) -> Value {
    let pair = |(name, value): (&Rc<str>, &Value)| {
        Value::structure(
            StructKind::Pair,
            vec![("Name", Value::text(name.clone())), ("Value", value.clone())],
        )
    };
    Value::flat_list(ListKind::Pairs, sorted_labels(map).map(pair).collect())
}

/// Extracts the names or the values from a list of pairs.
fn column(pairs: &Value, field: &str) -> Value {
    let cell = |pair: &Value| {
        let Value::Struct(pair) = pair else { return None };
        pair.get(field).map(|value| text(value).to_string())
    };
    Value::texts(ListKind::Strings, list(pairs).items.iter().filter_map(cell))
}

fn with_status(alerts: &Value, status: &str) -> Value {
    let has_status = |alert: &&Value| {
        let Value::Struct(alert) = alert else { return false };
        alert.get("Status").is_some_and(|value| text(value) == status)
    };
    Value::flat_list(
        ListKind::FilteredAlerts,
        list(alerts).items.iter().filter(has_status).cloned().collect(),
    )
}
