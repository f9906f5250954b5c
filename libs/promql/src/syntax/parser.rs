//! The PromQL parser: recursive descent, with precedence climbing for binary expressions.
//!
//! Errors have the same message and position as in Prometheus's generated parser, and only the first is
//! reported. Each nesting level is counted before it is entered and each operator before it is added, so no
//! query can overflow the stack.

use std::ops::ControlFlow;

use saturn_model::{Matcher, work};

use crate::error::{ParseError, ParseErrorKind};
use crate::functions::function_named;
use crate::go_compat::{parse_number, unescape};
use crate::limits::ParseLimits;
use crate::span::Span;
use crate::syntax::ast::{
    Aggregate, AggregateOp, Binary, BinaryOp, Call, Cardinality, Expr, ExprKind, Grouping, NumberLiteral,
    UnaryOp, VectorMatching, VectorSelector,
};
use crate::syntax::check::{check, check_selector};
use crate::syntax::lexer::lex;
use crate::syntax::metricsql::with_hint;
use crate::syntax::token::{Keyword, Token, TokenKind};

/// The precedence of a sign, which binds more tightly than any binary operator except `^`.
const SIGN_PRECEDENCE: u8 = 6;

/// Parses and checks a query, with the default limits.
pub fn parse(query: &str) -> Result<Expr, ParseError> {
    parse_with_limits(query, &ParseLimits::default())
}

/// Parses and checks a query.
pub fn parse_with_limits(query: &str, limits: &ParseLimits) -> Result<Expr, ParseError> {
    whole_query(query, limits).map_err(|error| with_hint(query, error))
}

fn whole_query(query: &str, limits: &ParseLimits) -> ParseResult<Expr> {
    let mut parser = Parser::new(query, limits)?;
    if parser.peek() == &TokenKind::EndOfInput {
        return Err(parser.syntax_error(Span::default(), "no expression found in input"));
    }
    let expr = parser.expression(0)?;
    if parser.peek() != &TokenKind::EndOfInput {
        return Err(parser.unexpected("", ""));
    }
    check(&expr, query)?;
    Ok(expr)
}

/// Parses a series selector, as in the API's `match[]`. At least one matcher must not match the empty string.
pub fn parse_selector(text: &str) -> Result<Vec<Matcher>, ParseError> {
    let (selector, span) = lone_selector(text).map_err(|error| with_hint(text, error))?;
    check_selector(&selector, span, text)?;
    Ok(selector.matchers)
}

/// Parses a selector that restricts other selectors. All of its matchers may match the empty string, as in
/// `{env!="dev"}`.
pub fn parse_label_filter(text: &str) -> Result<Vec<Matcher>, ParseError> {
    Ok(lone_selector(text).map_err(|error| with_hint(text, error))?.0.matchers)
}

fn lone_selector(text: &str) -> ParseResult<(VectorSelector, Span)> {
    let mut parser = Parser::new(text, &ParseLimits::default())?;
    let selector = parser.vector_selector()?;
    if parser.peek() != &TokenKind::EndOfInput {
        return Err(parser.unexpected("", ""));
    }
    Ok(selector)
}

pub(super) struct Parser<'a> {
    pub(super) query: &'a str,
    tokens: Vec<Token>,
    next: usize,
    limits: ParseLimits,
    nesting: usize,
    operators: usize,
    /// The total length of the query and its macro expansions.
    bytes: usize,
}

pub(super) type ParseResult<T> = Result<T, ParseError>;

impl<'a> Parser<'a> {
    fn new(query: &'a str, limits: &ParseLimits) -> ParseResult<Self> {
        let (tokens, limits) = (Vec::new(), *limits);
        let mut parser = Self { query, tokens, next: 0, limits, nesting: 0, operators: 0, bytes: 0 };
        parser.tokenize()?;
        Ok(parser)
    }

    fn tokenize(&mut self) -> ParseResult<()> {
        self.bytes += self.query.len();
        if self.bytes > self.limits.query_bytes_max {
            let (length, max) = (self.bytes, self.limits.query_bytes_max);
            let message = format!(
                "query of {length} bytes exceeds the limit of {max} (tenant setting query_bytes_max)"
            );
            return Err(self.error(ParseErrorKind::TooLarge, Span::default(), message));
        }
        if let Err(error) = work::charge_steps(4 * self.query.len() + 20) {
            return Err(self.error(ParseErrorKind::TooLarge, Span::default(), error.to_string()));
        }
        self.tokens = lex(self.query);
        Ok(())
    }

    /// Parses a macro expansion, counting it against the limits of the enclosing query.
    pub(super) fn parse_expansion(&mut self, text: &str) -> ParseResult<Expr> {
        let mut parser = Parser { query: text, tokens: Vec::new(), next: 0, ..*self };
        parser.tokenize()?;
        let expr = parser.expression(0)?;
        (self.operators, self.bytes) = (parser.operators, parser.bytes);
        Ok(expr)
    }

