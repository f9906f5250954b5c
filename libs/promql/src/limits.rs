//! Limits on the size of a query, checked before and during parsing.

/// Limits on the size and complexity of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseLimits {
    /// Maximum length in bytes.
    pub query_bytes_max: usize,
    /// Maximum nesting of parentheses, calls, signs and powers.
    pub nesting_max: usize,
    /// Maximum number of binary operators and selector modifiers. Together with `nesting_max`, this bounds
    /// the depth of the tree, so that it can be walked recursively on a small stack.
    pub operators_max: usize,
}

impl Default for ParseLimits {
    fn default() -> Self {
        Self { query_bytes_max: 16 << 10, nesting_max: 128, operators_max: 1000 }
    }
}
