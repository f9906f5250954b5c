//! Hides the samples that corrections have replaced.

use std::borrow::Cow;

use saturn_model::SeriesColumns;

/// The samples of a series that a query sees.
pub(super) fn without_retractions(series: &SeriesColumns) -> Cow<'_, SeriesColumns> {
    let mut visible = Cow::Borrowed(series);
    if series.has_retractions() {
        visible.to_mut().remove_retractions();
    }
    visible
}
