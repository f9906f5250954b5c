//! The decoders against the conformance cases.

mod conformance;
mod expected;
