//! Resource limits for one template expansion. Exceeding a limit causes an error that names it.

/// Maximum size in bytes of the output, and of any string produced during the expansion.
pub const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// Maximum size of a template's source, in bytes.
pub const SOURCE_BYTES_MAX: usize = 1 << 20;

/// Maximum number of steps in an expansion: one for each visited node, and one for each 64 bytes that a
/// function reads or produces. Steps replace a timeout, because this crate has no clock. A million take less
/// than a second.
pub const STEPS_MAX: u64 = 1_000_000;

/// Maximum nesting of actions and parentheses in a template's source.
pub const NESTING_MAX: usize = 100;

/// Maximum nesting of templates, branches and parentheses during an expansion, across all template calls.
pub const DEPTH_MAX: usize = 200;

/// Maximum nesting of lists and maps.
pub const VALUE_DEPTH_MAX: usize = 100;

/// Maximum size of one compiled regular expression, in bytes.
pub const REGEX_BYTES_MAX: usize = 1 << 20;

/// Maximum number of queries in one expansion.
pub const QUERIES_MAX: usize = 100;
