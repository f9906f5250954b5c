//! Building blocks of the evaluator: rows and blocks, step grids, range windows and accumulators.

pub(crate) mod accumulators;
pub(crate) mod annotator;
pub(crate) mod block;
pub(crate) mod budget;
pub(crate) mod claims;
pub(crate) mod counts;
pub(crate) mod grid;
pub(crate) mod label_growth;
pub(crate) mod label_hash;
pub(crate) mod layout;
pub(crate) mod names;
pub(crate) mod numerics;
pub(crate) mod params;
pub(crate) mod row;
pub(crate) mod sample_use;
pub(crate) mod samples;
pub(crate) mod vectors;
pub(crate) mod window;
