//! Lexer, parser and syntax tree for Go templates. The error messages match Go's.

mod lexer;
mod literal;
mod node;
mod parser;

pub(super) use node::{Branch, Command, Definition, Keyword, Node, Number, Operand, Pipe, Source, Term};
pub(super) use parser::parse;
