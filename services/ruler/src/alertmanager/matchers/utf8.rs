//! Parser for the UTF-8 matcher syntax: names and values are any UTF-8 string, with Go quoting where needed.

use saturn_model::MatchOp;

use super::{Matcher, go_compat};

/// Whether a character requires a name or value to be quoted.
pub(super) fn is_reserved(c: char) -> bool {
    c.is_whitespace() || "{}!=~,\\\"'`".contains(c)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    OpenBrace,
    CloseBrace,
    Comma,
    Operator(MatchOp),
    Quoted,
    Unquoted,
}

/// A token. Positions are counted in characters, because errors report them that way.
#[derive(Debug)]
struct Token {
    kind: Kind,
    text: String,
    start: usize,
    end: usize,
}

impl Token {
    fn is_text(&self) -> bool {
        matches!(self.kind, Kind::Quoted | Kind::Unquoted)
    }

    fn into_text(self) -> Result<String, String> {
        match self.kind {
            Kind::Quoted => go_compat::unquote(&self.text)
                .ok_or_else(|| format!("{}:{}: {}: invalid input", self.start, self.end, self.text)),
            _ => Ok(self.text),
        }
    }
}

struct Lexer {
    input: Vec<char>,
    at: usize,
}

impl Lexer {
    fn text(&self, start: usize) -> String {
        self.input[start..self.at].iter().collect()
    }

    fn accept(&mut self, c: char) -> bool {
        let found = self.input.get(self.at) == Some(&c);
        self.at += usize::from(found);
        found
    }

    /// Returns the next token, or `None` at the end of the input.
    fn next(&mut self) -> Result<Option<Token>, String> {
        while self.input.get(self.at).is_some_and(|c| c.is_whitespace()) {
            self.at += 1;
        }
        let start = self.at;
        let Some(first) = self.input.get(start).copied() else {
            return Ok(None);
        };
        self.at += 1;
        let kind = match first {
            '{' => Kind::OpenBrace,
            '}' => Kind::CloseBrace,
            ',' => Kind::Comma,
            '=' if self.accept('~') => Kind::Operator(MatchOp::Regex),
            '=' => Kind::Operator(MatchOp::Equal),
            '!' if self.accept('=') => Kind::Operator(MatchOp::NotEqual),
            '!' if self.accept('~') => Kind::Operator(MatchOp::NotRegex),
            '!' if self.at == self.input.len() => {
                return Err(format!("{start}:{}: unexpected end of input, expected one of '=~'", self.at));
            }
            '!' => return Err(format!("{start}:{}: !: expected one of '=~'", self.at)),
            '"' => self.quoted(start)?,
            c if is_reserved(c) => return Err(format!("{start}:{}: {c}: invalid input", self.at)),
            _ => {
                while self.input.get(self.at).is_some_and(|c| !is_reserved(*c)) {
                    self.at += 1;
                }
                Kind::Unquoted
            }
        };
        Ok(Some(Token { kind, text: self.text(start), start, end: self.at }))
    }

    fn quoted(&mut self, start: usize) -> Result<Kind, String> {
        let mut escaped = false;
        while let Some(c) = self.input.get(self.at) {
            self.at += 1;
            if *c == '"' && !escaped {
                return Ok(Kind::Quoted);
            }
            escaped = *c == '\\' && !escaped;
        }
        Err(format!("{start}:{}: {}: missing end \"", self.at, self.text(start)))
    }

    fn peek(&mut self) -> Result<Option<Token>, String> {
        let at = self.at;
        let token = self.next();
        self.at = at;
        token
    }

    /// Consumes the next token if `accept` returns true for it. Otherwise fails without consuming it.
    fn expect(&mut self, accept: impl Fn(&Token) -> bool) -> Result<Token, String> {
        let token = self.peek()?.ok_or("end of input")?;
        if !accept(&token) {
            return Err(format!("{}:{}: unexpected {}", token.start, token.end, token.text));
        }
        self.at = token.end;
        Ok(token)
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Matcher>, String> {
    let mut lexer = Lexer { input: text.chars().collect(), at: 0 };
    let mut matchers = Vec::new();
    let Some(first) = lexer.peek()? else {
        return Ok(matchers);
    };
    let has_brace = first.kind == Kind::OpenBrace;
    if has_brace {
        lexer.at = first.end;
    }
    let is_end = |token: &Option<Token>| token.as_ref().is_none_or(|token| token.kind == Kind::CloseBrace);
    if !is_end(&lexer.peek()?) {
        loop {
            matchers.push(matcher(&mut lexer)?);
            match lexer.peek() {
                Ok(token) if is_end(&token) => break,
                _ => lexer
                    .expect(|token| token.kind == Kind::Comma)
                    .map_err(|error| format!("{error}: expected a comma or close brace"))?,
            };
            match lexer.peek() {
                Ok(token) if is_end(&token) => break,
                Ok(Some(token)) if token.is_text() => {}
                _ => {
                    let error = lexer.expect(|_| false).err().unwrap_or_default();
                    return Err(format!("{error}: expected a matcher or close brace after comma"));
                }
            }
        }
    }
    end(&mut lexer, has_brace)?;
    Ok(matchers)
}

fn matcher(lexer: &mut Lexer) -> Result<Matcher, String> {
    let name = lexer.expect(Token::is_text).map_err(|error| format!("{error}: expected label name"))?;
    let name = name.into_text()?;
    let operator = lexer
        .expect(|token| matches!(token.kind, Kind::Operator(_)))
        .map_err(|error| format!("{error}: expected an operator such as '=', '!=', '=~' or '!~'"))?;
    let value = lexer.expect(Token::is_text).map_err(|error| format!("{error}: expected label value"))?;
    let value = value.into_text()?;
    let Kind::Operator(op) = operator.kind else {
        return Err("expected an operator".to_owned());
    };
    Matcher::new(name, op, value).map_err(|error| format!("failed to create matcher: {error}"))
}

/// Checks that the braces are balanced and that no input remains.
fn end(lexer: &mut Lexer, has_brace: bool) -> Result<(), String> {
    let brace = lexer.expect(|token| token.kind == Kind::CloseBrace);
    match (has_brace, brace) {
        (true, Err(error)) => return Err(format!("0:{}: {error}: expected close brace", lexer.at)),
        (false, Ok(_)) => return Err(format!("0:{}: }}: expected opening brace", lexer.at)),
        _ => {}
    }
    match lexer.next() {
        Ok(None) => Ok(()),
        Ok(Some(token)) => {
            Err(format!("{}:{}: {}: expected end of input", token.start, token.end, token.text))
        }
        Err(error) => Err(format!("{error}: expected end of input")),
    }
}
