//! Gossip-based membership: members, the SWIM protocol, and its packet format and encryption.

pub(crate) mod action;
pub(crate) mod encryption;
pub(crate) mod envelope;
pub(crate) mod member;
pub(crate) mod membership;
