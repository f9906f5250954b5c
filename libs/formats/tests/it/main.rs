//! Conformance, differential and encoding tests of the decoders.

mod conformance;
mod expected;
mod otlp;
mod saved_text;
mod unrecognized;
mod victoriametrics;
