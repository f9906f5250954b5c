//! System tests with a browser, namespaces and peers.

mod evaluation;
mod harness;
mod readme;
pub(crate) mod web_ui;
