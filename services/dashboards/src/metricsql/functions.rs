//! Converts calls of functions and aggregations.

use saturn_promql::ast::ValueType;
use saturn_promql::{Function, function_named};

use super::fragment::{Converted, Failure, Fragment, QueryKind, Shape};
use crate::lexer::has_variable;

const AGGREGATIONS: [&str; 8] = ["sum", "avg", "count", "min", "max", "group", "stddev", "stdvar"];
const AGGREGATIONS_WITH_PARAMETER: [&str; 6] =
    ["topk", "bottomk", "quantile", "limitk", "limit_ratio", "count_values"];
/// Functions that have another name in PromQL.
const RENAMED: [(&str, &str); 13] = [
    ("changes_prometheus", "changes"),
    ("decreases_over_time", "resets"),
    ("default_rollup", "last_over_time"),
    ("delta_prometheus", "delta"),
    ("increase_prometheus", "increase"),
    ("increase_pure", "increase"),
    ("rate_prometheus", "rate"),
    ("sort_by_label_numeric", "sort_by_label"),
    ("sort_by_label_numeric_desc", "sort_by_label_desc"),
    ("tfirst_over_time", "ts_of_first_over_time"),
    ("tlast_over_time", "ts_of_last_over_time"),
    ("tmax_over_time", "ts_of_max_over_time"),
    ("tmin_over_time", "ts_of_min_over_time"),
];
/// A temporary label that keeps the operands of `or` apart.
const OPERAND: &str = r#""__operand__""#;

/// A call whose arguments have been converted.
#[derive(Default)]
pub(super) struct Call<'a> {
    pub(super) name: &'a str,
    pub(super) args: Vec<Fragment>,
    /// A text such as ` by (job)` before the arguments.
    pub(super) leading: String,
    /// Such a text after them.
    pub(super) trailing: String,
}