    // Tokens.

    pub(super) fn token(&self) -> &Token {
        &self.tokens[self.next]
    }

    pub(super) fn peek(&self) -> &TokenKind {
        &self.token().kind
    }

    fn peek_second(&self) -> &TokenKind {
        let last = self.tokens.len() - 1;
        &self.tokens[(self.next + 1).min(last)].kind
    }

    pub(super) fn span(&self) -> Span {
        self.token().span
    }

    pub(super) fn text(&self, span: Span) -> &'a str {
        &self.query[span.start..span.end]
    }

    /// The span from `start` to the end of the last consumed token.
    pub(super) fn span_from(&self, start: usize) -> Span {
        let end = self.next.checked_sub(1).map_or(start, |last| self.tokens[last].span.end);
        Span::new(start, end)
    }

    /// Consumes a token. The final token (end of input or an error) is never consumed.
    pub(super) fn advance(&mut self) -> Span {
        let span = self.span();
        if self.next + 1 < self.tokens.len() {
            self.next += 1;
        }
        span
    }

    pub(super) fn accept(&mut self, kind: &TokenKind) -> bool {
        let accepted = self.peek() == kind;
        if accepted {
            self.advance();
        }
        accepted
    }

    pub(super) fn accept_keyword(&mut self, keyword: Keyword) -> bool {
        self.accept(&TokenKind::Keyword(keyword))
    }

    // Errors.

    pub(super) fn error(&self, kind: ParseErrorKind, span: Span, message: impl Into<String>) -> ParseError {
        ParseError { kind, span, at: span.line_column(self.query), message: message.into(), hint: None }
    }

    pub(super) fn syntax_error(&self, span: Span, message: impl Into<String>) -> ParseError {
        self.error(ParseErrorKind::Syntax, span, message)
    }

    /// Builds the error for an unexpected token. For a lexer error token, its message is used.
    pub(super) fn unexpected(&self, context: &str, expected: &str) -> ParseError {
        let token = self.token();
        let described = token.kind.describe(self.text(token.span));
        if matches!(token.kind, TokenKind::Error(_)) {
            return self.syntax_error(token.span, described);
        }
        let mut message = format!("unexpected {described}");
        if !context.is_empty() {
            message.push_str(&format!(" in {context}"));
        }
        if !expected.is_empty() {
            message.push_str(&format!(", expected {expected}"));
        }
        self.syntax_error(token.span, message)
    }

    pub(super) fn expect(&mut self, kind: &TokenKind, context: &str, expected: &str) -> ParseResult<()> {
        if self.accept(kind) { Ok(()) } else { Err(self.unexpected(context, expected)) }
    }

    /// Runs `parse` one nesting level deeper. Fails if that exceeds the limit.
    pub(super) fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        if self.nesting >= self.limits.nesting_max {
            let max = self.limits.nesting_max;
            let message = format!("expression is nested more than {max} levels deep (nesting_max)");
            return Err(self.error(ParseErrorKind::TooLarge, self.span(), message));
        }
        self.nesting += 1;
        let parsed = parse(self);
        self.nesting -= 1;
        parsed
    }

    /// Counts an operator or modifier, which makes the tree one level deeper.
    pub(super) fn count_operator(&mut self) -> ParseResult<()> {
        self.operators += 1;
        if self.operators > self.limits.operators_max {
            let max = self.limits.operators_max;
            let message = format!("expression has more than {max} operators (operators_max)");
            return Err(self.error(ParseErrorKind::TooLarge, self.span(), message));
        }
        Ok(())
    }

    // Expressions.

    /// Parses an expression whose operators have a precedence of at least `precedence_min`.
    fn expression(&mut self, precedence_min: u8) -> ParseResult<Expr> {
        self.nested(|parser| {
            let mut left = parser.operand()?;
            while let ControlFlow::Continue(op) = parser.next_operator(precedence_min) {
                parser.count_operator()?;
                left = parser.binary(left, op)?;
            }
            Ok(left)
        })
    }

    fn next_operator(&self, precedence_min: u8) -> ControlFlow<(), BinaryOp> {
        match self.peek() {
            TokenKind::Operator(op) if op.precedence() >= precedence_min => ControlFlow::Continue(*op),
            _ => ControlFlow::Break(()),
        }
    }

    fn binary(&mut self, left: Expr, op: BinaryOp) -> ParseResult<Expr> {
        self.advance();
        let return_bool = self.accept_keyword(Keyword::Bool);
        let matching = self.vector_matching(op)?;
        let precedence = if op == BinaryOp::Power { op.precedence() } else { op.precedence() + 1 };
        let right = self.expression(precedence)?;
        let span = left.span.to(right.span);
        let binary = Binary { op, left, right, matching, return_bool };
        Ok(Expr { span, kind: ExprKind::Binary(Box::new(binary)) })
    }

    fn vector_matching(&mut self, op: BinaryOp) -> ParseResult<VectorMatching> {
        let mut matching = VectorMatching::default();
        if op.is_set() {
            matching.cardinality = Cardinality::ManyToMany;
        }
        if let TokenKind::Keyword(keyword @ (Keyword::On | Keyword::Ignoring)) = *self.peek() {
            self.advance();
            matching.on = keyword == Keyword::On;
            matching.labels = self.grouping_labels()?;
            if let TokenKind::Keyword(keyword @ (Keyword::GroupLeft | Keyword::GroupRight)) = *self.peek() {
                self.advance();
                matching.cardinality = match keyword {
                    Keyword::GroupLeft => Cardinality::ManyToOne,
                    _ => Cardinality::OneToMany,
                };
                if self.peek() == &TokenKind::LeftParen {
                    matching.include = self.grouping_labels()?;
                }
            }
        }
        while let TokenKind::Keyword(keyword @ (Keyword::Fill | Keyword::FillLeft | Keyword::FillRight)) =
            *self.peek()
        {
            // `fill` without parentheses is a metric of that name.
            if self.peek_second() != &TokenKind::LeftParen {
                break;
            }
            self.advance();
            let value = self.fill_value()?;
            if keyword != Keyword::FillRight {
                matching.fill.left = Some(value);
            }
            if keyword != Keyword::FillLeft {
                matching.fill.right = Some(value);
            }
        }
        Ok(matching)
    }

    fn fill_value(&mut self) -> ParseResult<f64> {
        self.expect(&TokenKind::LeftParen, "fill modifier", "\"(\"")?;
        let value = self.signed_number()?.ok_or_else(|| self.unexpected("fill modifier", "number"))?;
        self.expect(&TokenKind::RightParen, "fill modifier", "\")\"")?;
        Ok(value)
    }

    /// Parses a unary expression, or a primary expression with its modifiers.
    fn operand(&mut self) -> ParseResult<Expr> {
        let op = match self.peek() {
            TokenKind::Operator(BinaryOp::Add) => UnaryOp::Plus,
            TokenKind::Operator(BinaryOp::Subtract) => UnaryOp::Minus,
            _ => {
                let primary = self.primary()?;
                return self.modifiers(primary);
            }
        };
        let start = self.advance().start;
        let mut inner = self.expression(SIGN_PRECEDENCE)?;
        let span = self.span_from(start);
        if let ExprKind::Number(number) = &mut inner.kind {
            if op == UnaryOp::Minus {
                number.value = -number.value;
            }
            return Ok(Expr { span, kind: inner.kind });
        }
        Ok(Expr { span, kind: ExprKind::Unary(op, Box::new(inner)) })
    }

    fn primary(&mut self) -> ParseResult<Expr> {
        let start = self.span().start;
        let kind = match *self.peek() {
            TokenKind::Number | TokenKind::Duration => {
                ExprKind::Number(self.number_literal()?.expect("a number is next"))
            }
            TokenKind::StringLiteral => ExprKind::String(self.string_literal()?),
            TokenKind::LeftParen => {
                self.advance();
                let inner = self.expression(0)?;
                self.expect(&TokenKind::RightParen, "", "")?;
                ExprKind::Paren(Box::new(inner))
            }
            TokenKind::Aggregate(op)
                if matches!(
                    self.peek_second(),
                    TokenKind::LeftParen | TokenKind::Keyword(Keyword::By | Keyword::Without)
                ) =>
            {
                self.aggregate(op)?
            }
            TokenKind::Identifier
            | TokenKind::Keyword(Keyword::Start | Keyword::End | Keyword::Step | Keyword::Range)
                if self.peek_second() == &TokenKind::LeftParen =>
            {
                self.call()?
            }
            _ => {
                let (selector, span) = self.vector_selector()?;
                return Ok(Expr { span, kind: ExprKind::VectorSelector(selector) });
            }
        };
        Ok(Expr { span: self.span_from(start), kind })
    }

    fn call(&mut self) -> ParseResult<ExprKind> {
        let name_span = self.advance();
        let name = self.text(name_span);
        let args = self.arguments()?;
        let function = function_named(name).ok_or_else(|| {
            let message = format!("unknown function with name \"{name}\"");
            self.syntax_error(name_span, message)
        })?;
        let call = ExprKind::Call(Call { function, args });
        let expanded = self.expand_macro(Expr { span: self.span_from(name_span.start), kind: call })?;
        Ok(expanded.kind)
    }

    /// `(a, b, c)`
    fn arguments(&mut self) -> ParseResult<Vec<Expr>> {
        self.expect(&TokenKind::LeftParen, "", "")?;
        let mut args = Vec::new();
        if self.accept(&TokenKind::RightParen) {
            return Ok(args);
        }
        loop {
            args.push(self.expression(0)?);
            let comma = self.span();
            if !self.accept(&TokenKind::Comma) {
                break;
            }
            if self.peek() == &TokenKind::RightParen {
                return Err(self.syntax_error(comma, "trailing commas not allowed in function call args"));
            }
        }
        self.expect(&TokenKind::RightParen, "", "")?;
        Ok(args)
    }

    fn aggregate(&mut self, op: AggregateOp) -> ParseResult<ExprKind> {
        let start = self.advance().start;
        let before = self.grouping()?;
        let mut args = self.arguments()?;
        let grouping = match before {
            Some(grouping) => grouping,
            None => self.grouping()?.unwrap_or(Grouping::By(Vec::new())),
        };
        let span = self.span_from(start);
        let expected_args = if op.param_type().is_some() { 2 } else { 1 };
        if args.is_empty() {
            return Err(self.syntax_error(span, "no arguments for aggregate expression provided"));
        }
        if args.len() != expected_args {
            let message = format!(
                "wrong number of arguments for aggregate expression provided, expected {expected_args}, got {}",
                args.len()
            );
            return Err(self.syntax_error(span, message));
        }
        let expr = args.pop().expect("the number of arguments was checked");
        let aggregate = Aggregate { op, expr, param: args.pop(), grouping };
        Ok(ExprKind::Aggregate(Box::new(aggregate)))
    }

    fn grouping(&mut self) -> ParseResult<Option<Grouping>> {
        if self.accept_keyword(Keyword::By) {
            Ok(Some(Grouping::By(self.grouping_labels()?)))
        } else if self.accept_keyword(Keyword::Without) {
            Ok(Some(Grouping::Without(self.grouping_labels()?)))
        } else {
            Ok(None)
        }
    }

    /// `(a, "b c", d)`
    fn grouping_labels(&mut self) -> ParseResult<Vec<String>> {
        let context = "grouping opts";
        self.expect(&TokenKind::LeftParen, context, "\"(\"")?;
        let mut labels = Vec::new();
        while !self.accept(&TokenKind::RightParen) {
            labels.push(self.grouping_label()?);
            if !self.accept(&TokenKind::Comma) {
                self.expect(&TokenKind::RightParen, context, "\",\" or \")\"")?;
                break;
            }
        }
        Ok(labels)
    }

    fn grouping_label(&mut self) -> ParseResult<String> {
        match self.peek() {
            TokenKind::StringLiteral => {
                let span = self.span();
                let bytes = self.string_literal()?;
                let valid = String::from_utf8(bytes).ok().filter(|name| !name.is_empty());
                valid.ok_or_else(|| self.syntax_error(span, "invalid label name in grouping opts"))
            }
            TokenKind::Identifier
            | TokenKind::MetricIdentifier
            | TokenKind::Keyword(_)
            | TokenKind::Aggregate(_)
            | TokenKind::Operator(BinaryOp::And | BinaryOp::Or | BinaryOp::Unless | BinaryOp::Atan2) => {
                let span = self.advance();
                Ok(self.text(span).into())
            }
            _ => Err(self.unexpected("grouping opts", "label")),
        }
    }

    // Literals.

    /// Parses a number, or a duration as seconds. Consumes nothing if the next token is neither.
    pub(super) fn number_literal(&mut self) -> ParseResult<Option<NumberLiteral>> {
        let span = self.span();
        let text = self.text(span);
        let literal = match self.peek() {
            TokenKind::Number => {
                let value = parse_number(text)
                    .map_err(|e| self.syntax_error(span, format!("error parsing number: {e}")))?;
                NumberLiteral { value, is_duration: false }
            }
            TokenKind::Duration => {
                let value = self.duration_seconds(span)?;
                NumberLiteral { value, is_duration: true }
            }
            _ => return Ok(None),
        };
        self.advance();
        Ok(Some(literal))
    }

    /// Parses a number or duration with an optional sign.
    pub(super) fn signed_number(&mut self) -> ParseResult<Option<f64>> {
        let negative = self.peek() == &TokenKind::Operator(BinaryOp::Subtract);
        if negative || self.peek() == &TokenKind::Operator(BinaryOp::Add) {
            self.advance();
        }
        let sign = if negative { -1.0 } else { 1.0 };
        Ok(self.number_literal()?.map(|literal| sign * literal.value))
    }

    pub(super) fn string_literal(&mut self) -> ParseResult<Vec<u8>> {
        let span = self.advance();
        let text = self.text(span);
        let inner = &text[1..text.len() - 1];
        Ok(match char::from(text.as_bytes()[0]) {
            '`' => inner.into(),
            quote => unescape(inner, quote).expect("the lexer has checked the escapes"),
        })
    }
}
