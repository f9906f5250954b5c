//! System tests against Prometheus and Alertmanager, and with the reference workload.

mod differential;
mod email;
mod interop;
mod receivers;
mod recomputation;
mod streaming;
