//! Converts MetricsQL's binary operators and literals.

use saturn_promql::format_duration;

use super::fragment::{Converted, Failure, Fragment, QueryKind, Shape};

pub(super) const POWER_PRECEDENCE: u8 = 7;

pub(super) fn precedence(operator: &str) -> Option<u8> {
    Some(match operator.to_ascii_lowercase().as_str() {
        "default" => 0,
        "if" | "ifnot" => 1,
        "or" => 2,
        "and" | "unless" => 3,
        "==" | "!=" | ">" | "<" | ">=" | "<=" | "</" | ">/" => 4,
        "+" | "-" => 5,
        "*" | "/" | "%" | "atan2" => 6,
        "^" => POWER_PRECEDENCE,
        _ => return None,
    })
}

/// In arithmetic and comparisons, MetricsQL matches a single series without labels with all series.
pub(super) fn implicit_matching(left: &Fragment, operator: &str, right: &Fragment) -> &'static str {
    match (left.shape, right.shape) {
        _ if precedence(operator) < precedence("==") => "",
        (Shape::Selector(_) | Shape::Vector | Shape::Matrix, Shape::Total) => " on () group_left ()",
        (Shape::Total, Shape::Selector(_) | Shape::Vector | Shape::Matrix) => " on () group_right ()",
        _ => "",
    }
}

/// `modifiers` is empty, or a text such as ` on (job)`.
pub(super) fn binary(
    left: &Fragment,
    operator: &str,
    modifiers: &str,
    right: &Fragment,
    kind: QueryKind,
) -> Converted {
    let vector_shape =
        if left.has_no_labels() && right.has_no_labels() { Shape::Total } else { Shape::Vector };
    match operator.to_ascii_lowercase().as_str() {
        "default" if right.has_no_labels() && modifiers.is_empty() => with_default(left, right, kind),
        "default" => Err(Failure::Unsupported("default with anything but a single value".into())),
        name @ ("if" | "ifnot") => {
            let operator = if name == "if" { "and" } else { "unless" };
            let modifiers = if modifiers.is_empty() && right.has_no_labels() { " on ()" } else { modifiers };
            Fragment::new(
                vector_shape,
                format!("({}) {operator}{modifiers} ({})", left.vector(), right.vector()),
            )
        }
        "and" | "or" | "unless" => {
            Fragment::new(vector_shape, format!("{} {operator}{modifiers} {}", left.vector(), right.vector()))
        }
        _ => {
            let shape = match (left.shape, right.shape) {
                (Shape::Scalar, Shape::Scalar) => Shape::Scalar,
                (Shape::Scalar | Shape::Unknown, Shape::Scalar | Shape::Unknown) => Shape::Unknown,
                _ => vector_shape,
            };
            Fragment::new(shape, format!("{} {operator}{modifiers} {}", left.instant(), right.instant()))
        }
    }
}

/// Fills the gaps of each series. Without any series, the result is the value itself.
fn with_default(series: &Fragment, value: &Fragment, kind: QueryKind) -> Converted {
    let present = series.without_nan()?.text;
    if series.has_no_labels() {
        return Fragment::new(Shape::Total, format!("{present} or {}", value.vector()));
    }

    let all = match kind {
        QueryKind::Instant => format!("({}) ^ 0", series.vector()),
        QueryKind::Range => format!("present_over_time({})", series.whole_range()),
    };
    // Both sides must lack the metric name to form the same series.
    let text = format!("({present}) * 1 or {all} * ({}) or on () {}", value.scalar(), value.vector());
    Fragment::new(Shape::Vector, text)
}

/// Converts `2Ki` and `1.5h`. Returns `None` for anything else.
pub(super) fn literal(token: &str) -> Option<String> {
    let (number, suffix) = token.split_at(token.find(|c: char| c.is_ascii_alphabetic())?);
    let value: f64 = number.parse().ok()?;

    for (prefix, power) in ["K", "M", "G", "T"].into_iter().zip(1..) {
        match suffix.strip_prefix(prefix) {
            Some("" | "B") => return Some((value * 1000_f64.powi(power)).to_string()),
            Some("i" | "iB") => return Some((value * 1024_f64.powi(power)).to_string()),
            _ => {}
        }
    }

    let units = [("s", 1e3), ("m", 6e4), ("h", 3.6e6), ("d", 8.64e7), ("w", 6.048e8)];
    let (_, unit_ms) = units.into_iter().find(|(unit, _)| *unit == suffix && number.contains('.'))?;
    Some(format_duration(format!("{:.0}", value * unit_ms).parse().ok()?))
}

/// Converts a duration in square brackets, where `5i` means five steps.
pub(super) fn duration(text: &str) -> String {
    match text.strip_suffix('i').filter(|steps| steps.parse::<f64>().is_ok()) {
        Some("1") => "$__interval".to_owned(),
        Some(steps) => format!("{steps} * $__interval"),
        None => literal(text).unwrap_or_else(|| text.to_owned()),
    }
}
