//! Black-box tests with real binaries, real third-party programs and disks that fail. Each module's first
//! comment describes its tests.
//!
//! Tests in `deploy` and in modules named `system` need root, peers or a browser. Tests in modules named
//! `exclusive` saturate the cores or measure their use, so they run one at a time.

mod access;
mod agent;
mod alerting;
mod api;
mod archive;
mod compatibility;
mod deploy;
mod faults;
mod healing;
mod markdown;
mod members;
mod on_call;
mod protocols;
mod regions;
mod retention;
mod routes;
mod tenants;
mod tools;
