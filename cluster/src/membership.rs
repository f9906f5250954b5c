//! Membership: this node's identity and data directory, gossip, and the health of its peers.

pub(crate) mod behind;
pub(crate) mod durability;
pub(crate) mod gossip;
pub(crate) mod identity;
pub(crate) mod levels;
pub(crate) mod neighbours;
pub(crate) mod packets;
pub(crate) mod pressure;
pub(crate) mod secret_file;
