//! Tests tenant limits, their enforcement, and usage accounting.

pub(crate) mod cardinality;
pub(crate) mod lifecycle;
pub(crate) mod limits;
pub(crate) mod rates;
