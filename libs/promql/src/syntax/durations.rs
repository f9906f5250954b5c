//! Parses and evaluates durations in selectors: literals, arithmetic, `step()` and `range()`.

use crate::duration::parse_duration;
use crate::go_compat::{to_float, to_integer};
use crate::span::Span;
use crate::syntax::ast::{BinaryOp, DurationExpr, DurationExprKind, DurationSetting, NumberLiteral};
use crate::syntax::parser::{ParseResult, Parser};
use crate::syntax::token::{Keyword, TokenKind};

const EXPECTED: &str = "number, duration, step(), or range()";
/// Maximum duration in seconds: the number of nanoseconds must fit in 63 bits.
const SECONDS_MAX: f64 = 9_223_372_036.0;
/// The precedence of a sign, which binds more tightly than any binary operator except `^`.
const SIGN_PRECEDENCE: u8 = 6;

/// The query parameters that a duration expression can refer to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DurationContext {
    /// The query's step in milliseconds; 0 for an instant query.
    pub(crate) step_ms: i64,
    /// The time from the query's start to its end.
    pub(crate) range_ms: i64,
}

impl DurationSetting {
    /// The duration in milliseconds.
    pub(crate) fn milliseconds(&self, context: DurationContext) -> i64 {
        match self {
            DurationSetting::Fixed(milliseconds) => *milliseconds,
            DurationSetting::Computed(expr) => to_integer((expr.seconds(context) * 1000.0).round()),
        }
    }
}

impl DurationExpr {
    fn seconds(&self, context: DurationContext) -> f64 {
        match &self.kind {
            DurationExprKind::Number(number) => number.value,
            DurationExprKind::Step => to_float(context.step_ms) / 1000.0,
            DurationExprKind::Range => to_float(context.range_ms) / 1000.0,
            DurationExprKind::Negative(inner) => -inner.seconds(context),
            DurationExprKind::Paren(inner) => inner.seconds(context),
            DurationExprKind::MinOf(a, b) => a.seconds(context).min(b.seconds(context)),
            DurationExprKind::MaxOf(a, b) => a.seconds(context).max(b.seconds(context)),
            DurationExprKind::Binary(op, a, b) => {
                let (a, b) = (a.seconds(context), b.seconds(context));
                match op {
                    BinaryOp::Add => a + b,
                    BinaryOp::Subtract => a - b,
                    BinaryOp::Multiply => a * b,
                    BinaryOp::Divide => a / b,
                    BinaryOp::Modulo => a % b,
                    _ => a.powf(b),
                }
            }
        }
    }
}

