//! Listing endpoints: name search, metric metadata and cardinality.

pub(crate) mod active_series;
pub(crate) mod cardinality;
pub(crate) mod metadata;
pub(crate) mod names;
pub(crate) mod search;
