//! System tests against Prometheus and an OpenAPI fuzzer.

mod compliance;
mod differential;
mod end_to_end;
mod exemplars;
mod query_generator;
mod schemathesis;
