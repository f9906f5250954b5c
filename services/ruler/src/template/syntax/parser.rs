//! The parser for Go templates.
//!
//! Errors report the line of the last token that was read, which may come after the offending token. To
//! report the same lines, the parser looks ahead exactly as far as Go's does.

use std::sync::Arc;

use saturn_model::format_bytes;

use super::lexer::{Lexer, Token, TokenKind};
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
            "template: {name}: source of {} exceeds the limit of {}",
            format_bytes(text.len() as u64),
            format_bytes(SOURCE_BYTES_MAX as u64)
        ));
    }
    let source = Arc::new(Source { name: name.into(), text: text.into() });
    let shared =
        &mut SharedState { lexer: Lexer::new(text), source, is_function, definitions: Vec::new(), depth: 0 };
    let mut parser = Parser::new(shared);
    let nodes = parser.top_level()?;
    let main = Definition { name: name.into(), source: shared.source.clone(), nodes };
    let mut definitions = std::mem::take(&mut shared.definitions);
    definitions.retain(|definition| definition.name != name || main.is_empty());
    definitions.insert(0, main);
    Ok(definitions)
}

/// State shared between the top-level parser and the parsers of nested definitions.
struct SharedState<'a> {
    lexer: Lexer<'a>,
    source: Arc<Source>,
    is_function: &'a dyn Fn(&str) -> bool,
    definitions: Vec<Definition>,
    /// The number of open actions and parentheses.
    depth: usize,
}

struct Parser<'s, 'a> {
    shared: &'s mut SharedState<'a>,
    /// The line of the last token read from the lexer.
    last_line: usize,
    /// Stack of tokens that were pushed back. The last one is returned next.
    pushed_back: Vec<Token>,
    variables: Vec<String>,
    action_line: Option<usize>,
    ranges: usize,
}

/// The action that ended a list of nodes.
enum Terminator {
    End,
    Else,
}

impl Terminator {
    fn as_str(&self) -> &'static str {
        match self {
            Self::End => "{{end}}",
            Self::Else => "{{else}}",
        }
    }
}

enum ParsedItem {
    Node(Node),
    Terminator(Terminator),
}

type Result<T, E = String> = std::result::Result<T, E>;

impl<'s, 'a> Parser<'s, 'a> {
    fn new(shared: &'s mut SharedState<'a>) -> Self {
        let variables = vec!["$".to_string()];
        Self { shared, last_line: 0, pushed_back: Vec::new(), variables, action_line: None, ranges: 0 }
    }

    fn next(&mut self) -> Token {
        self.pushed_back.pop().unwrap_or_else(|| {
            let token = self.shared.lexer.next_token();
            self.last_line = token.line;
            token
        })
    }

    fn next_non_space(&mut self) -> Token {
        loop {
            let token = self.next();
            if token.kind != TokenKind::Space {
                return token;
            }
        }
    }

    fn peek(&mut self) -> TokenKind {
        let token = self.next();
        let kind = token.kind;
        self.pushed_back.push(token);
        kind
    }

    /// Skips whitespace, and returns the kind and position of the next token without consuming it.
    fn peek_non_space(&mut self) -> (TokenKind, usize) {
        let token = self.next_non_space();
        let seen = (token.kind, token.position);
        self.pushed_back.push(token);
        seen
    }

    fn error<T>(&self, text: &str) -> Result<T> {
        Err(format!("template: {}:{}: {text}", self.shared.source.name, self.last_line))
    }

    fn unexpected<T>(&self, token: &Token, context: &str) -> Result<T> {
        if token.kind != TokenKind::Error {
            return self.error(&format!("unexpected {} in {context}", token.quoted()));
        }
        let started = self.action_line.filter(|&line| line != token.line).map_or_else(String::new, |line| {
            let action = if token.text.ends_with(" action") { "" } else { " in action" };
            format!("{action} started at {}:{line}", self.shared.source.name)
        });
        self.error(&format!("{}{started}", token.text))
    }

    fn expect(&mut self, kind: TokenKind, context: &str) -> Result<Token> {
        let token = self.next_non_space();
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
        while self.peek() != TokenKind::Eof {
            if self.peek() == TokenKind::LeftDelimiter {
                let delimiter = self.next();
                let word = self.next_non_space();
                if word.kind == TokenKind::Define {
                    Parser::new(&mut *self.shared).definition()?;
                    continue;
                }
                self.pushed_back.extend([word, delimiter]);
            }
            match self.text_or_action()? {
                ParsedItem::Node(node) => nodes.push(node),
                ParsedItem::Terminator(terminator) => {
                    return self.error(&format!("unexpected {}", terminator.as_str()));
                }
            }
        }
        Ok(nodes)
    }

