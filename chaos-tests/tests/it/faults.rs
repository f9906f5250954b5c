//! Fault injection tests for clocks, disks, networks and memory.

pub(crate) mod clocks;
pub(crate) mod disk_errors;
mod leaders;
pub(crate) mod lost_disk;
pub(crate) mod outages;
pub(crate) mod overload;
pub(crate) mod repair;
mod system;
