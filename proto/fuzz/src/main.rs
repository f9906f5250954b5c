//! Gives what libFuzzer thinks of to all decoders of senders.

#![no_main]

libfuzzer_sys::fuzz_target!(|body: &[u8]| saturn_proto::senders::fuzz(body));