    fn definition(&mut self) -> Result<()> {
        let name = self.template_name("define clause")?.1;
        self.expect(TokenKind::RightDelimiter, "define clause")?;
        self.define(name, "define clause")
    }

    /// Parses the body of a definition up to its `end`, and stores the definition.
    fn define(&mut self, name: String, context: &str) -> Result<()> {
        let (nodes, terminator) = self.nested(Self::list)?;
        if let Terminator::Else = terminator {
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

    fn list(&mut self) -> Result<(Vec<Node>, Terminator)> {
        let mut nodes = Vec::new();
        while self.peek_non_space().0 != TokenKind::Eof {
            match self.text_or_action()? {
                ParsedItem::Node(node) => nodes.push(node),
                ParsedItem::Terminator(terminator) => return Ok((nodes, terminator)),
            }
        }
        self.error("unexpected EOF")
    }

    fn text_or_action(&mut self) -> Result<ParsedItem> {
        let token = self.next_non_space();
        match token.kind {
            TokenKind::Text => Ok(ParsedItem::Node(Node::Text(token.text))),
            TokenKind::LeftDelimiter => {
                self.action_line = Some(token.line);
                let parsed = self.action();
                self.action_line = None;
                parsed
            }
            _ => self.unexpected(&token, "input"),
        }
    }

    fn action(&mut self) -> Result<ParsedItem> {
        let token = self.next_non_space();
        Ok(ParsedItem::Node(match token.kind {
            TokenKind::Block => self.block()?,
            TokenKind::Break => {
                self.leave_range("{{break}}")?;
                Node::Break
            }
            TokenKind::Continue => {
                self.leave_range("{{continue}}")?;
                Node::Continue
            }
            TokenKind::Else => {
                if !matches!(self.peek_non_space().0, TokenKind::If | TokenKind::With) {
                    self.expect(TokenKind::RightDelimiter, "else")?;
                }
                return Ok(ParsedItem::Terminator(Terminator::Else));
            }
            TokenKind::End => {
                self.expect(TokenKind::RightDelimiter, "end")?;
                return Ok(ParsedItem::Terminator(Terminator::End));
            }
            TokenKind::If => self.branch(Keyword::If)?,
            TokenKind::Range => self.branch(Keyword::Range)?,
            TokenKind::With => self.branch(Keyword::With)?,
            TokenKind::Template => self.template()?,
            _ => {
                self.pushed_back.push(token);
                Node::Action(self.pipe("command", TokenKind::RightDelimiter)?)
            }
        }))
    }

    fn leave_range(&mut self, action: &str) -> Result<()> {
        self.expect(TokenKind::RightDelimiter, action)?;
        if self.ranges == 0 { self.error(&format!("{action} outside {{{{range}}}}")) } else { Ok(()) }
    }

    fn branch(&mut self, keyword: Keyword) -> Result<Node> {
        let variables = self.variables.len();
        let branch = self.nested(|parser| parser.branch_parts(keyword))?;
        self.variables.truncate(variables);
        Ok(Node::Branch(keyword, branch))
    }

    fn branch_parts(&mut self, keyword: Keyword) -> Result<Branch> {
        let pipe = self.pipe(keyword.as_str(), TokenKind::RightDelimiter)?;
        self.ranges += usize::from(keyword == Keyword::Range);
        let (body, terminator) = self.list()?;
        self.ranges -= usize::from(keyword == Keyword::Range);
        let Terminator::Else = terminator else { return Ok(Branch { pipe, body, otherwise: Vec::new() }) };
        let otherwise = match (keyword, self.peek()) {
            (Keyword::If, TokenKind::If) | (Keyword::With, TokenKind::With) => {
                self.next();
                vec![self.branch(keyword)?]
            }
            _ => {
                let (otherwise, terminator) = self.list()?;
                if let Terminator::Else = terminator {
                    return self.error("expected end; found {{else}}");
                }
                otherwise
            }
        };
        Ok(Branch { pipe, body, otherwise })
    }

    /// Parses a template name, and returns it with its position.
    fn template_name(&mut self, context: &str) -> Result<(usize, String)> {
        let token = self.next_non_space();
        match token.kind {
            TokenKind::QuotedString | TokenKind::RawString => match literal::unquote(&token.text) {
                Ok(name) => Ok((token.position, name)),
                Err(error) => self.error(&error),
            },
            _ => self.unexpected(&token, context),
        }
    }

    fn block(&mut self) -> Result<Node> {
        let (position, name) = self.template_name("block clause")?;
        let argument = Some(self.pipe("block clause", TokenKind::RightDelimiter)?);
        Parser::new(&mut *self.shared).define(name.clone(), "block clause")?;
        Ok(Node::Template { position, name, argument })
    }

    fn template(&mut self) -> Result<Node> {
        let (position, name) = self.template_name("template clause")?;
        let token = self.next_non_space();
        let mut argument = None;
        if token.kind != TokenKind::RightDelimiter {
            self.pushed_back.push(token);
            argument = Some(self.pipe("template clause", TokenKind::RightDelimiter)?);
        }
        Ok(Node::Template { position, name, argument })
    }

    fn pipe(&mut self, context: &str, end: TokenKind) -> Result<Pipe> {
        let position = self.peek_non_space().1;
        let mut pipe = Pipe { position, variables: Vec::new(), assigns: false, commands: Vec::new() };
        self.declarations(&mut pipe, context)?;
        loop {
            let token = self.next_non_space();
            match token.kind {
                kind if kind == end => break,
                TokenKind::Bool
                | TokenKind::Character
                | TokenKind::Dot
                | TokenKind::Field
                | TokenKind::Identifier
                | TokenKind::Number
                | TokenKind::Nil
                | TokenKind::RawString
                | TokenKind::QuotedString
                | TokenKind::Variable
                | TokenKind::LeftParenthesis => {
                    self.pushed_back.push(token);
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
        while self.peek_non_space().0 == TokenKind::Variable {
            let variable = self.next();
            let following = self.next();
            let spaced = following.kind == TokenKind::Space;
            let operator = if spaced { self.next_non_space() } else { following.clone() };
            let comma = operator.kind == TokenKind::Punctuation && operator.text == ",";
            if !comma && !matches!(operator.kind, TokenKind::Assign | TokenKind::Declare) {
                // The variable is an operand. Push the whitespace back too, because it separates the operand
                // from its arguments.
                self.pushed_back.push(operator);
                if spaced {
                    self.pushed_back.push(following);
                }
                self.pushed_back.push(variable);
                return Ok(());
            }
            pipe.variables.push(variable.text.clone());
            self.variables.push(variable.text);
            if !comma {
                pipe.assigns = operator.kind == TokenKind::Assign;
                return Ok(());
            }
            if context != "range" || pipe.variables.len() > 1 {
                return self.error(&format!("too many declarations in {context}"));
            }
            let next = self.peek_non_space().0;
            if !matches!(next, TokenKind::Variable | TokenKind::RightDelimiter | TokenKind::RightParenthesis)
            {
                return self.error("range can only initialize variables");
            }
        }
        Ok(())
    }

    fn command(&mut self) -> Result<Command> {
        let mut operands = Vec::new();
        loop {
            self.peek_non_space();
            operands.extend(self.operand()?);
            let token = self.next();
            match token.kind {
                TokenKind::Space => {}
                TokenKind::RightDelimiter | TokenKind::RightParenthesis => {
                    self.pushed_back.push(token);
                    break;
                }
                TokenKind::Pipe => break,
                _ => return self.unexpected(&token, "operand"),
            }
        }
        if operands.is_empty() { self.error("empty command") } else { Ok(Command { operands }) }
    }

    fn operand(&mut self) -> Result<Option<Operand>> {
        let Some(operand) = self.term()? else { return Ok(None) };
        if self.peek() != TokenKind::Field {
            return Ok(Some(operand));
        }
        let position = self.peek_non_space().1;
        let mut fields = Vec::new();
        while self.peek() == TokenKind::Field {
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
        let token = self.next_non_space();
        let term = match token.kind {
            TokenKind::Identifier if (self.shared.is_function)(&token.text) => Term::Function(token.text),
            TokenKind::Identifier => return self.error(&format!("function {:?} not defined", token.text)),
            TokenKind::Dot => Term::Dot,
            TokenKind::Nil => Term::Nil,
            TokenKind::Variable if self.variables.contains(&token.text) => Term::Variable(vec![token.text]),
            TokenKind::Variable => return self.error(&format!("undefined variable {:?}", token.text)),
            TokenKind::Field => Term::Field(vec![token.text[1..].to_string()]),
            TokenKind::Bool => Term::Bool(token.text == "true"),
            TokenKind::Character | TokenKind::Number => {
                let is_character = token.kind == TokenKind::Character;
                let number =
                    if is_character { literal::character(&token.text) } else { literal::number(&token.text) };
                match number {
                    Ok(number) => Term::Number(number),
                    Err(error) => return self.error(&error),
                }
            }
            TokenKind::LeftParenthesis => {
                let parse =
                    |parser: &mut Self| parser.pipe("parenthesized pipeline", TokenKind::RightParenthesis);
                Term::Pipe(self.nested(parse)?)
            }
            TokenKind::QuotedString | TokenKind::RawString => match literal::unquote(&token.text) {
                Ok(text) => Term::Text { quoted: token.text, text },
                Err(error) => return self.error(&error),
            },
            _ => {
                self.pushed_back.push(token);
                return Ok(None);
            }
        };
        Ok(Some(Operand { position: token.position, term }))
    }
}
