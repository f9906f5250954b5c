//! The environment of the test servers and its fault injection: ports, packets, DNS, clocks, disks and power.

pub mod damage;
pub(crate) mod faults;
mod mounts;
pub mod network;
pub(crate) mod ports;
pub(crate) mod power_cut;
pub(crate) mod wide_area;
