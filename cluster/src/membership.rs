//! Membership: this node's identity and data directory, gossip, and the health of its peers.

pub(crate) mod backpressure;
pub(crate) mod catch_up;
pub(crate) mod data_dir;
mod data_key;
pub(crate) mod disk_monitor;
pub(crate) mod durability;
pub(crate) mod gossip;
pub(crate) mod impairments;
pub(crate) mod losses;
pub(crate) mod metadata_version;
mod migrations;
pub(crate) mod packet_loss;
pub(crate) mod peer_health;
pub(crate) mod placement_file;
pub(crate) mod progress;
