//! The tokens of PromQL.

use crate::Span;
use crate::syntax::ast::{AggregateOp, BinaryOp};

/// A token with its source position.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Token {
    pub(crate) kind: TokenKind,
    pub(crate) span: Span,
}

/// The type of a token. The lexer accepts only some of them inside braces and brackets.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TokenKind {
    /// The end of the query.
    EndOfInput,
    /// A lexing error with its message. It is always the last token.
    Error(String),
    Identifier,
    /// An identifier with a colon.
    MetricIdentifier,
    Number,
    Duration,
    /// A string literal, with its quotes.
    StringLiteral,
    LeftParen,
    RightParen,
    LeftBrace,
    RightBrace,
    LeftBracket,
    RightBracket,
    Comma,
    Colon,
    /// `=`
    Assign,
    /// `=~`
    EqualRegex,
    /// `!~`
    NotEqualRegex,
    /// `@`
    At,
    Operator(BinaryOp),
    Aggregate(AggregateOp),
    Keyword(Keyword),
}

/// Reserved words. All but a few may still name a metric or a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keyword {
    Offset,
    Anchored,
    Smoothed,
    By,
    Without,
    On,
    Ignoring,
    GroupLeft,
    GroupRight,
    Bool,
    Fill,
    FillLeft,
    FillRight,
    Start,
    End,
    Step,
    Range,
}

/// Looks up a reserved word, ignoring case.
pub(crate) fn reserved_word(word: &str) -> Option<TokenKind> {
    let keyword = |keyword| Some(TokenKind::Keyword(keyword));
    let lower = word.to_ascii_lowercase();
    if let Some(op) = AggregateOp::from_name(&lower) {
        return Some(TokenKind::Aggregate(op));
    }
    match lower.as_str() {
        "and" => Some(TokenKind::Operator(BinaryOp::And)),
        "or" => Some(TokenKind::Operator(BinaryOp::Or)),
        "unless" => Some(TokenKind::Operator(BinaryOp::Unless)),
        "atan2" => Some(TokenKind::Operator(BinaryOp::Atan2)),
        "inf" | "nan" => Some(TokenKind::Number),
        "offset" => keyword(Keyword::Offset),
        "anchored" => keyword(Keyword::Anchored),
        "smoothed" => keyword(Keyword::Smoothed),
        "by" => keyword(Keyword::By),
        "without" => keyword(Keyword::Without),
        "on" => keyword(Keyword::On),
        "ignoring" => keyword(Keyword::Ignoring),
        "group_left" => keyword(Keyword::GroupLeft),
        "group_right" => keyword(Keyword::GroupRight),
        "bool" => keyword(Keyword::Bool),
        "fill" => keyword(Keyword::Fill),
        "fill_left" => keyword(Keyword::FillLeft),
        "fill_right" => keyword(Keyword::FillRight),
        "start" => keyword(Keyword::Start),
        "end" => keyword(Keyword::End),
        "step" => keyword(Keyword::Step),
        "range" => keyword(Keyword::Range),
        _ => None,
    }
}

impl TokenKind {
    /// Describes the token as in Prometheus's `unexpected ...` errors. `text` is the token's source text.
    pub(crate) fn describe(&self, text: &str) -> String {
        match self {
            TokenKind::EndOfInput => "end of input".into(),
            TokenKind::Error(message) => message.clone(),
            TokenKind::Identifier => format!("identifier \"{text}\""),
            TokenKind::MetricIdentifier => format!("metric identifier \"{text}\""),
            TokenKind::Number => format!("number {}", shorten(text)),
            TokenKind::Duration => format!("duration {}", shorten(text)),
            TokenKind::StringLiteral => format!("string {}", shorten(text)),
            TokenKind::Operator(_) | TokenKind::EqualRegex | TokenKind::NotEqualRegex | TokenKind::At => {
                format!("<op:{text}>")
            }
            TokenKind::Aggregate(_) => format!("<aggr:{text}>"),
            TokenKind::Keyword(Keyword::Start | Keyword::End | Keyword::Step | Keyword::Range) => {
                format!("\"{text}\"")
            }
            TokenKind::Keyword(_) => format!("<{text}>"),
            TokenKind::LeftParen
            | TokenKind::RightParen
            | TokenKind::LeftBrace
            | TokenKind::RightBrace
            | TokenKind::LeftBracket
            | TokenKind::RightBracket
            | TokenKind::Comma
            | TokenKind::Colon
            | TokenKind::Assign => format!("\"{text}\""),
        }
    }
}

/// Quotes a token, truncated to ten characters.
fn shorten(text: &str) -> String {
    let quoted = |text: &str| crate::go_compat::quote(text.as_bytes());
    match text.char_indices().nth(10) {
        Some((at, _)) => format!("{}...", quoted(&text[..at])),
        None => quoted(text),
    }
}
