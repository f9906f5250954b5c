//! Tests tenant limits, their enforcement, and usage accounting.

pub(crate) mod breaker;
pub(crate) mod life;
pub(crate) mod limits;
pub(crate) mod rates;
