//! System tests with loop devices and network namespaces.

mod crash;
mod encryption;
mod fault_table;
