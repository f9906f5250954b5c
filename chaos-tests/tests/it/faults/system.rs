//! System tests with loop devices and network namespaces.

mod crash;
mod fault_table;
