//! The processes of a test: clusters of `saturn`, the agent, and the reference servers that results are
//! compared with.

pub(crate) mod agent;
pub(crate) mod binaries;
pub(crate) mod cluster;
pub(crate) mod exporter;
pub(crate) mod key_file;
pub(crate) mod load_balancer;
pub(crate) mod logs;
pub(crate) mod object_store;
pub(crate) mod process;
pub(crate) mod reference;
pub(crate) mod region_proxy;
pub(crate) mod regions;