impl Call<'_> {
    pub(super) fn convert(&self, kind: QueryKind) -> Converted {
        let lowercase = self.name.to_ascii_lowercase();
        let renamed = RENAMED.iter().find(|(old, _)| *old == lowercase);
        let name = renamed.map_or(lowercase.as_str(), |(_, new)| new);

        match &self.args[..] {
            args if has_variable(name) => {
                let args: Vec<_> = args.iter().map(|arg| arg.text.clone()).collect();
                Fragment::new(Shape::Unknown, self.format(self.name, &args))
            }
            _ if AGGREGATIONS.contains(&name) => self.aggregation(self.name, &[self.all_series()?]),
            _ if name == "median" => self.aggregation("quantile", &["0.5".into(), self.all_series()?]),
            [parameter, series] if AGGREGATIONS_WITH_PARAMETER.contains(&name) => {
                Fragment::new(Shape::Vector, self.format(self.name, &[parameter.scalar(), series.vector()]))
            }
            _ if AGGREGATIONS_WITH_PARAMETER.contains(&name) => Err(Failure::Unreadable),
            _ if !self.grouping().is_empty() => Err(self.unsupported()),
            _ => match function_named(name) {
                Some(function) => self.promql_function(function),
                None => self.metricsql_function(name, kind),
            },
        }
    }

    fn grouping(&self) -> String {
        format!("{}{}", self.leading, self.trailing).to_ascii_lowercase()
    }

    fn format(&self, name: &str, args: &[String]) -> String {
        let space = if self.leading.is_empty() { "" } else { " " };
        format!("{name}{}{space}({}){}", self.leading, args.join(", "), self.trailing)
    }

    fn unsupported(&self) -> Failure {
        Failure::Unsupported(format!("this use of {}", self.name))
    }

    fn aggregation(&self, name: &str, args: &[String]) -> Converted {
        let shape = if self.grouping().is_empty() { Shape::Total } else { Shape::Vector };
        Fragment::new(shape, self.format(name, args))
    }

    /// The series of all arguments of an aggregation, even those with equal labels.
    fn all_series(&self) -> Result<String, Failure> {
        if let [only] = &self.args[..] {
            return Ok(only.vector());
        }
        if self.grouping().starts_with(" without") {
            return Err(self.unsupported());
        }
        let numbered = self.args.iter().zip(1..);
        let operands =
            numbered.map(|(arg, number)| set_label(&arg.vector(), OPERAND, &format!("\"{number}\"")));
        Ok(Vec::from_iter(operands).join(" or "))
    }

    fn promql_function(&self, function: &Function) -> Converted {
        let name = function.name;
        if let ("increase", [counter]) = (name, &self.args[..])
            && counter.lacks_range()
        {
            // A single step may have too few samples.
            let rate = format!("rate({})", counter.matrix("$__rate_interval")?);
            return Fragment::new(Shape::Vector, format!("({rate} * $__interval_ms / 1000)"));
        }

        let mut args = Vec::new();
        for (index, arg) in self.args.iter().enumerate() {
            args.push(match function.args.get(index).or(function.args.last()) {
                Some(ValueType::Matrix) if arg.lacks_range() => {
                    arg.matrix(implicit_range(name).ok_or_else(|| self.unsupported())?)?
                }
                Some(ValueType::Vector) if name == "timestamp" && arg.shape == Shape::Matrix => {
                    return Fragment::new(Shape::Vector, format!("ts_of_last_over_time({})", arg.text));
                }
                Some(ValueType::Vector) => arg.vector(),
                Some(ValueType::Scalar) => arg.scalar(),
                _ => arg.text.clone(),
            });
        }

        let shape = match function.returns {
            ValueType::Scalar => Shape::Scalar,
            _ if !name.starts_with("label_") && self.args.iter().all(Fragment::has_no_labels) => Shape::Total,
            _ => Shape::Vector,
        };
        Fragment::new(shape, self.format(name, &args))
    }

    fn metricsql_function(&self, name: &str, kind: QueryKind) -> Converted {
        let (family, member) = name.split_once('_').unwrap_or((name, ""));
        let text = match (family, member, &self.args[..]) {
            ("union", "", [_, ..]) => {
                // `or` alone would not compare metric names.
                let operands =
                    self.args.iter().map(|arg| copy_label(&arg.vector(), r#""__name__""#, OPERAND));
                delete_label(&Vec::from_iter(operands).join(" or "), OPERAND)
            }
            ("alias", "", [series, name]) => set_label(&series.vector(), r#""__name__""#, &name.text),
            ("label", _, [series, args @ ..]) => return self.label_function(member, series, args),
            ("median", "over_time", [series]) => {
                format!("quantile_over_time(0.5, {})", series.matrix("$__interval")?)
            }
            ("range", "over_time", [series]) => {
                format!("(max_over_time({0}) - min_over_time({0}))", series.matrix("$__interval")?)
            }
            ("range", "quantile", [rank, series]) => {
                over_graph(&format!("quantile_over_time({}, ", rank.scalar()), series, kind)?
            }
            ("range", _, [series]) => over_graph(&self.statistic(member)?, series, kind)?,
            ("topk" | "bottomk", _, [count, series]) => {
                let rank = over_graph(&self.statistic(member)?, series, kind)?;
                format!("(({}) and {family}({}, {rank}))", series.vector(), count.scalar())
            }
            _ => return Err(Failure::Unsupported(format!("the function {}", self.name))),
        };
        let is_total = family == "range" && self.args.iter().all(Fragment::has_no_labels);
        Fragment::new(if is_total { Shape::Total } else { Shape::Vector }, text)
    }

    /// The start of the call that computes the statistic of a function such as `range_max` or `topk_max`.
    fn statistic(&self, name: &str) -> Result<String, Failure> {
        match name {
            "avg" | "min" | "max" | "sum" | "first" | "last" => Ok(format!("{name}_over_time(")),
            "median" => Ok("quantile_over_time(0.5, ".into()),
            _ => Err(self.unsupported()),
        }
    }

    fn label_function(&self, action: &str, series: &Fragment, args: &[Fragment]) -> Converted {
        if args.is_empty() || args.iter().any(|arg| arg.shape != Shape::String) {
            return Err(self.unsupported());
        }
        let args: Vec<&str> = args.iter().map(|arg| arg.text.as_str()).collect();
        if action == "keep" {
            return Fragment::new(
                Shape::Vector,
                format!("sum by ({}) ({})", args.join(", "), series.vector()),
            );
        }

        let mut result = series.clone();
        for step in args.chunks(if action == "del" { 1 } else { 2 }) {
            let series = result.vector();
            let text = match (action, step) {
                ("del", [name]) => delete_label(&series, name),
                ("set", [name, value]) => set_label(&series, name, value),
                ("move", [from, to]) if from != to => delete_label(&copy_label(&series, from, to), from),
                ("copy" | "move", [from, to]) => copy_label(&series, from, to),
                _ => return Err(self.unsupported()),
            };
            result = Fragment::new(Shape::Vector, text)?;
        }
        Ok(result)
    }
}

/// The range of a function that is given none. Functions such as `changes` also read the sample before it in
/// MetricsQL, so no range is equivalent.
fn implicit_range(function: &str) -> Option<&'static str> {
    match function {
        "rate" | "irate" | "deriv" | "idelta" => Some("$__rate_interval"),
        _ => function.ends_with("_over_time").then_some("$__interval"),
    }
}

/// Completes a call with the values of all steps. An instant query has only one.
fn over_graph(call: &str, series: &Fragment, kind: QueryKind) -> Result<String, Failure> {
    Ok(match kind {
        QueryKind::Instant => format!("({})", series.vector()),
        QueryKind::Range => format!("{call}{})", series.without_nan()?.whole_range()),
    })
}

fn set_label(series: &str, name: &str, value: &str) -> String {
    format!(r#"label_replace({series}, {name}, {value}, "", "")"#)
}

fn delete_label(series: &str, name: &str) -> String {
    set_label(series, name, r#""""#)
}

fn copy_label(series: &str, from: &str, to: &str) -> String {
    format!(r#"label_replace({series}, {to}, "$1", {from}, "(.+)")"#)
}
