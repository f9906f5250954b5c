//! Charges the labels that an evaluation creates to the work budget.

use saturn_model::{Labels, format_bytes, work};

use crate::error::EvalError;

/// Maximum size of the labels of one series.
const LABELS_BYTES_MAX: usize = 1 << 20;
/// One operation may add this much to each series without counting against the budget's limit, so that the
/// limit does not depend on the number of series. The node's memory pool still has to provide it.
const ORDINARY_GROWTH_BYTES: usize = 256;
/// Later operations hold copies of the labels.
const COPIES: usize = 3;

/// Charges `added` bytes of labels to a series that had `base`.
pub(crate) fn charge_labels(base: &Labels, added: usize) -> Result<(), EvalError> {
    if added == 0 {
        return Ok(());
    }
    if base.as_encoded().len().saturating_add(added) > LABELS_BYTES_MAX {
        return Err(EvalError::Execution(format!(
            "query creates a series whose labels exceed the limit of {} (err-saturn-work-limit)",
            format_bytes(LABELS_BYTES_MAX as u64)
        )));
    }
    let ordinary = added.min(ORDINARY_GROWTH_BYTES);
    work::reserve_bytes(ordinary)?;
    Ok(work::charge_bytes(COPIES * (added - ordinary))?)
}

/// Charges the bytes by which `labels` are longer than `base`.
pub(crate) fn charge_growth(base: &Labels, labels: &Labels) -> Result<(), EvalError> {
    charge_labels(base, labels.as_encoded().len().saturating_sub(base.as_encoded().len()))
}
