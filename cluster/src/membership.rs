//! Membership: which nodes belong to the cluster, which are alive, and how they are.

pub(crate) mod behind;
pub(crate) mod durability;
pub(crate) mod gossip;
pub(crate) mod identity;
pub(crate) mod levels;
pub(crate) mod neighbours;
pub(crate) mod packets;
pub(crate) mod pressure;
pub(crate) mod secret_file;