impl Parser<'_> {
    /// Parses a duration literal as seconds.
    pub(super) fn duration_seconds(&self, span: Span) -> ParseResult<f64> {
        let milliseconds =
            parse_duration(self.text(span)).map_err(|e| self.syntax_error(span, e.to_string()))?;
        Ok(to_float(milliseconds) / 1000.0)
    }

    /// Parses a range or step. A literal must be positive; an expression is checked when it is evaluated.
    pub(super) fn duration_in_brackets(&mut self, context: &str) -> ParseResult<DurationSetting> {
        let expr = self.duration_expr(0, context)?;
        let span = expr.span;
        let setting = self.setting(expr)?;
        match setting {
            DurationSetting::Fixed(..=0) => Err(self.syntax_error(span, "duration must be greater than 0")),
            _ => Ok(setting),
        }
    }

    /// Parses the argument of `offset`: a signed number, a call, or an expression in parentheses.
    pub(super) fn offset_duration(&mut self) -> ParseResult<DurationSetting> {
        let expr = self.duration_operand(SIGN_PRECEDENCE + 1, "offset")?;
        self.setting(expr)
    }

    fn setting(&self, expr: DurationExpr) -> ParseResult<DurationSetting> {
        let DurationExprKind::Number(number) = expr.kind else {
            return Ok(DurationSetting::Computed(expr));
        };
        if number.value.is_nan() || number.value.abs() > SECONDS_MAX {
            return Err(self.syntax_error(expr.span, "duration out of range"));
        }
        // Round to nanoseconds, then truncate to milliseconds, as Prometheus does.
        let nanoseconds = to_integer((number.value * 1e9).round());
        Ok(DurationSetting::Fixed(nanoseconds / 1_000_000))
    }

    fn duration_expr(&mut self, precedence_min: u8, context: &str) -> ParseResult<DurationExpr> {
        self.nested(|parser| {
            let mut left = parser.duration_operand(SIGN_PRECEDENCE, context)?;
            while let TokenKind::Operator(op) = *parser.peek() {
                let arithmetic = matches!(
                    op,
                    BinaryOp::Add
                        | BinaryOp::Subtract
                        | BinaryOp::Multiply
                        | BinaryOp::Divide
                        | BinaryOp::Modulo
                        | BinaryOp::Power
                );
                if !arithmetic || op.precedence() < precedence_min {
                    break;
                }
                parser.count_operator()?;
                left = parser.duration_binary(left, op, context)?;
            }
            Ok(left)
        })
    }

    fn duration_binary(
        &mut self,
        left: DurationExpr,
        op: BinaryOp,
        context: &str,
    ) -> ParseResult<DurationExpr> {
        let operator = self.advance();
        let precedence = if op == BinaryOp::Power { op.precedence() } else { op.precedence() + 1 };
        let right = self.duration_expr(precedence, context)?;
        let divides_by_zero = matches!(right.kind, DurationExprKind::Number(number) if number.value == 0.0);
        match op {
            BinaryOp::Divide if divides_by_zero => Err(self.syntax_error(operator, "division by zero")),
            BinaryOp::Modulo if divides_by_zero => Err(self.syntax_error(operator, "modulo by zero")),
            _ => Ok(DurationExpr {
                span: left.span.to(right.span),
                kind: DurationExprKind::Binary(op, Box::new(left), Box::new(right)),
            }),
        }
    }

    /// Parses an operand with an optional sign. The sign covers operators with a precedence of at least
    /// `sign_precedence`.
    fn duration_operand(&mut self, sign_precedence: u8, context: &str) -> ParseResult<DurationExpr> {
        let start = self.span().start;
        let negative = match self.peek() {
            TokenKind::Operator(BinaryOp::Subtract) => true,
            TokenKind::Operator(BinaryOp::Add) => false,
            _ => return self.duration_primary(context),
        };
        self.advance();
        let inner = if sign_precedence > SIGN_PRECEDENCE {
            self.nested(|parser| parser.duration_operand(sign_precedence, context))?
        } else {
            self.duration_expr(sign_precedence, context)?
        };
        let span = self.span_from(start);
        let kind = match inner.kind {
            kind if !negative => kind,
            DurationExprKind::Number(number) => {
                DurationExprKind::Number(NumberLiteral { value: -number.value, ..number })
            }
            kind => DurationExprKind::Negative(Box::new(DurationExpr { span: inner.span, kind })),
        };
        Ok(DurationExpr { span, kind })
    }

    fn duration_primary(&mut self, context: &str) -> ParseResult<DurationExpr> {
        let start = self.span().start;
        let kind = match *self.peek() {
            TokenKind::Number | TokenKind::Duration => {
                let literal = self.number_literal()?;
                DurationExprKind::Number(literal.expect("a number is next"))
            }
            TokenKind::Keyword(keyword @ (Keyword::Step | Keyword::Range)) => {
                self.advance();
                self.expect(&TokenKind::LeftParen, context, EXPECTED)?;
                self.expect(&TokenKind::RightParen, context, EXPECTED)?;
                if keyword == Keyword::Step { DurationExprKind::Step } else { DurationExprKind::Range }
            }
            TokenKind::LeftParen => {
                self.advance();
                let inner = self.duration_expr(0, context)?;
                self.expect(&TokenKind::RightParen, context, "\")\"")?;
                DurationExprKind::Paren(Box::new(inner))
            }
            TokenKind::Identifier => self.duration_call(context)?,
            _ => return Err(self.unexpected(context, EXPECTED)),
        };
        Ok(DurationExpr { span: self.span_from(start), kind })
    }

    /// `min_of(a, b)` or `max_of(a, b)`
    fn duration_call(&mut self, context: &str) -> ParseResult<DurationExprKind> {
        let make = match self.text(self.span()).to_ascii_lowercase().as_str() {
            "min_of" => DurationExprKind::MinOf,
            "max_of" => DurationExprKind::MaxOf,
            _ => return Err(self.unexpected(context, EXPECTED)),
        };
        self.advance();
        self.expect(&TokenKind::LeftParen, context, "\"(\"")?;
        let left = self.duration_expr(0, context)?;
        self.expect(&TokenKind::Comma, context, "\",\"")?;
        let right = self.duration_expr(0, context)?;
        self.expect(&TokenKind::RightParen, context, "\")\"")?;
        Ok(make(Box::new(left), Box::new(right)))
    }
}
