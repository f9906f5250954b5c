//! System tests with an S3 server and DuckDB.

mod backup;
mod crash;
mod refusals;
