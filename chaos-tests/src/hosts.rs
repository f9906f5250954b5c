//! What the servers of a test run on, and how it fails: ports, packets and names, clocks and disks, power.

pub(crate) mod faults;
mod mounts;
pub mod network;
pub(crate) mod ports;
pub(crate) mod power_cut;
