//! Tests the tools around the server: the command lines, the demo, the web UI and the README.

pub(crate) mod command_line;
pub(crate) mod demo;
pub(crate) mod harness;
pub(crate) mod offline;
pub(crate) mod operator;
pub(crate) mod pages;
pub(crate) mod readme;
mod transfer;
