//! Conformance and differential tests of the decoders.

mod conformance;
mod expected;
mod otlp;
