//! System tests with the programs of an earlier release.

mod derived;
mod regions;
mod services;
mod upgrade;
