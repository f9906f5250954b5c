//! The result of a list request that has a limit.

/// A list of items that may have been truncated at a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitedList<T> {
    /// The items, without duplicates.
    pub items: Vec<T>,
    /// Whether items were omitted because of the limit.
    pub truncated: bool,
}

impl<T> LimitedList<T> {
    /// An empty list that is not truncated.
    pub fn empty() -> Self {
        Self { items: Vec::new(), truncated: false }
    }

    /// The first `limit` items.
    pub fn first_of(items: impl IntoIterator<Item = T>, limit: usize) -> Self {
        let mut items = items.into_iter();
        let taken = items.by_ref().take(limit).collect();
        Self { items: taken, truncated: items.next().is_some() }
    }
}
