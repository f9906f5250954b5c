//! The lexer for Go templates.
//!
//! Outside actions, the input is literal text. Inside actions, whitespace is significant: `.a.b` is one
//! operand, and `.a .b` is two.

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A lexing error. The token's text is the message.
    Error,
    Eof,
    Text,
    LeftDelimiter,
    RightDelimiter,
    Space,
    Bool,
    /// Punctuation that has no meaning on its own, such as a comma.
    Punctuation,
    Character,
    Number,
    QuotedString,
    RawString,
    Identifier,
    Field,
    Variable,
    Assign,
    Declare,
    Pipe,
    LeftParenthesis,
    RightParenthesis,
    // The remaining variants are keywords.
    Dot,
    Nil,
    Block,
    Break,
    Continue,
    Define,
    Else,
    End,
    If,
    Range,
    Template,
    With,
}

#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) kind: TokenKind,
    pub(super) position: usize,
    pub(super) line: usize,
    pub(super) text: String,
}

impl Token {
    /// Formats the token for error messages.
    pub(super) fn quoted(&self) -> String {
        match self.kind {
            TokenKind::Eof => "EOF".into(),
            TokenKind::Error => self.text.clone(),
            kind if kind as u8 >= TokenKind::Dot as u8 => format!("<{}>", self.text),
            _ if self.text.len() > 10 => {
                format!("{:?}...", self.text.chars().take(10).collect::<String>())
            }
            _ => format!("{:?}", self.text),
        }
    }
}

const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

pub(super) struct Lexer<'a> {
    input: &'a str,
    position: usize,
    /// The offset at which the current token starts; `start_line` is its line.
    start: usize,
    start_line: usize,
    in_action: bool,
    parentheses: usize,
}

type LexResult = Result<TokenKind, String>;

impl<'a> Lexer<'a> {
    pub(super) fn new(input: &'a str) -> Self {
        Self { input, position: 0, start: 0, start_line: 1, in_action: false, parentheses: 0 }
    }

    pub(super) fn next_token(&mut self) -> Token {
        let lexed = if self.in_action { self.action() } else { self.text() };
        match lexed {
            Ok(kind) => self.take(kind),
            Err(text) => {
                let token =
                    Token { kind: TokenKind::Error, position: self.start, line: self.start_line, text };
                // Lexing stops after an error.
                (self.input, self.position, self.start, self.in_action) = ("", 0, 0, false);
                token
            }
        }
    }

