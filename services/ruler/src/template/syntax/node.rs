//! The syntax tree of a template. `Display` formats nodes as Go does, because errors quote them.

use std::fmt;
use std::sync::Arc;

/// The source text of a template.
#[derive(Debug)]
pub(in crate::template) struct Source {
    /// The name used in errors.
    pub(in crate::template) name: String,
    pub(in crate::template) text: String,
}

impl Source {
    /// Formats a position for errors: the name, the one-based line and the zero-based byte column.
    pub(in crate::template) fn location(&self, position: usize) -> String {
        let before = &self.text.as_bytes()[..position.min(self.text.len())];
        let line = 1 + before.iter().filter(|&&byte| byte == b'\n').count();
        let line_start = before.iter().rposition(|&byte| byte == b'\n').map_or(0, |newline| newline + 1);
        format!("{}:{line}:{}", self.name, before.len() - line_start)
    }
}

/// A named template.
#[derive(Debug)]
pub(in crate::template) struct Definition {
    pub(in crate::template) name: String,
    pub(in crate::template) source: Arc<Source>,
    pub(in crate::template) nodes: Vec<Node>,
}

impl Definition {
    /// Whether the template contains only whitespace. Such a template does not replace an existing one.
    pub(in crate::template) fn is_empty(&self) -> bool {
        self.nodes.iter().all(|node| matches!(node, Node::Text(text) if text.trim().is_empty()))
    }
}

#[derive(Debug)]
pub(in crate::template) enum Node {
    Text(String),
    Action(Pipe),
    Branch(Keyword, Branch),
    Template { position: usize, name: String, argument: Option<Pipe> },
    Break,
    Continue,
}

/// The keyword of a branch action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::template) enum Keyword {
    If,
    With,
    Range,
}

impl Keyword {
    pub(in crate::template) fn as_str(self) -> &'static str {
        match self {
            Self::If => "if",
            Self::With => "with",
            Self::Range => "range",
        }
    }
}

#[derive(Debug)]
pub(in crate::template) struct Branch {
    pub(in crate::template) pipe: Pipe,
    pub(in crate::template) body: Vec<Node>,
    pub(in crate::template) otherwise: Vec<Node>,
}

#[derive(Debug)]
pub(in crate::template) struct Pipe {
    pub(in crate::template) position: usize,
    /// The names of the variables that receive the value, including the `$`.
    pub(in crate::template) variables: Vec<String>,
    /// Whether the variables are assigned (`=`) rather than declared (`:=`).
    pub(in crate::template) assigns: bool,
    pub(in crate::template) commands: Vec<Command>,
}

/// A function, method or value with its arguments. It has at least one operand.
#[derive(Debug)]
pub(in crate::template) struct Command {
    pub(in crate::template) operands: Vec<Operand>,
}

#[derive(Debug)]
pub(in crate::template) struct Operand {
    pub(in crate::template) position: usize,
    pub(in crate::template) term: Term,
}

#[derive(Debug)]
pub(in crate::template) enum Term {
    Dot,
    Nil,
    Bool(bool),
    Number(Number),
    Text {
        quoted: String,
        text: String,
    },
    /// `.A.B`
    Field(Vec<String>),
    /// `$x.A.B`: the variable name including the `$`, followed by field names.
    Variable(Vec<String>),
    Function(String),
    Pipe(Pipe),
    /// Field accesses on a parenthesised pipeline or on a function's result.
    Chain(Box<Operand>, Vec<String>),
}

/// An untyped number constant. Its use determines whether it is an integer or a float.
#[derive(Debug)]
pub(in crate::template) struct Number {
    pub(in crate::template) text: String,
    pub(in crate::template) integer: Option<i64>,
    pub(in crate::template) float: f64,
}

fn write_joined<T: fmt::Display>(f: &mut fmt::Formatter<'_>, items: &[T], separator: &str) -> fmt::Result {
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_str(separator)?;
        }
        write!(f, "{item}")?;
    }
    Ok(())
}

impl fmt::Display for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            write_joined(f, &self.variables, ", ")?;
            f.write_str(if self.assigns { " = " } else { " := " })?;
        }
        write_joined(f, &self.commands, " | ")
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_joined(f, &self.operands, " ")
    }
}

impl fmt::Display for Operand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.term {
            Term::Dot => f.write_str("."),
            Term::Nil => f.write_str("nil"),
            Term::Bool(value) => write!(f, "{value}"),
            Term::Number(number) => f.write_str(&number.text),
            Term::Text { quoted, .. } => f.write_str(quoted),
            Term::Field(names) => names.iter().try_for_each(|name| write!(f, ".{name}")),
            Term::Variable(names) => f.write_str(&names.join(".")),
            Term::Function(name) => f.write_str(name),
            Term::Pipe(pipe) => write!(f, "({pipe})"),
            Term::Chain(operand, names) => {
                write!(f, "{operand}")?;
                names.iter().try_for_each(|name| write!(f, ".{name}"))
            }
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Template { name, argument, .. } => {
                write!(f, "{{{{template {}", saturn_promql::quote(name))?;
                if let Some(pipe) = argument {
                    write!(f, " {pipe}")?;
                }
                f.write_str("}}")
            }
            Self::Text(text) => f.write_str(text),
            Self::Action(pipe) => write!(f, "{{{{{pipe}}}}}"),
            Self::Branch(keyword, branch) => write!(f, "{{{{{} {}}}}}", keyword.as_str(), branch.pipe),
            Self::Break => f.write_str("{{break}}"),
            Self::Continue => f.write_str("{{continue}}"),
        }
    }
}
