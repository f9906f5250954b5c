//! The table of PromQL functions: names, argument types and arities.
//!
//! The parser and type checker use this table. `eval` implements the functions, except for macros, which
//! `syntax` expands. Source: the `Functions` table in Prometheus's `promql/parser/functions.go`.

/// The types of expressions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// One number.
    Scalar,
    /// One value for each series.
    Vector,
    /// A range of samples for each series.
    Matrix,
    /// A string.
    String,
}

impl ValueType {
    /// The type's name in the PromQL documentation.
    pub fn documented_name(self) -> &'static str {
        match self {
            ValueType::Scalar => "scalar",
            ValueType::Vector => "instant vector",
            ValueType::Matrix => "range vector",
            ValueType::String => "string",
        }
    }

    /// The type's name in the HTTP API.
    pub fn api_name(self) -> &'static str {
        match self {
            ValueType::Scalar => "scalar",
            ValueType::Vector => "vector",
            ValueType::Matrix => "matrix",
            ValueType::String => "string",
        }
    }
}

/// The name and signature of a function.
#[derive(Debug)]
pub struct Function {
    /// The name used in queries.
    pub name: &'static str,
    /// The function's id.
    pub id: FunctionId,
    /// The argument types. In a variadic function, the last one repeats.
    pub args: &'static [ValueType],
    /// Which trailing arguments are optional or repeatable.
    pub variadic: Variadic,
    /// The return type.
    pub returns: ValueType,
}

/// Which trailing arguments of a function are optional or repeatable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variadic {
    /// All arguments must be given.
    No,
    /// The last argument may be omitted, or given up to this many times.
    UpTo(usize),
    /// The last argument may be omitted, or given any number of times.
    Any,
    /// All arguments but the first may be omitted.
    AllButFirst,
}

/// Identifies a PromQL function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are the documentation")]
pub enum FunctionId {
    Abs,
    Absent,
    AbsentOverTime,
    Acos,
    Acosh,
    AnomalyScore,
    Asin,
    Asinh,
    Atan,
    Atanh,
    AvgOverTime,
    Ceil,
    Changes,
    Clamp,
    ClampMax,
    ClampMin,
    Cos,
    Cosh,
    CountOverTime,
    DayOfMonth,
    DayOfWeek,
    DayOfYear,
    DaysInMonth,
    Deg,
    Delta,
    Deriv,
    DoubleExponentialSmoothing,
    End,
    Exp,
    Expected,
    FirstOverTime,
    Floor,
    HistogramAvg,
    HistogramCount,
    HistogramFraction,
    HistogramQuantile,
    HistogramQuantiles,
    HistogramStddev,
    HistogramStdvar,
    HistogramSum,
    Hour,
    Idelta,
    Increase,
    Info,
    Irate,
    LabelJoin,
    LabelReplace,
    LastOverTime,
    Ln,
    Log10,
    Log2,
    MadOverTime,
    MaxOf,
    MaxOverTime,
    MinOf,
    MinOverTime,
    Minute,
    Month,
    OutlierScore,
    Pi,
    PredictLinear,
    PresentOverTime,
    QuantileOverTime,
    Rad,
    Range,
    Rate,
    Resets,
    Round,
    Scalar,
    Sgn,
    Sin,
    Sinh,
    Sort,
    SortByLabel,
    SortByLabelDesc,
    SortDesc,
    Sqrt,
    Start,
    StartTimestamp,
    StddevOverTime,
    StdvarOverTime,
    Step,
    SumOverTime,
    Tan,
    Tanh,
    Time,
    Timestamp,
    TsOfFirstOverTime,
    TsOfLastOverTime,
    TsOfMaxOverTime,
    TsOfMinOverTime,
    Vector,
    Year,
}

/// Looks up a function by name.
pub fn function_named(name: &str) -> Option<&'static Function> {
    let at = FUNCTIONS.binary_search_by(|function| function.name.cmp(name)).ok()?;
    Some(&FUNCTIONS[at])
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

const NONE: &[ValueType] = &[];
const SCALAR: &[ValueType] = &[ValueType::Scalar];
const VECTOR: &[ValueType] = &[ValueType::Vector];
const MATRIX: &[ValueType] = &[ValueType::Matrix];
const SCALAR_SCALAR: &[ValueType] = &[ValueType::Scalar, ValueType::Scalar];
const SCALAR_MATRIX: &[ValueType] = &[ValueType::Scalar, ValueType::Matrix];
const SCALAR_VECTOR: &[ValueType] = &[ValueType::Scalar, ValueType::Vector];
const MATRIX_SCALAR: &[ValueType] = &[ValueType::Matrix, ValueType::Scalar];
const VECTOR_SCALAR: &[ValueType] = &[ValueType::Vector, ValueType::Scalar];
const VECTOR_STRING: &[ValueType] = &[ValueType::Vector, ValueType::String];
const VECTOR_VECTOR: &[ValueType] = &[ValueType::Vector, ValueType::Vector];

