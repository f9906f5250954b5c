//! System tests in network namespaces.

mod cut_link;
mod drill;
mod failover;
mod global_view;
