//! System tests with object stores and DuckDB.

mod backup;
mod crash;
mod refusals;
mod storage_classes;
mod tiered_store;
