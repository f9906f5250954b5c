//! Conformance tests of the decoders.

mod conformance;
mod expected;
