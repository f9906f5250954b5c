//! Access control commands: API keys, certificates and the audit log.

pub(crate) mod audit;
pub(crate) mod certificate;
pub(crate) mod key;
