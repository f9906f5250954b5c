//! System tests in network namespaces.

mod drill;
mod failover;
mod global_view;
