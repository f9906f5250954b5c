//! The sort functions `sort`, `sort_desc`, `sort_by_label` and `sort_by_label_desc`.
//!
//! The order of series is significant only in instant queries. Results of range queries are always ordered by
//! labels.

use std::cmp::Ordering;

use saturn_model::Labels;

use crate::eval::base::block::{Block, Series};

/// How series are ordered.
#[derive(Clone, Debug)]
pub(super) enum Order {
    /// By value.
    Ascending,
    /// By value, largest first.
    Descending,
    /// By these labels in turn, and then by the full label set.
    ByLabels(Vec<String>),
    /// The reverse of `ByLabels`.
    ByLabelsDescending(Vec<String>),
}

/// Sorts the series of a block that has one step.
pub(super) fn sort_series(block: &mut Block, order: &Order) {
    let value = |series: &Series| series.row.float(0).unwrap_or(f64::NAN);
    block.series.sort_by(|a, b| match order {
        Order::Ascending => ascending(value(a), value(b)),
        Order::Descending => descending(value(a), value(b)),
        Order::ByLabels(names) => by_labels(&a.name.labels, &b.name.labels, names),
        Order::ByLabelsDescending(names) => by_labels(&b.name.labels, &a.name.labels, names),
    });
}

/// Ascending, NaN last.
fn ascending(a: f64, b: f64) -> Ordering {
    a.is_nan().cmp(&b.is_nan()).then_with(|| a.partial_cmp(&b).unwrap_or(Ordering::Equal))
}

/// Descending, NaN last.
fn descending(a: f64, b: f64) -> Ordering {
    a.is_nan().cmp(&b.is_nan()).then_with(|| b.partial_cmp(&a).unwrap_or(Ordering::Equal))
}

fn by_labels(a: &Labels, b: &Labels, names: &[String]) -> Ordering {
    let value = |labels: &Labels, name: &str| labels.get(name).unwrap_or("").to_owned();
    names
        .iter()
        .map(|name| natural_order(&value(a, name), &value(b, name)))
        .find(|order| order.is_ne())
        .unwrap_or_else(|| a.cmp(b))
}

/// Natural sort order, in which `a2` comes before `a10` because runs of digits are compared as numbers.
/// Source: the Go package `facette/natsort`.
fn natural_order(a: &str, b: &str) -> Ordering {
    let (mut left, mut right) = (chunks(a), chunks(b));
    loop {
        match (left.next(), right.next()) {
            (None, None) => return Ordering::Equal,
            (None, Some(_)) => return Ordering::Less,
            (Some(_), None) => return Ordering::Greater,
            (Some(a), Some(b)) if a == b => {}
            (Some(a), Some(b)) => {
                return match (a.parse::<i64>(), b.parse::<i64>()) {
                    (Ok(a_number), Ok(b_number)) if a_number != b_number => a_number.cmp(&b_number),
                    (Ok(_), Ok(_)) => continue,
                    _ => a.cmp(b),
                };
            }
        }
    }
}

/// Splits a string into runs of digits and runs of other characters.
fn chunks(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let digits = rest.chars().next()?.is_ascii_digit();
        let end = rest.find(|c: char| c.is_ascii_digit() != digits).unwrap_or(rest.len());
        let (chunk, after) = rest.split_at(end);
        rest = after;
        Some(chunk)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_are_compared_numerically() {
        let mut texts = ["a10", "a2", "b", "a", "a2b", "10", "9"];
        texts.sort_by(|a, b| natural_order(a, b));
        assert_eq!(texts, ["9", "10", "a", "a2", "a2b", "a10", "b"]);
    }
}
