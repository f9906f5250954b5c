//! System tests with the programs of an earlier release.

mod services;
mod upgrade;
