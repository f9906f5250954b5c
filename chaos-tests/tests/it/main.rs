//! Black-box tests: real binaries, real peers, real disks that fail. The file of each folder says what is in it.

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
mod retention;
mod senders;
mod tenants;
mod tools;
