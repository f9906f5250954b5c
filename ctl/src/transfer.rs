//! `saturnctl export` and `saturnctl import`: copy historical samples to and from files and other systems.
//!
//! Both do blocking work on their own threads, while the main thread runs their requests (`http.rs`).

pub(crate) mod export;
mod http;
pub(crate) mod import;
mod remote_read;
mod selection;
