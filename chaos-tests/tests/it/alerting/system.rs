//! System tests against Prometheus and Alertmanager.

mod differential;
mod email;
mod interop;
mod receivers;
