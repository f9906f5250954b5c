//! Write and read load with traceable samples, and the check that no acknowledged sample is missing.

pub(crate) mod history;
pub(crate) mod probe;
pub(crate) mod reader;
pub(crate) mod users;
pub(crate) mod writer;
