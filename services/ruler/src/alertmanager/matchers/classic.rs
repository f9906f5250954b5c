//! Parser for the classic matcher syntax, which tolerates missing braces and quotes.

use saturn_model::MatchOp;

use super::Matcher;

/// Operators in the order in which they are tried: `=~` before `=`.
const OPERATORS: [(&str, MatchOp); 4] =
    [("=~", MatchOp::Regex), ("=", MatchOp::Equal), ("!=", MatchOp::NotEqual), ("!~", MatchOp::NotRegex)];

pub(super) fn parse(text: &str) -> Result<Vec<Matcher>, String> {
    let text = text.strip_prefix('{').unwrap_or(text);
    let text = text.strip_suffix('}').unwrap_or(text);
    split(text).into_iter().map(parse_one).collect()
}

/// Splits at commas outside double quotes. Trailing whitespace after the last comma is ignored.
fn split(text: &str) -> Vec<&str> {
    let (mut parts, mut start) = (Vec::new(), 0);
    let (mut quoted, mut escaped) = (false, false);
    for (at, c) in text.char_indices() {
        match c {
            ',' if !quoted => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            '"' if !escaped => quoted = !quoted,
            _ => {}
        }
        // A comma does not change the escape state, as in Alertmanager.
        if c != ',' {
            escaped = c == '\\' && !escaped;
        }
    }
    let last = text[start..].trim();
    if !last.is_empty() {
        parts.push(last);
    }
    parts
}

fn is_space(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\u{c}' | '\r' | ' ')
}

fn parse_one(text: &str) -> Result<Matcher, String> {
    let bad = || format!("bad matcher format: {text}");
    let rest = text.trim_start_matches(is_space);
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    let (name, rest) = rest.split_at(rest.find(|c| !is_name(c)).unwrap_or(rest.len()));
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(bad());
    }
    let rest = rest.trim_start_matches(is_space);
    let (op, raw) = OPERATORS
        .iter()
        .find_map(|(sign, op)| Some((*op, rest.strip_prefix(sign)?.trim_matches(is_space))))
        .ok_or_else(bad)?;
    Matcher::new(name.to_owned(), op, unescape(raw)?)
}

/// Strips the quotes and unescapes `\\`, `\"` and `\n`. Any other backslash is literal.
fn unescape(raw: &str) -> Result<String, String> {
    let unescaped_quote = || format!("matcher value contains unescaped double quote: {raw}");
    let (inner, mut expects_quote) = match raw.strip_prefix('"') {
        Some(inner) => (inner, true),
        None => (raw, false),
    };
    let mut value = String::with_capacity(inner.len());
    let mut escaped = false;
    for (at, c) in inner.char_indices() {
        let is_last = at + 1 == inner.len();
        if escaped {
            escaped = false;
            match c {
                'n' => value.push('\n'),
                '"' | '\\' => value.push(c),
                _ => value.extend(['\\', c]),
            }
        } else if c == '\\' && !is_last {
            escaped = true;
        } else if c == '"' {
            if !expects_quote || !is_last {
                return Err(unescaped_quote());
            }
            expects_quote = false;
        } else {
            value.push(c);
        }
    }
    if expects_quote { Err(unescaped_quote()) } else { Ok(value) }
}
