//! The parser for Go templates.
//!
//! Errors report the line of the last token that was read, which may come after the offending token. To
//! report the same lines, the parser looks ahead exactly as far as Go's does.

use std::sync::Arc;

use super::lexer::{Kind, Lexer, Token};
use super::literal;
use super::node::{Branch, Command, Definition, Keyword, Node, Operand, Pipe, Source, Term};
use crate::template::limits::{NESTING_MAX, SOURCE_BYTES_MAX};

/// Parses a template and the templates that it defines. The top-level template comes first in the result.
/// Function names are checked here, so that a typo is found before the template is executed.
pub(in crate::template) fn parse(
    name: &str,
    text: &str,
    is_function: &dyn Fn(&str) -> bool,
) -> Result<Vec<Definition>, String> {
    if text.len() > SOURCE_BYTES_MAX {
        return Err(format!(
            "template: {name}: the text has {} bytes: at most {SOURCE_BYTES_MAX}",
            text.len()
        ));
    }
    let source = Arc::new(Source { name: name.into(), text: text.into() });
    let shared =
        &mut Shared { lexer: Lexer::new(text), source, is_function, definitions: Vec::new(), depth: 0 };
    let mut parser = Parser::new(shared);
    let nodes = parser.top_level()?;
    let main = Definition { name: name.into(), source: shared.source.clone(), nodes };
    let mut definitions = std::mem::take(&mut shared.definitions);
    definitions.retain(|definition| definition.name != name || main.is_empty());
    definitions.insert(0, main);
    Ok(definitions)
}

/// State shared between the top-level parser and the parsers of nested definitions.
struct Shared<'a> {
    lexer: Lexer<'a>,
    source: Arc<Source>,
    is_function: &'a dyn Fn(&str) -> bool,
    definitions: Vec<Definition>,
    /// The number of open actions and parentheses.
    depth: usize,
}

struct Parser<'s, 'a> {
    shared: &'s mut Shared<'a>,
    /// The line of the last token read from the lexer.
    newest_line: usize,
    /// Stack of tokens that were pushed back. The last one is returned next.
    returned: Vec<Token>,
    variables: Vec<String>,
    action_line: Option<usize>,
    ranges: usize,
}

/// The action that ended a list of nodes.
enum Ending {
    End,
    Else,
}

impl Ending {
    fn as_str(&self) -> &'static str {
        match self {
            Self::End => "{{end}}",
            Self::Else => "{{else}}",
        }
    }
}

enum Parsed {
    Node(Node),
    Ending(Ending),
}

type Result<T, E = String> = std::result::Result<T, E>;

impl<'s, 'a> Parser<'s, 'a> {
    fn new(shared: &'s mut Shared<'a>) -> Self {
        let variables = vec!["$".to_string()];
        Self { shared, newest_line: 0, returned: Vec::new(), variables, action_line: None, ranges: 0 }
    }

    fn next(&mut self) -> Token {
        self.returned.pop().unwrap_or_else(|| {
            let token = self.shared.lexer.next_token();
            self.newest_line = token.line;
            token
        })
    }

    fn next_word(&mut self) -> Token {
        loop {
            let token = self.next();
            if token.kind != Kind::Space {
                return token;
            }
        }
    }

    fn peek(&mut self) -> Kind {
        let token = self.next();
        let kind = token.kind;
        self.returned.push(token);
        kind
    }

    /// Skips whitespace, and returns the kind and position of the next token without consuming it.
    fn peek_word(&mut self) -> (Kind, usize) {
        let token = self.next_word();
        let seen = (token.kind, token.position);
        self.returned.push(token);
        seen
    }

    fn error<T>(&self, text: &str) -> Result<T> {
        Err(format!("template: {}:{}: {text}", self.shared.source.name, self.newest_line))
    }

    fn unexpected<T>(&self, token: &Token, context: &str) -> Result<T> {
        if token.kind != Kind::Error {
            return self.error(&format!("unexpected {} in {context}", token.quoted()));
        }
        let started = self.action_line.filter(|&line| line != token.line).map_or_else(String::new, |line| {
            let action = if token.text.ends_with(" action") { "" } else { " in action" };
            format!("{action} started at {}:{line}", self.shared.source.name)
        });
        self.error(&format!("{}{started}", token.text))
    }

