//! Conformance tests for the three matcher parsing modes.

use saturn_ruler::alertmanager::matchers::{MatcherSyntax, parse_matchers};
use serde_json::{Value, json};

fn read(text: &str, syntax: MatcherSyntax) -> Value {
    match parse_matchers(text, syntax) {
        Ok(matchers) => matchers
            .iter()
            .map(|matcher| json!([matcher.name(), matcher.op().to_string(), matcher.value()]))
            .collect(),
        Err(error) => json!({ "error": error }),
    }
}

#[test]
fn conformance_matchers() {
    let (mut checks, mut failures) = (0, Vec::new());
    for case in super::cases("matchers.json") {
        let input = case["input"].as_str().expect("a text");
        for (name, syntax) in [
            ("classic", MatcherSyntax::Classic),
            ("utf8", MatcherSyntax::Utf8),
            ("default", MatcherSyntax::Either),
        ] {
            checks += 1;
            let got = read(input, syntax);
            if got != case[name] {
                failures.push(format!("{input:?} as {name}: got {got}, want {}", case[name]));
            }
        }
    }
    super::finish(&failures, checks, 138);
}
