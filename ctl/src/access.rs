//! Access control commands: API keys, sessions, certificates and the audit log.

pub(crate) mod audit;
pub(crate) mod certificate;
pub(crate) mod key;
pub(crate) mod key_hash;
pub(crate) mod login;
pub(crate) mod session;
