//! From a query's text to its checked syntax tree, and back.
//!
//! `lexer` splits the text into words, `parser` (with `selector` and `durations`) builds the tree, `macros` writes
//! out the functions that stand for longer queries, `check` refuses trees with wrong types, and `printer` writes them. Nothing here reads data.

pub mod ast;
mod check;
pub(crate) mod durations;
mod lexer;
mod macros;
mod parser;
mod printer;
mod selector;
mod token;

#[cfg(test)]
mod tests;

pub use parser::{parse, parse_label_filter, parse_selector, parse_with_limits};
