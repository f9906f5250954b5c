//! Splits MetricsQL with Grafana's variables into tokens.

use crate::queries::variable_at;

const TWO_CHAR_OPERATORS: [&str; 8] = ["==", "!=", ">=", "<=", "=~", "!~", "</", ">/"];

/// The tokens of a query, without spaces and comments. A name includes the variables in it.
pub(super) fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.trim_start();
        while rest.starts_with('#') {
            rest = rest.split_once('\n').map_or("", |(_, after)| after.trim_start());
        }

        let first = rest.chars().next()?;
        let length = match first {
            '"' | '\'' | '`' => string_length(rest, first),
            _ if TWO_CHAR_OPERATORS.iter().any(|operator| rest.starts_with(operator)) => 2,
            _ => word_length(rest).max(first.len_utf8()),
        };
        let token;
        (token, rest) = rest.split_at(length);
        Some(token)
    })
}

/// The characters of a query without its formatting.
pub(super) fn significant_chars(query: &str) -> impl Iterator<Item = char> {
    tokens(query).flat_map(str::chars)
}

pub(super) fn is_word(token: &str) -> bool {
    word_length(token) > 0
}

pub(super) fn is_number(token: &str) -> bool {
    token.starts_with(|c: char| c.is_ascii_digit() || c == '.')
}

pub(super) fn has_variable(token: &str) -> bool {
    token.contains('$') || token.contains("[[")
}

fn string_length(text: &str, quote: char) -> usize {
    let mut chars = text.char_indices().skip(1);
    while let Some((at, c)) = chars.next() {
        if c == quote {
            return at + 1;
        }
        if c == '\\' && quote != '`' {
            chars.next();
        }
    }
    text.len()
}

fn word_length(text: &str) -> usize {
    let mut rest = text;
    loop {
        let word = &text[..text.len() - rest.len()];
        let is_exponent = is_number(word) && word.ends_with(['e', 'E']);
        let continues = |c: char| c.is_alphanumeric() || "_:.".contains(c) || is_exponent && "+-".contains(c);

        match variable_at(rest).map(|variable| variable.rest).or_else(|| rest.strip_prefix(continues)) {
            Some(after) => rest = after,
            None => return word.len(),
        }
    }
}
