//! Tests the tools around the server: the command lines, the demo, the web UI and the README.

mod apply;
mod bulk_import;
pub(crate) mod command_line;
mod dashboards;
pub(crate) mod demo;
mod import_export;
mod links;
pub(crate) mod offline;
mod one_address;
pub(crate) mod operator;
mod profiles;
pub(crate) mod system;
mod terminal;
