//! The libFuzzer target, which feeds its input to the decoders of all ingest protocols.

#![no_main]

libfuzzer_sys::fuzz_target!(|body: &[u8]| saturn_formats::decoders::fuzz(body));
