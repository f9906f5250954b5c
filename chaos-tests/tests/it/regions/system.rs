//! System tests in network namespaces.

mod failover;
mod global_view;
