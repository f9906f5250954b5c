//! Listing endpoints: name search, metric metadata and cardinality.

pub(super) mod cardinality;
pub(super) mod metadata;
pub(super) mod names;
pub(super) mod search;
