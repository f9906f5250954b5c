//! Runs the fuzz targets on the queries of our scripts, on mutations of them, and on random input. The inputs
//! are the same in every run.

use fastrand::Rng;
use saturn_model::Limits;
use saturn_model::work::WorkBudget;
use saturn_promql::fuzz;

/// The number of inputs per target.
const INPUTS: usize = 20_000;

const TOKENS: &[&str] = &[
    "m",
    "n_total",
    "h_bucket",
    "sum",
    "rate",
    "(",
    ")",
    "{",
    "}",
    "[",
    "]",
    "5m",
    "1m:10s",
    "a",
    "=",
    "!=",
    "=~",
    "\"1\"",
    "'.+'",
    "by",
    "without",
    "on",
    "ignoring",
    "group_left",
    "bool",
    "offset",
    "@",
    "start()",
    "end()",
    "-",
    "+",
    "*",
    "/",
    "%",
    "^",
    "==",
    ">",
    "and",
    "or",
    "unless",
    "topk",
    "quantile",
    "histogram_quantile",
    "0.9",
    "1e9",
    "NaN",
    "-Inf",
    ",",
    "label_replace",
    "absent",
    "time()",
    "vector",
    "scalar",
    "step()",
    "anchored",
    "smoothed",
    "fill",
    "count_values",
    "le",
    "0x1F",
    "`",
    "\"",
    "\\",
    "\u{20ac}",
    " ",
    "\n",
    "# ",
    "1y",
    "max_over_time",
    "info",
    "atan2",
    "limitk",
    "0",
];

/// Collects the queries from the `eval` lines of our own scripts.
fn corpus() -> Vec<Vec<u8>> {
    let mut queries = Vec::new();
    for entry in std::fs::read_dir("testdata").expect("the folder of scripts") {
        let path = entry.expect("readable").path();
        if path.extension().is_some_and(|extension| extension == "test") {
            let text = std::fs::read_to_string(&path).expect("the script can be read");
            let evals = text.lines().filter(|line| line.starts_with("eval instant at "));
            queries.extend(evals.filter_map(|line| Some(line.splitn(5, ' ').nth(4)?.as_bytes().to_vec())));
        }
    }
    queries.sort();
    assert!(queries.len() > 100, "the corpus has only {} queries", queries.len());
    queries
}

/// Generates an input: a corpus query, a mutation of one, a mix of two, or random tokens.
fn input(random: &mut Rng, corpus: &[Vec<u8>]) -> Vec<u8> {
    let mut text = corpus[random.usize(..corpus.len())].clone();
    match random.usize(..4) {
        0 => {
            let words = (0..random.usize(..24)).map(|_| TOKENS[random.usize(..TOKENS.len())]);
            text = words.collect::<Vec<_>>().join(" ").into_bytes();
        }
        1 => {
            let other = &corpus[random.usize(..corpus.len())];
            text.truncate(random.usize(..text.len() + 1));
            text.extend_from_slice(&other[random.usize(..other.len() + 1)..]);
        }
        2 => {
            for _ in 0..=random.usize(..3) {
                let (at, token) = (random.usize(..text.len() + 1), TOKENS[random.usize(..TOKENS.len())]);
                text.splice(at..at, token.bytes());
            }
        }
        _ => {
            for _ in 0..random.usize(..4) {
                let at = random.usize(..text.len().max(1));
                if let Some(byte) = text.get_mut(at) {
                    *byte = random.u64(..).to_le_bytes()[0];
                }
            }
        }
    }
    text
}

#[test]
fn parser_properties_hold() {
    let (corpus, mut random) = (corpus(), Rng::with_seed(1));
    corpus.iter().for_each(|query| fuzz::parser(query));
    for _ in 0..INPUTS {
        fuzz::parser(&input(&mut random, &corpus));
    }
}

#[test]
fn evaluator_properties_hold() {
    let (corpus, mut random) = (corpus(), Rng::with_seed(2));
    let when = |random: &mut Rng| random.u64(..).to_le_bytes()[..4].to_vec();
    for query in &corpus {
        fuzz::evaluator(&[when(&mut random), query.clone()].concat());
    }
    for _ in 0..INPUTS {
        let query = input(&mut random, &corpus);
        fuzz::evaluator(&[when(&mut random), query].concat());
    }
}

#[test]
fn regex_properties_hold() {
    for input in saturn_test_support::fuzz::inputs("regex", 2000) {
        WorkBudget::standalone(Limits::default().work()).enter(|| fuzz::regex(&input));
    }
}