    fn rest(&self) -> &'a str {
        &self.input[self.position..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn skip_while(&mut self, belongs: impl Fn(char) -> bool) {
        self.position = self.input.len() - self.rest().trim_start_matches(belongs).len();
    }

    fn take(&mut self, kind: TokenKind) -> Token {
        let mut text = self.input[self.start..self.position].to_string();
        if kind == TokenKind::RightDelimiter {
            text.truncate(2);
        }
        let token = Token { kind, position: self.start, line: self.start_line, text };
        self.start_token();
        token
    }

    /// Starts a new token at the current position.
    fn start_token(&mut self) {
        self.start_line += self.input[self.start..self.position].matches('\n').count();
        self.start = self.position;
    }

    /// Lexes the text up to the next action, without any whitespace that the action trims.
    fn text(&mut self) -> LexResult {
        loop {
            let Some(length) = self.rest().find("{{") else {
                self.position = self.input.len();
                return Ok(if self.position > self.start { TokenKind::Text } else { TokenKind::Eof });
            };
            let text = &self.rest()[..length];
            let delimiter = self.position + length;
            let kept =
                if trims_left(&self.input[delimiter + 2..]) { text.trim_end_matches(SPACE) } else { text };
            self.position += kept.len();
            if !kept.is_empty() {
                return Ok(TokenKind::Text);
            }
            self.position = delimiter;
            self.start_token();
            if !self.skip_comment()? {
                return Ok(self.left_delimiter());
            }
        }
    }

    fn left_delimiter(&mut self) -> TokenKind {
        self.position += 2;
        self.in_action = true;
        self.parentheses = 0;
        TokenKind::LeftDelimiter
    }

    /// Skips a comment and its delimiters, if one starts here.
    fn skip_comment(&mut self) -> Result<bool, String> {
        let inner = &self.rest()[2..];
        let marker = if trims_left(inner) { 2 } else { 0 };
        let Some(comment) = inner[marker..].strip_prefix("/*") else { return Ok(false) };
        self.position += 2 + marker;
        self.start_token();
        let length = comment.find("*/").ok_or("unclosed comment")?;
        self.position += 2 + length + 2;
        let trims = self.rest().strip_prefix(SPACE).is_some_and(|rest| rest.starts_with("-}}"));
        if !trims && !self.rest().starts_with("}}") {
            return Err("comment ends before closing delimiter".into());
        }
        self.position += if trims { 4 } else { 2 };
        if trims {
            self.skip_while(|c| SPACE.contains(&c));
        }
        self.start_token();
        Ok(true)
    }

    /// Returns whether the action ends here, and whether it ends with a trim marker.
    fn at_end(&self) -> (bool, bool) {
        let trims = self.rest().strip_prefix(SPACE).is_some_and(|rest| rest.starts_with("-}}"));
        (trims || self.rest().starts_with("}}"), trims)
    }

    fn action(&mut self) -> LexResult {
        // The trim marker after `{{`, and the text trimmed by an earlier `-}}`, are not part of any token.
        if self.input[..self.start].ends_with("{{") && trims_left(self.rest()) {
            self.position += 2;
            self.start_token();
        }
        if let (true, trims) = self.at_end() {
            return self.right_delimiter(trims);
        }
        let Some(c) = self.peek() else { return Err("unclosed action".into()) };
        self.position += c.len_utf8();
        match c {
            ' ' | '\t' | '\r' | '\n' => Ok(self.space()),
            '=' => Ok(TokenKind::Assign),
            ':' if self.rest().starts_with('=') => {
                self.position += 1;
                Ok(TokenKind::Declare)
            }
            ':' => Err("expected :=".into()),
            '|' => Ok(TokenKind::Pipe),
            '"' => self.quoted('"', TokenKind::QuotedString, "unterminated quoted string"),
            '\'' => self.quoted('\'', TokenKind::Character, "unterminated character constant"),
            '`' => {
                let length = self.rest().find('`').ok_or("unterminated raw quoted string")?;
                self.position += length + 1;
                Ok(TokenKind::RawString)
            }
            '$' => self.name(TokenKind::Variable),
            '.' if !self.rest().starts_with(|next: char| next.is_ascii_digit()) => {
                if self.at_terminator() {
                    Ok(TokenKind::Dot)
                } else {
                    self.name(TokenKind::Field)
                }
            }
            '.' | '+' | '-' | '0'..='9' => {
                self.position -= 1;
                self.number()
            }
            c if is_alphanumeric(c) => self.word(),
            '(' => {
                self.parentheses += 1;
                Ok(TokenKind::LeftParenthesis)
            }
            ')' if self.parentheses == 0 => Err("unexpected right paren".into()),
            ')' => {
                self.parentheses -= 1;
                Ok(TokenKind::RightParenthesis)
            }
            c if c.is_ascii_graphic() => Ok(TokenKind::Punctuation),
            c => Err(format!("unrecognized character in action: {}", format_char(Some(c)))),
        }
    }

    fn right_delimiter(&mut self, trims: bool) -> LexResult {
        if self.parentheses > 0 {
            return Err("unclosed left paren".into());
        }
        if trims {
            self.position += 2;
            self.start_token();
        }
        self.position += 2;
        self.in_action = false;
        if trims {
            // The trimmed whitespace is consumed with the delimiter.
            self.skip_while(|c| SPACE.contains(&c));
        }
        Ok(TokenKind::RightDelimiter)
    }

    /// Lexes whitespace, except for the space that belongs to ` -}}`.
    fn space(&mut self) -> TokenKind {
        self.skip_while(|c| SPACE.contains(&c));
        if self.position - self.start > 1 && self.rest().starts_with("-}}") {
            self.position -= 1;
        }
        TokenKind::Space
    }

    fn quoted(&mut self, quote: char, kind: TokenKind, unterminated: &str) -> LexResult {
        while let Some(c) = self.peek().filter(|&c| c != '\n') {
            self.position += c.len_utf8();
            if c == quote {
                return Ok(kind);
            }
            if c == '\\' {
                let Some(escaped) = self.peek().filter(|&c| c != '\n') else { break };
                self.position += escaped.len_utf8();
            }
        }
        Err(unterminated.into())
    }

    fn name(&mut self, kind: TokenKind) -> LexResult {
        self.skip_while(is_alphanumeric);
        if self.at_terminator() {
            Ok(kind)
        } else {
            Err(format!("bad character {}", format_char(self.peek())))
        }
    }

    fn word(&mut self) -> LexResult {
        self.name(TokenKind::Identifier)?;
        Ok(match &self.input[self.start..self.position] {
            "true" | "false" => TokenKind::Bool,
            "block" => TokenKind::Block,
            "break" => TokenKind::Break,
            "continue" => TokenKind::Continue,
            "define" => TokenKind::Define,
            "else" => TokenKind::Else,
            "end" => TokenKind::End,
            "if" => TokenKind::If,
            "nil" => TokenKind::Nil,
            "range" => TokenKind::Range,
            "template" => TokenKind::Template,
            "with" => TokenKind::With,
            _ => TokenKind::Identifier,
        })
    }

    /// Whether a name can end here.
    fn at_terminator(&self) -> bool {
        let ends = |c: char| SPACE.contains(&c) || ".,|:()".contains(c);
        self.peek().is_none_or(ends) || self.rest().starts_with("}}")
    }

    fn accept(&mut self, chars: &str) -> bool {
        let accepted = self.peek().is_some_and(|c| chars.contains(c));
        self.position += usize::from(accepted);
        accepted
    }

    fn number(&mut self) -> LexResult {
        self.accept("+-");
        let mut digits = "0123456789_";
        if self.accept("0") {
            if self.accept("xX") {
                digits = "0123456789abcdefABCDEF_";
            } else if self.accept("oO") {
                digits = "01234567_";
            } else if self.accept("bB") {
                digits = "01_";
            }
        }
        self.skip_while(|c| digits.contains(c));
        if self.accept(".") {
            self.skip_while(|c| digits.contains(c));
        }
        let exponent = match digits.len() {
            11 => "eE",
            23 => "pP",
            _ => "",
        };
        if self.accept(exponent) {
            self.accept("+-");
            self.skip_while(|c| c.is_ascii_digit() || c == '_');
        }
        // Go's complex literals are not supported, so their `i` suffix is a syntax error.
        match self.peek() {
            Some(c) if is_alphanumeric(c) || "+-".contains(c) => {
                self.position += c.len_utf8();
                if "+-".contains(c) {
                    self.skip_while(is_alphanumeric);
                }
                Err(format!("bad number syntax: {:?}", &self.input[self.start..self.position]))
            }
            _ => Ok(TokenKind::Number),
        }
    }
}

fn trims_left(text: &str) -> bool {
    text.strip_prefix('-').is_some_and(|rest| rest.starts_with(SPACE))
}

fn is_alphanumeric(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

/// Formats a character like Go's `%#U`.
fn format_char(c: Option<char>) -> String {
    match c {
        None => "U+FFFFFFFFFFFFFFFF".into(),
        Some(c) if c.is_control() => format!("U+{:04X}", u32::from(c)),
        Some(c) => format!("U+{:04X} '{c}'", u32::from(c)),
    }
}
