//! The sources of collections: host metrics (`host.rs`), scrapes (`scrape.rs`) of discovered targets
//! (`discovery.rs`), scripts (`scripts.rs`) and pushed samples (`push.rs`).

pub(crate) mod discovery;
pub(crate) mod host;
pub(crate) mod push;
pub(crate) mod scrape;
pub(crate) mod scripts;
