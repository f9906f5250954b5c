//! The crate's tests from outside: Prometheus's and Alertmanager's own cases, recorded runs, and properties.

mod alertmanager;
mod driver;
mod properties;
mod recorded;
mod rule_files;
mod rule_tests;
mod templates;