/// Defines a function that takes a fixed number of arguments and returns a vector.
const fn fixed(name: &'static str, id: FunctionId, args: &'static [ValueType]) -> Function {
    Function { name, id, args, variadic: Variadic::No, returns: ValueType::Vector }
}

/// Defines a function whose last argument may be omitted or repeated.
const fn variadic(
    name: &'static str,
    id: FunctionId,
    args: &'static [ValueType],
    variadic: Variadic,
) -> Function {
    Function { name, id, args, variadic, returns: ValueType::Vector }
}

/// Defines a function that returns a scalar.
const fn scalar(name: &'static str, id: FunctionId, args: &'static [ValueType]) -> Function {
    Function { name, id, args, variadic: Variadic::No, returns: ValueType::Scalar }
}

/// All functions, sorted by name.
static FUNCTIONS: &[Function] = &[
    fixed("abs", FunctionId::Abs, VECTOR),
    fixed("absent", FunctionId::Absent, VECTOR),
    fixed("absent_over_time", FunctionId::AbsentOverTime, MATRIX),
    fixed("acos", FunctionId::Acos, VECTOR),
    fixed("acosh", FunctionId::Acosh, VECTOR),
    variadic(
        "anomaly_score",
        FunctionId::AnomalyScore,
        &[ValueType::Vector, ValueType::String, ValueType::Scalar],
        Variadic::AllButFirst,
    ),
    fixed("asin", FunctionId::Asin, VECTOR),
    fixed("asinh", FunctionId::Asinh, VECTOR),
    fixed("atan", FunctionId::Atan, VECTOR),
    fixed("atanh", FunctionId::Atanh, VECTOR),
    fixed("avg_over_time", FunctionId::AvgOverTime, MATRIX),
    fixed("ceil", FunctionId::Ceil, VECTOR),
    fixed("changes", FunctionId::Changes, MATRIX),
    fixed("clamp", FunctionId::Clamp, &[ValueType::Vector, ValueType::Scalar, ValueType::Scalar]),
    fixed("clamp_max", FunctionId::ClampMax, VECTOR_SCALAR),
    fixed("clamp_min", FunctionId::ClampMin, VECTOR_SCALAR),
    fixed("cos", FunctionId::Cos, VECTOR),
    fixed("cosh", FunctionId::Cosh, VECTOR),
    fixed("count_over_time", FunctionId::CountOverTime, MATRIX),
    variadic("day_of_month", FunctionId::DayOfMonth, VECTOR, Variadic::UpTo(1)),
    variadic("day_of_week", FunctionId::DayOfWeek, VECTOR, Variadic::UpTo(1)),
    variadic("day_of_year", FunctionId::DayOfYear, VECTOR, Variadic::UpTo(1)),
    variadic("days_in_month", FunctionId::DaysInMonth, VECTOR, Variadic::UpTo(1)),
    fixed("deg", FunctionId::Deg, VECTOR),
    fixed("delta", FunctionId::Delta, MATRIX),
    fixed("deriv", FunctionId::Deriv, MATRIX),
    fixed(
        "double_exponential_smoothing",
        FunctionId::DoubleExponentialSmoothing,
        &[ValueType::Matrix, ValueType::Scalar, ValueType::Scalar],
    ),
    scalar("end", FunctionId::End, NONE),
    fixed("exp", FunctionId::Exp, VECTOR),
    variadic("expected", FunctionId::Expected, VECTOR_STRING, Variadic::AllButFirst),
    fixed("first_over_time", FunctionId::FirstOverTime, MATRIX),
    fixed("floor", FunctionId::Floor, VECTOR),
    fixed("histogram_avg", FunctionId::HistogramAvg, VECTOR),
    fixed("histogram_count", FunctionId::HistogramCount, VECTOR),
    fixed(
        "histogram_fraction",
        FunctionId::HistogramFraction,
        &[ValueType::Scalar, ValueType::Scalar, ValueType::Vector],
    ),
    fixed("histogram_quantile", FunctionId::HistogramQuantile, SCALAR_VECTOR),
    variadic(
        "histogram_quantiles",
        FunctionId::HistogramQuantiles,
        &[ValueType::Vector, ValueType::String, ValueType::Scalar, ValueType::Scalar],
        Variadic::UpTo(9),
    ),
    fixed("histogram_stddev", FunctionId::HistogramStddev, VECTOR),
    fixed("histogram_stdvar", FunctionId::HistogramStdvar, VECTOR),
    fixed("histogram_sum", FunctionId::HistogramSum, VECTOR),
    variadic("hour", FunctionId::Hour, VECTOR, Variadic::UpTo(1)),
    fixed("idelta", FunctionId::Idelta, MATRIX),
    fixed("increase", FunctionId::Increase, MATRIX),
    variadic("info", FunctionId::Info, VECTOR_VECTOR, Variadic::UpTo(1)),
    fixed("irate", FunctionId::Irate, MATRIX),
    variadic(
        "label_join",
        FunctionId::LabelJoin,
        &[ValueType::Vector, ValueType::String, ValueType::String, ValueType::String],
        Variadic::Any,
    ),
    fixed(
        "label_replace",
        FunctionId::LabelReplace,
        &[ValueType::Vector, ValueType::String, ValueType::String, ValueType::String, ValueType::String],
    ),
    fixed("last_over_time", FunctionId::LastOverTime, MATRIX),
    fixed("ln", FunctionId::Ln, VECTOR),
    fixed("log10", FunctionId::Log10, VECTOR),
    fixed("log2", FunctionId::Log2, VECTOR),
    fixed("mad_over_time", FunctionId::MadOverTime, MATRIX),
    scalar("max_of", FunctionId::MaxOf, SCALAR_SCALAR),
    fixed("max_over_time", FunctionId::MaxOverTime, MATRIX),
    scalar("min_of", FunctionId::MinOf, SCALAR_SCALAR),
    fixed("min_over_time", FunctionId::MinOverTime, MATRIX),
    variadic("minute", FunctionId::Minute, VECTOR, Variadic::UpTo(1)),
    variadic("month", FunctionId::Month, VECTOR, Variadic::UpTo(1)),
    variadic("outlier_score", FunctionId::OutlierScore, VECTOR_STRING, Variadic::Any),
    scalar("pi", FunctionId::Pi, NONE),
    fixed("predict_linear", FunctionId::PredictLinear, MATRIX_SCALAR),
    fixed("present_over_time", FunctionId::PresentOverTime, MATRIX),
    fixed("quantile_over_time", FunctionId::QuantileOverTime, SCALAR_MATRIX),
    fixed("rad", FunctionId::Rad, VECTOR),
    scalar("range", FunctionId::Range, NONE),
    fixed("rate", FunctionId::Rate, MATRIX),
    fixed("resets", FunctionId::Resets, MATRIX),
    variadic("round", FunctionId::Round, VECTOR_SCALAR, Variadic::UpTo(1)),
    scalar("scalar", FunctionId::Scalar, VECTOR),
    fixed("sgn", FunctionId::Sgn, VECTOR),
    fixed("sin", FunctionId::Sin, VECTOR),
    fixed("sinh", FunctionId::Sinh, VECTOR),
    fixed("sort", FunctionId::Sort, VECTOR),
    variadic("sort_by_label", FunctionId::SortByLabel, VECTOR_STRING, Variadic::Any),
    variadic("sort_by_label_desc", FunctionId::SortByLabelDesc, VECTOR_STRING, Variadic::Any),
    fixed("sort_desc", FunctionId::SortDesc, VECTOR),
    fixed("sqrt", FunctionId::Sqrt, VECTOR),
    scalar("start", FunctionId::Start, NONE),
    fixed("start_timestamp", FunctionId::StartTimestamp, VECTOR),
    fixed("stddev_over_time", FunctionId::StddevOverTime, MATRIX),
    fixed("stdvar_over_time", FunctionId::StdvarOverTime, MATRIX),
    scalar("step", FunctionId::Step, NONE),
    fixed("sum_over_time", FunctionId::SumOverTime, MATRIX),
    fixed("tan", FunctionId::Tan, VECTOR),
    fixed("tanh", FunctionId::Tanh, VECTOR),
    scalar("time", FunctionId::Time, NONE),
    fixed("timestamp", FunctionId::Timestamp, VECTOR),
    fixed("ts_of_first_over_time", FunctionId::TsOfFirstOverTime, MATRIX),
    fixed("ts_of_last_over_time", FunctionId::TsOfLastOverTime, MATRIX),
    fixed("ts_of_max_over_time", FunctionId::TsOfMaxOverTime, MATRIX),
    fixed("ts_of_min_over_time", FunctionId::TsOfMinOverTime, MATRIX),
    fixed("vector", FunctionId::Vector, SCALAR),
    variadic("year", FunctionId::Year, VECTOR, Variadic::UpTo(1)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted() {
        assert!(FUNCTIONS.is_sorted_by(|a, b| a.name < b.name));
        assert!(function_named("rate").is_some());
        assert!(function_named("holt_winters").is_none());
    }
}
