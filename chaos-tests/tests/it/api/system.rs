//! System tests against Prometheus.

mod compliance;
mod differential;
mod end_to_end;
mod exemplars;
mod query_generator;
