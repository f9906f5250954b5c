//! Building blocks of the evaluator: columnar blocks, step grids, range windows and accumulators.

pub(crate) mod accumulators;
pub(crate) mod annotator;
pub(crate) mod block;
pub(crate) mod counts;
pub(crate) mod grid;
pub(crate) mod label_growth;
pub(crate) mod label_hash;
pub(crate) mod names;
pub(crate) mod numerics;
pub(crate) mod params;
pub(crate) mod window;
