//! Tests of authentication, authorization and the audit log.

pub(crate) mod audit;
mod credentials;
pub(crate) mod encryption;
pub(crate) mod isolation;
pub(crate) mod keys;
pub(crate) mod label_filters;
mod links;
pub(crate) mod loopback;
pub(crate) mod node_tls;
mod retries;
mod system;
pub(crate) mod users;
