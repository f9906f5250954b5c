//! System tests with the programs of an earlier release.

mod derived;
mod editors;
mod regions;
mod services;
mod upgrade;
