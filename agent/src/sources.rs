//! Where rounds come from: the `host.rs` itself, `scrape.rs` of the targets that `discovery.rs` finds, `scripts.rs`, and what is `pushed.rs` to the agent.

pub(crate) mod discovery;
pub(crate) mod host;
pub(crate) mod pushed;
pub(crate) mod scrape;
pub(crate) mod scripts;
