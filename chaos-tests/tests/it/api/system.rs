//! System tests against Prometheus.

mod compliance;
mod end_to_end;
mod exemplars;
