//! Integration tests of the ruler: upstream cases from Prometheus and Alertmanager, recorded runs, and
//! property tests.

mod alertmanager;
mod driver;
mod early;
mod fuzz;
mod handover;
mod properties;
mod provisional;
mod recorded;
mod rule_files;
mod rule_tests;
mod side_by_side;
mod slos;
mod templates;