    fn expect(&mut self, kind: Kind, context: &str) -> Result<Token> {
        let token = self.next_word();
        if token.kind == kind { Ok(token) } else { self.unexpected(&token, context) }
    }

    /// Runs `parse` one nesting level deeper. Fails if that exceeds the limit.
    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.shared.depth == NESTING_MAX {
            return self.error(&format!("actions and parentheses nest more than {NESTING_MAX} deep"));
        }
        self.shared.depth += 1;
        let parsed = parse(self);
        self.shared.depth -= 1;
        parsed
    }

    fn top_level(&mut self) -> Result<Vec<Node>> {
        let mut nodes = Vec::new();
        while self.peek() != Kind::Eof {
            if self.peek() == Kind::LeftDelimiter {
                let delimiter = self.next();
                let word = self.next_word();
                if word.kind == Kind::Define {
                    Parser::new(&mut *self.shared).definition()?;
                    continue;
                }
                self.returned.extend([word, delimiter]);
            }
            match self.text_or_action()? {
                Parsed::Node(node) => nodes.push(node),
                Parsed::Ending(ending) => return self.error(&format!("unexpected {}", ending.as_str())),
            }
        }
        Ok(nodes)
    }

    fn definition(&mut self) -> Result<()> {
        let name = self.template_name("define clause")?.1;
        self.expect(Kind::RightDelimiter, "define clause")?;
        self.define(name, "define clause")
    }

    /// Parses the body of a definition up to its `end`, and stores the definition.
    fn define(&mut self, name: String, context: &str) -> Result<()> {
        let (nodes, ending) = self.nested(Self::list)?;
        if let Ending::Else = ending {
            return self.error(&format!("unexpected {{{{else}}}} in {context}"));
        }
        let definition = Definition { name, source: self.shared.source.clone(), nodes };
        let earlier = self.shared.definitions.iter().position(|earlier| earlier.name == definition.name);
        match earlier {
            None => self.shared.definitions.push(definition),
            Some(index) if self.shared.definitions[index].is_empty() => {
                self.shared.definitions[index] = definition;
            }
            Some(_) if definition.is_empty() => {}
            Some(_) => {
                return self
                    .error(&format!("template: multiple definition of template {:?}", definition.name));
            }
        }
        Ok(())
    }

    fn list(&mut self) -> Result<(Vec<Node>, Ending)> {
        let mut nodes = Vec::new();
        while self.peek_word().0 != Kind::Eof {
            match self.text_or_action()? {
                Parsed::Node(node) => nodes.push(node),
                Parsed::Ending(ending) => return Ok((nodes, ending)),
            }
        }
        self.error("unexpected EOF")
    }

    fn text_or_action(&mut self) -> Result<Parsed> {
        let token = self.next_word();
        match token.kind {
            Kind::Text => Ok(Parsed::Node(Node::Text(token.text))),
            Kind::LeftDelimiter => {
                self.action_line = Some(token.line);
                let parsed = self.action();
                self.action_line = None;
                parsed
            }
            _ => self.unexpected(&token, "input"),
        }
    }

    fn action(&mut self) -> Result<Parsed> {
        let token = self.next_word();
        Ok(Parsed::Node(match token.kind {
            Kind::Block => self.block()?,
            Kind::Break => {
                self.leave_range("{{break}}")?;
                Node::Break
            }
            Kind::Continue => {
                self.leave_range("{{continue}}")?;
                Node::Continue
            }
            Kind::Else => {
                if !matches!(self.peek_word().0, Kind::If | Kind::With) {
                    self.expect(Kind::RightDelimiter, "else")?;
                }
                return Ok(Parsed::Ending(Ending::Else));
            }
            Kind::End => {
                self.expect(Kind::RightDelimiter, "end")?;
                return Ok(Parsed::Ending(Ending::End));
            }
            Kind::If => self.branch(Keyword::If)?,
            Kind::Range => self.branch(Keyword::Range)?,
            Kind::With => self.branch(Keyword::With)?,
            Kind::Template => self.template()?,
            _ => {
                self.returned.push(token);
                Node::Action(self.pipe("command", Kind::RightDelimiter)?)
            }
        }))
    }

    fn leave_range(&mut self, action: &str) -> Result<()> {
        self.expect(Kind::RightDelimiter, action)?;
        if self.ranges == 0 { self.error(&format!("{action} outside {{{{range}}}}")) } else { Ok(()) }
    }

    fn branch(&mut self, keyword: Keyword) -> Result<Node> {
        let variables = self.variables.len();
        let branch = self.nested(|parser| parser.branch_parts(keyword))?;
        self.variables.truncate(variables);
        Ok(Node::Branch(keyword, branch))
    }

    fn branch_parts(&mut self, keyword: Keyword) -> Result<Branch> {
        let pipe = self.pipe(keyword.as_str(), Kind::RightDelimiter)?;
        self.ranges += usize::from(keyword == Keyword::Range);
        let (body, ending) = self.list()?;
        self.ranges -= usize::from(keyword == Keyword::Range);
        let Ending::Else = ending else { return Ok(Branch { pipe, body, otherwise: Vec::new() }) };
        let otherwise = match (keyword, self.peek()) {
            (Keyword::If, Kind::If) | (Keyword::With, Kind::With) => {
                self.next();
                vec![self.branch(keyword)?]
            }
            _ => {
                let (otherwise, ending) = self.list()?;
                if let Ending::Else = ending {
                    return self.error("expected end; found {{else}}");
                }
                otherwise
            }
        };
        Ok(Branch { pipe, body, otherwise })
    }

    /// Parses a template name, and returns it with its position.
    fn template_name(&mut self, context: &str) -> Result<(usize, String)> {
        let token = self.next_word();
        match token.kind {
            Kind::QuotedText | Kind::RawText => match literal::unquote(&token.text) {
                Ok(name) => Ok((token.position, name)),
                Err(error) => self.error(&error),
            },
            _ => self.unexpected(&token, context),
        }
    }

    fn block(&mut self) -> Result<Node> {
        let (position, name) = self.template_name("block clause")?;
        let argument = Some(self.pipe("block clause", Kind::RightDelimiter)?);
        Parser::new(&mut *self.shared).define(name.clone(), "block clause")?;
        Ok(Node::Template { position, name, argument })
    }

    fn template(&mut self) -> Result<Node> {
        let (position, name) = self.template_name("template clause")?;
        let token = self.next_word();
        let mut argument = None;
        if token.kind != Kind::RightDelimiter {
            self.returned.push(token);
            argument = Some(self.pipe("template clause", Kind::RightDelimiter)?);
        }
        Ok(Node::Template { position, name, argument })
    }

    fn pipe(&mut self, context: &str, end: Kind) -> Result<Pipe> {
        let position = self.peek_word().1;
        let mut pipe = Pipe { position, variables: Vec::new(), assigns: false, commands: Vec::new() };
        self.declarations(&mut pipe, context)?;
        loop {
            let token = self.next_word();
            match token.kind {
                kind if kind == end => break,
                Kind::Bool
                | Kind::Character
                | Kind::Dot
                | Kind::Field
                | Kind::Identifier
                | Kind::Number
                | Kind::Nil
                | Kind::RawText
                | Kind::QuotedText
                | Kind::Variable
                | Kind::LeftParenthesis => {
                    self.returned.push(token);
                    pipe.commands.push(self.command()?);
                }
                _ => return self.unexpected(&token, context),
            }
        }
        if pipe.commands.is_empty() {
            return self.error(&format!("missing value for {context}"));
        }
        for (index, command) in pipe.commands.iter().enumerate().skip(1) {
            let term = &command.operands[0].term;
            if matches!(term, Term::Bool(_) | Term::Dot | Term::Nil | Term::Number(_) | Term::Text { .. }) {
                let stage = index + 1;
                return self.error(&format!("non executable command in pipeline stage {stage}"));
            }
        }
        Ok(pipe)
    }

    /// Parses the variables before `:=` or `=`.
    fn declarations(&mut self, pipe: &mut Pipe, context: &str) -> Result<()> {
        while self.peek_word().0 == Kind::Variable {
            let variable = self.next();
            let behind = self.next();
            let spaced = behind.kind == Kind::Space;
            let sign = if spaced { self.next_word() } else { behind.clone() };
            let comma = sign.kind == Kind::Sign && sign.text == ",";
            if !comma && !matches!(sign.kind, Kind::Assign | Kind::Declare) {
                // The variable is an operand. Push the whitespace back too, because it separates the operand
                // from its arguments.
                self.returned.push(sign);
                if spaced {
                    self.returned.push(behind);
                }
                self.returned.push(variable);
                return Ok(());
            }
            pipe.variables.push(variable.text.clone());
            self.variables.push(variable.text);
            if !comma {
                pipe.assigns = sign.kind == Kind::Assign;
                return Ok(());
            }
            if context != "range" || pipe.variables.len() > 1 {
                return self.error(&format!("too many declarations in {context}"));
            }
            let next = self.peek_word().0;
            if !matches!(next, Kind::Variable | Kind::RightDelimiter | Kind::RightParenthesis) {
                return self.error("range can only initialize variables");
            }
        }
        Ok(())
    }

    fn command(&mut self) -> Result<Command> {
        let mut operands = Vec::new();
        loop {
            self.peek_word();
            operands.extend(self.operand()?);
            let token = self.next();
            match token.kind {
                Kind::Space => {}
                Kind::RightDelimiter | Kind::RightParenthesis => {
                    self.returned.push(token);
                    break;
                }
                Kind::Pipe => break,
                _ => return self.unexpected(&token, "operand"),
            }
        }
        if operands.is_empty() { self.error("empty command") } else { Ok(Command { operands }) }
    }

    fn operand(&mut self) -> Result<Option<Operand>> {
        let Some(operand) = self.term()? else { return Ok(None) };
        if self.peek() != Kind::Field {
            return Ok(Some(operand));
        }
        let position = self.peek_word().1;
        let mut fields = Vec::new();
        while self.peek() == Kind::Field {
            fields.push(self.next().text[1..].to_string());
        }
        let term = match operand.term {
            Term::Field(mut names) => {
                names.extend(fields);
                Term::Field(names)
            }
            Term::Variable(mut names) => {
                names.extend(fields);
                Term::Variable(names)
            }
            Term::Bool(_) | Term::Text { .. } | Term::Number(_) | Term::Nil | Term::Dot => {
                return self.error(&format!("unexpected . after term {:?}", operand.to_string()));
            }
            _ => Term::Chain(Box::new(operand), fields),
        };
        Ok(Some(Operand { position, term }))
    }

    fn term(&mut self) -> Result<Option<Operand>> {
        let token = self.next_word();
        let term = match token.kind {
            Kind::Identifier if (self.shared.is_function)(&token.text) => Term::Function(token.text),
            Kind::Identifier => return self.error(&format!("function {:?} not defined", token.text)),
            Kind::Dot => Term::Dot,
            Kind::Nil => Term::Nil,
            Kind::Variable if self.variables.contains(&token.text) => Term::Variable(vec![token.text]),
            Kind::Variable => return self.error(&format!("undefined variable {:?}", token.text)),
            Kind::Field => Term::Field(vec![token.text[1..].to_string()]),
            Kind::Bool => Term::Bool(token.text == "true"),
            Kind::Character | Kind::Number => {
                let is_character = token.kind == Kind::Character;
                let number =
                    if is_character { literal::character(&token.text) } else { literal::number(&token.text) };
                match number {
                    Ok(number) => Term::Number(number),
                    Err(error) => return self.error(&error),
                }
            }
            Kind::LeftParenthesis => {
                let parse = |parser: &mut Self| parser.pipe("parenthesized pipeline", Kind::RightParenthesis);
                Term::Pipe(self.nested(parse)?)
            }
            Kind::QuotedText | Kind::RawText => match literal::unquote(&token.text) {
                Ok(text) => Term::Text { quoted: token.text, text },
                Err(error) => return self.error(&error),
            },
            _ => {
                self.returned.push(token);
                return Ok(None);
            }
        };
        Ok(Some(Operand { position: token.position, term }))
    }
}
