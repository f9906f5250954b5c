//! System tests with the programs of an earlier release.

mod derived;
mod editors;
mod encryption;
mod regions;
mod services;
mod upgrade;
