//! Feeds libFuzzer's input to the target that `SATURN_FUZZ_TARGET` names. `seeds/` has the first inputs of
//! each.

#![no_main]

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(|| match std::env::var("SATURN_FUZZ_TARGET").unwrap_or_default().as_str() {
        "ingest" => saturn_formats::decoders::fuzz,
        "promql" => |data| {
            saturn_promql::fuzz::parser(data.get(4..).unwrap_or_default());
            saturn_promql::fuzz::evaluator(data);
        },
        "regex" => saturn_promql::fuzz::regex,
        "template" => saturn_ruler::fuzz::template,
        "rules" => saturn_ruler::fuzz::rule_file,
        "alertmanager" => saturn_ruler::fuzz::alertmanager_config,
        other => panic!("unknown fuzz target {other:?}: see FUZZ_TARGETS in the Makefile"),
    });

libfuzzer_sys::fuzz_target!(|data: &[u8]| saturn_ruler::fuzz::with_budget(|| TARGET(data)));
