//! Label handling for results: drops metric names, filters labels, and merges series whose labels become
//! equal.

use std::collections::HashMap;

use saturn_model::{Labels, METRIC_NAME};

use crate::error::EvalError;
use crate::eval::base::block::{Block, SeriesName};
use crate::eval::base::params::SampleValue;

/// The error for two series with the same labels at the same step.
pub(crate) const SAME_LABELSET: &str = "vector cannot contain metrics with the same labelset";

/// How to handle series that have the same labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duplicates {
    /// Fail with an error.
    Reject,
    /// Merge them, provided that they never have a value at the same step.
    MergeDisjoint,
}

/// Whether a label describes the metric itself, and is dropped together with the metric name.
pub(crate) fn is_metadata(name: &str) -> bool {
    matches!(name, METRIC_NAME | "__type__" | "__unit__")
}

/// `labels` without the metric's name, type and unit.
pub(crate) fn without_metadata(labels: &Labels) -> Labels {
    labels.filter(|name| !is_metadata(name))
}

/// Merges series with equal labels, at the position of the first. Two series stay separate if only one of
/// them is to lose its name, because their final labels differ.
pub(crate) fn merge_duplicates(block: Block, duplicates: Duplicates) -> Result<Block, EvalError> {
    let mut first_with: HashMap<&SeriesName, usize> = HashMap::with_capacity(block.len());
    let mut target = Vec::with_capacity(block.len());
    for (index, name) in block.names.iter().enumerate() {
        target.push(*first_with.entry(name).or_insert(index));
    }
    if first_with.len() == block.len() {
        return Ok(block);
    }
    // Drop series without values first, because they would not exist in Prometheus.
    let kept: Vec<usize> = (0..block.len()).filter(|index| !block.row(*index).is_empty()).collect();
    if kept.len() < block.len() {
        return merge_duplicates(block.select(&kept)?, duplicates);
    }
    if duplicates == Duplicates::Reject {
        return Err(EvalError::Execution(SAME_LABELSET.into()));
    }
    let mut merged = block.empty_like();
    let mut merged_row = vec![0; block.len()];
    for (index, (name, row)) in block.rows().enumerate() {
        if target[index] == index {
            merged_row[index] = merged.len();
            merged.push_row(name.clone(), row)?;
            continue;
        }
        let into = merged_row[target[index]];
        for (step, cell) in row.cells() {
            if merged.row(into).present[step] {
                return Err(EvalError::Execution(SAME_LABELSET.into()));
            }
            merged.set(into, step, cell.into())?;
        }
    }
    Ok(merged)
}

/// Builds a block from series whose labels are discovered incrementally.
pub(crate) struct BlockBuilder {
    pub(crate) block: Block,
    rows: HashMap<SeriesName, usize>,
}

impl BlockBuilder {
    pub(crate) fn new(block: Block) -> Self {
        Self { block, rows: HashMap::new() }
    }

    /// Returns the row of the series with these labels, creating it if needed.
    pub(crate) fn row(&mut self, labels: Labels, drop_name: bool) -> Result<usize, EvalError> {
        let name = SeriesName { labels, drop_name };
        if let Some(row) = self.rows.get(&name) {
            return Ok(*row);
        }
        let row = self.block.len();
        self.block.push(name.clone())?;
        self.rows.insert(name, row);
        Ok(row)
    }

    /// Sets a cell. Fails if it already has a value.
    pub(crate) fn set(&mut self, row: usize, step: usize, value: SampleValue) -> Result<(), EvalError> {
        if self.block.row(row).present[step] {
            return Err(EvalError::Execution(SAME_LABELSET.into()));
        }
        self.block.set(row, step, value)
    }
}
