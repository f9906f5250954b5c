//! Tests that deliberately expensive queries are rejected, or evaluated within the memory limit, using little
//! CPU.

use std::sync::Arc;

use saturn_model::{Labels, SeriesColumns, TimestampMs};
use saturn_promql::{
    EvalError, EvalParams, ParseLimits, Queryable, SelectorRequest, SourceError, evaluate, parse,
    parse_with_limits,
};

/// Maximum CPU time for a rejection. Quadratic behaviour would take many seconds on any machine.
const CPU_MS_MAX: f64 = 250.0;

/// The CPU time that this thread has used, in milliseconds.
fn cpu_ms() -> f64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let ns: f64 = text.split(' ').next().and_then(|ns| ns.parse().ok()).expect("nanoseconds on the CPU");
    ns / 1e6
}

/// Runs `f` and asserts that it is cheap. A slow run is repeated and the fastest counts, because other load
/// may have disturbed it.
fn assert_cheap<T>(description: &str, f: impl Fn() -> T) -> T {
    let mut quickest = f64::MAX;
    for _ in 0..20 {
        let begin = cpu_ms();
        let result = f();
        quickest = quickest.min(cpu_ms() - begin);
        if quickest <= CPU_MS_MAX {
            return result;
        }
    }
    panic!("{description} took {quickest} ms of CPU");
}

/// The hostile queries, each with a word of the error that is expected when the length limit is raised.
fn hostile_queries() -> Vec<(&'static str, String, &'static str)> {
    vec![
        ("100,000 parentheses", format!("{}1{}", "(".repeat(100_000), ")".repeat(100_000)), "nest"),
        ("100,000 open parentheses", "(".repeat(100_000), "nest"),
        ("10,000 minuses", format!("{}1", "-".repeat(10_000)), "nest"),
        ("10,000 powers", format!("1{}", "^1".repeat(10_000)), "nest"),
        ("10,000 calls", format!("{}1{}", "abs(".repeat(10_000), ")".repeat(10_000)), "nest"),
        ("100,000 additions", format!("1{}", "+1".repeat(100_000)), "operators"),
        ("100,000 offsets", format!("m{}", " offset 1m".repeat(100_000)), ""),
        ("a regex of nested repetitions", "m{a=~\"((a{1000}){1000}){1000}\"}".into(), ""),
        ("a string without end", format!("\"{}", "x".repeat(1 << 20)), ""),
    ]
}

#[test]
fn long_queries_are_rejected() {
    let alternatives: Vec<String> = (0..100_000).map(|i| format!("a{i}.*b")).collect();
    let regex = format!("m{{a=~\"{}\"}}", alternatives.join("|"));
    let mega = format!("m{{a=\"{}\"}}", "x".repeat(1 << 20));
    let long = hostile_queries().into_iter().filter(|(_, text, _)| text.len() > 16 << 10);
    for (description, text, _) in
        long.chain([("1 MiB", mega, ""), ("a regex of 100,000 alternations", regex, "")])
    {
        let error = assert_cheap(description, || parse(&text).expect_err("refused"));
        let error = error.to_string();
        assert!(error.contains("16384"), "{description}: {}", &error[..error.len().min(300)]);
    }
}

#[test]
fn complex_queries_are_rejected() {
    let limits = ParseLimits { query_bytes_max: 4 << 20, ..ParseLimits::default() };
    for (description, text, word) in hostile_queries() {
        let error = assert_cheap(description, || parse_with_limits(&text, &limits).expect_err("refused"));
        let error = error.to_string();
        assert!(
            error.len() < 1000 && error.contains(word),
            "{description}: {}",
            &error[..error.len().min(300)]
        );
    }
}

/// A source with one series that has a sample every minute for a day.
struct Day;

impl Queryable for Day {
    fn select(&self, request: &SelectorRequest) -> Result<Arc<[SeriesColumns]>, SourceError> {
        let timestamps: Vec<i64> = (0..1440).map(|minute| minute * 60_000).collect();
        let values = vec![1.0; timestamps.len()];
        let name = Labels::from_pairs([("__name__", "m")]).expect("valid");
        assert!(request.start <= request.end);
        Ok([SeriesColumns::floats(name, timestamps, values)].into())
    }
}

#[test]
fn evaluations_stay_within_their_memory() {
    let params = EvalParams::instant(TimestampMs(86_400_000));
    let run = |query: &str| {
        let expr = parse(query).expect("valid");
        evaluate(&expr, &params, &Day, &|| false)
    };
    for query in [
        "max_over_time(max_over_time(m[1y:1s])[1y:1s])",
        "max_over_time(max_over_time(m[1y:1ms])[1y:1ms])",
        "sum_over_time(vector(1)[100y:1ms])",
        "max_over_time(rate(max_over_time(m[1y:1ms])[1y:1ms])[1y:1ms])",
    ] {
        let error = assert_cheap(query, || run(query).expect_err("too much"));
        assert!(matches!(error, EvalError::TooManySamples { .. }), "{query}: {error}");
    }
    for query in [
        "topk(1e9, m)",
        "bottomk(9e18, m)",
        "limitk(1e300, m)",
        "quantile(1e300, m)",
        "topk(Inf, m)",
        "m * 1e308 * 1e308",
        "round(m, 1e-320)",
        "m offset 290y",
        "label_replace(m, \"x\", \"$1$1$1$1\", \"__name__\", \"(.*)\")",
    ] {
        // Whether the query succeeds or is rejected, it must be cheap.
        let _ = assert_cheap(query, || run(query).map(|result| result.value));
    }
}
