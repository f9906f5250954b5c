//! System tests with the programs of an earlier release.

mod derived;
mod services;
mod upgrade;
