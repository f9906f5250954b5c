//! The template executor: walks the syntax tree, evaluates pipelines and writes their output.

mod call;

use std::fmt::Display;

use saturn_promql::quote;

use super::functions::{Environment, Function};
use super::html::HtmlWriter;
use super::print::{Buffer, print_action};
use super::set::TemplateSet;
use super::syntax::{Branch, Definition, Keyword, Node, Operand, Pipe, Source, Term};
use super::value::Value;

/// The templates, functions and environment that an expansion uses.
#[derive(Clone, Copy)]
pub(super) struct ExecContext<'t> {
    pub(super) templates: &'t TemplateSet,
    /// The functions that are available in addition to Go's builtins.
    pub(super) functions: &'static [Function],
    pub(super) environment: &'t dyn Environment,
}

/// The output of an expansion: plain text, or HTML with contextual escaping.
pub(super) enum Output {
    Text(Buffer),
    Html(HtmlWriter),
}

impl Output {
    fn text(&mut self, text: &str) -> Result<(), String> {
        match self {
            Self::Text(buffer) => buffer.push(text),
            Self::Html(writer) => writer.text(text).map_err(|error| format!("html/template: {error}"))?,
        }
        Ok(())
    }

    fn value(&mut self, value: &Value, pipe: &Pipe, source: &Source) -> Result<(), String> {
        match self {
            Self::Text(buffer) => print_action(buffer, value),
            Self::Html(writer) => writer
                .value(value, &functions(pipe))
                .map_err(|error| format!("html/template:{}: {error}", source.location(pipe.position)))?,
        }
        Ok(())
    }

    /// Returns the complete output.
    pub(super) fn finish(self) -> Result<String, String> {
        match self {
            Self::Text(buffer) => buffer.finish(),
            Self::Html(writer) => writer.finish(),
        }
    }

    /// Fails if the output has exceeded its size limit, so that the expansion stops early.
    fn check(&self) -> Result<(), String> {
        let buffer = match self {
            Self::Text(buffer) => buffer,
            Self::Html(writer) => writer.buffer(),
        };
        if buffer.is_full() { Err("template output exceeds the size limit".into()) } else { Ok(()) }
    }
}

/// The names of the functions that a pipeline calls. The HTML writer needs them to avoid escaping twice.
fn functions(pipe: &Pipe) -> Vec<&str> {
    let first = pipe.commands.iter().map(|command| &command.operands[0].term);
    first
        .filter_map(|term| if let Term::Function(name) = term { Some(name.as_str()) } else { None })
        .collect()
}

/// Executes a template with `data`. Errors match Go's, including the position and the failing node.
pub(super) fn execute(
    context: ExecContext<'_>,
    template: &Definition,
    data: &Value,
    output: &mut Output,
) -> Result<(), String> {
    let mut frame = Frame::new(context, template, data, output);
    match frame.nodes(data, &template.nodes) {
        Err(Interrupt::Error(error)) => Err(error),
        _ => Ok(()),
    }
}

/// The reason for leaving a list of nodes early.
enum Interrupt {
    Error(String),
    Break,
    Continue,
}

type Result<T, E = Interrupt> = std::result::Result<T, E>;

/// The node and position that an error refers to.
#[derive(Clone, Copy)]
struct ErrorLocation<'t> {
    position: usize,
    node: &'t dyn Display,
}

impl<'t> ErrorLocation<'t> {
    fn operand(operand: &'t Operand) -> Self {
        match &operand.term {
            Term::Pipe(pipe) => Self::pipe(pipe),
            _ => Self { position: operand.position, node: operand },
        }
    }

    fn pipe(pipe: &'t Pipe) -> Self {
        Self { position: pipe.position, node: pipe }
    }
}

/// The stack frame of one template invocation.
struct Frame<'t, 'o> {
    context: ExecContext<'t>,
    template: &'t Definition,
    variables: Vec<(&'t str, Value)>,
    location: ErrorLocation<'t>,
    output: &'o mut Output,
}

impl<'t, 'o> Frame<'t, 'o> {
    fn new(context: ExecContext<'t>, template: &'t Definition, data: &Value, output: &'o mut Output) -> Self {
        let variables = vec![("$", data.clone())];
        Self { context, template, variables, location: ErrorLocation { position: 0, node: &"" }, output }
    }

    /// Returns an error at the current location.
    fn error<T>(&self, text: impl Display) -> Result<T> {
        let location = self.template.source.location(self.location.position);
        let (name, node) = (quote(&self.template.name), self.location.node);
        Err(Interrupt::Error(format!("template: {location}: executing {name} at <{node}>: {text}")))
    }

    fn with_location<T>(&self, result: Result<T, String>) -> Result<T> {
        result.or_else(|error| self.error(error))
    }

    /// Runs `walk` one nesting level deeper. Fails if that exceeds the depth limit.
    fn nested<T>(&mut self, walk: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let meter = self.context.environment.meter();
        self.with_location(meter.enter())?;
        let result = walk(self);
        meter.leave();
        result
    }

