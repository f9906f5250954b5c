//! Integration tests of PromQL: Prometheus's scripts and cases, our own scripts, and property tests.

mod anomalies;
mod cases;
mod fuzz;
mod hostile;
mod plans;
mod properties;
mod regular_scrapes;
mod scripts;
mod stack;
mod streaming;
mod wire;
