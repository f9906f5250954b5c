//! Parses a query into a type-checked syntax tree, and prints it back.
//!
//! `lexer` splits the query into tokens, `parser` (with `selector` and `durations`) builds the tree, `macros`
//! expands macro functions, `check` rejects trees with type errors, and `printer` formats them. `metricsql`
//! adds hints to errors. This module reads no data.

pub mod ast;
mod check;
pub(crate) mod durations;
mod lexer;
mod macros;
mod metricsql;
mod parser;
mod printer;
mod selector;
mod token;

#[cfg(test)]
mod tests;

pub use macros::calls_macro;
pub use parser::{parse, parse_label_filter, parse_selector, parse_with_limits};