    fn nodes(&mut self, dot: &Value, nodes: &'t [Node]) -> Result<()> {
        for node in nodes {
            self.with_location(self.context.environment.meter().charge(1))?;
            self.with_location(self.output.check())?;
            match node {
                Node::Text(text) => self.output.text(text).map_err(Interrupt::Error)?,
                Node::Action(pipe) => {
                    let value = self.pipe(dot, pipe)?;
                    if pipe.variables.is_empty() {
                        self.location = ErrorLocation::pipe(pipe);
                        let source = &self.template.source;
                        self.output.value(&value, pipe, source).map_err(Interrupt::Error)?;
                    }
                }
                Node::Branch(Keyword::Range, branch) => self.nested(|frame| frame.range(dot, branch))?,
                Node::Branch(keyword, branch) => self.nested(|frame| frame.branch(dot, *keyword, branch))?,
                Node::Template { position, name, argument } => {
                    self.location = ErrorLocation { position: *position, node };
                    self.nested(|frame| frame.template(dot, name, argument.as_ref()))?;
                }
                Node::Break => return Err(Interrupt::Break),
                Node::Continue => return Err(Interrupt::Continue),
            }
        }
        Ok(())
    }

    fn branch(&mut self, dot: &Value, keyword: Keyword, branch: &'t Branch) -> Result<()> {
        let variables = self.variables.len();
        let value = self.pipe(dot, &branch.pipe)?;
        let result = match (value.is_truthy(), keyword) {
            (true, Keyword::With) => self.nodes(&value, &branch.body),
            (true, _) => self.nodes(dot, &branch.body),
            (false, _) => self.nodes(dot, &branch.otherwise),
        };
        self.variables.truncate(variables);
        result
    }

    fn template(&mut self, dot: &Value, name: &str, argument: Option<&'t Pipe>) -> Result<()> {
        let Some(template) = self.context.templates.get(name) else {
            let name = quote(name);
            if let Output::Html(_) = self.output {
                let location = self.template.source.location(self.location.position);
                return Err(Interrupt::Error(format!("html/template:{location}: no such template {name}")));
            }
            return self.error(format!("template {name} not defined"));
        };
        let data = argument.map_or(Ok(Value::Missing), |pipe| self.pipe(dot, pipe))?;
        Frame::new(self.context, template, &data, self.output).nodes(&data, &template.nodes)
    }

    fn range(&mut self, dot: &Value, branch: &'t Branch) -> Result<()> {
        let variables = self.variables.len();
        let value = self.pipe(dot, &branch.pipe)?;
        let result = self.items(&value, branch);
        self.variables.truncate(variables);
        match result {
            Ok(true) | Err(Interrupt::Break) => Ok(()),
            Ok(false) => self.nodes(dot, &branch.otherwise),
            Err(interrupt) => Err(interrupt),
        }
    }

    /// Executes the body once for each item. Returns whether there were any items.
    fn items(&mut self, value: &Value, branch: &'t Branch) -> Result<bool> {
        match value {
            Value::Integer(kind, count) => {
                if branch.pipe.variables.len() > 1 {
                    let count = self.printed(value);
                    return self.error(format!("can't use {count} to iterate over more than one variable"));
                }
                for number in 0..*count {
                    self.item(Value::Missing, Value::Integer(*kind, number), branch)?;
                }
                Ok(*count > 0)
            }
            Value::List(list) => {
                for (index, item) in list.items.iter().enumerate() {
                    self.item(Value::count(index), item.clone(), branch)?;
                }
                Ok(!list.items.is_empty())
            }
            Value::Map(map) => {
                for (name, item) in &map.entries {
                    self.item(Value::text(name.clone()), item.clone(), branch)?;
                }
                Ok(!map.entries.is_empty())
            }
            Value::Missing | Value::Nil => Ok(false),
            _ => {
                let value = self.printed(value);
                self.error(format!("range can't iterate over {value}"))
            }
        }
    }

    fn printed(&self, value: &Value) -> String {
        let mut buffer = Buffer::default();
        print_action(&mut buffer, value);
        buffer.text().to_string()
    }

    /// Executes the body of a `range` for one item.
    fn item(&mut self, index: Value, item: Value, branch: &'t Branch) -> Result<()> {
        self.with_location(self.context.environment.meter().charge(1))?;
        // The pipeline has already declared the variables, with the whole collection as their value.
        match branch.pipe.variables.as_slice() {
            [] => {}
            [first] => self.assign(first, item.clone())?,
            [first, second, ..] => {
                self.assign(first, index)?;
                self.assign(second, item.clone())?;
            }
        }
        let variables = self.variables.len();
        let result = self.nodes(&item, &branch.body);
        self.variables.truncate(variables);
        match result {
            Err(Interrupt::Continue) => Ok(()),
            result => result,
        }
    }

    fn assign(&mut self, name: &str, value: Value) -> Result<()> {
        match self.variables.iter_mut().rev().find(|(variable, _)| *variable == name) {
            Some((_, variable)) => *variable = value,
            None => return self.error(format!("undefined variable: {name}")),
        }
        Ok(())
    }

    /// Evaluates a pipeline, and declares or assigns its variables.
    fn pipe(&mut self, dot: &Value, pipe: &'t Pipe) -> Result<Value> {
        self.location = ErrorLocation::pipe(pipe);
        let mut last = None;
        for command in &pipe.commands {
            let value = self.command(dot, command, last)?;
            last = Some(if matches!(value, Value::Nil) { Value::Missing } else { value });
        }
        let value = last.unwrap_or(Value::Missing);
        for variable in &pipe.variables {
            if pipe.assigns {
                self.assign(variable, value.clone())?;
            } else {
                self.variables.push((variable, value.clone()));
            }
        }
        Ok(value)
    }
}
