//! Black-box tests with real binaries, real third-party programs and disks that fail. Each module's first
//! comment describes its tests.

mod access;
mod agent;
mod alerting;
mod api;
mod archive;
mod compatibility;
mod deploy;
mod faults;
mod markdown;
mod members;
mod protocols;
mod regions;
mod retention;
mod routes;
mod tenants;
mod tools;
