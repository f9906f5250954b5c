//! Splits the queries of dashboards into tokens. They are PromQL or MetricsQL with Grafana's variables, at which the lexer of
//! PromQL stops.

const TWO_CHAR_OPERATORS: [&str; 8] = ["==", "!=", ">=", "<=", "=~", "!~", "</", ">/"];

/// A variable at the start of a text.
pub(crate) struct Reference<'a> {
    pub(crate) name: &'a str,
    /// The text after it.
    pub(crate) rest: &'a str,
}

/// Reads `$name`, `${name:format}` or `[[name]]`.
pub(crate) fn variable_at(text: &str) -> Option<Reference<'_>> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let (open, close) =
        [("${", "}"), ("[[", "]]"), ("$", "")].into_iter().find(|(open, _)| text.starts_with(open))?;

    let inner = &text[open.len()..];
    let (name, mut rest) = inner.split_at(inner.find(|c| !is_word(c)).unwrap_or(inner.len()));
    if !close.is_empty() {
        rest = rest.trim_start_matches(|c| is_word(c) || c == ':').strip_prefix(close)?;
    }
    (!name.is_empty()).then_some(Reference { name, rest })
}

/// The tokens of a query, without spaces and comments. A name includes the variables in it.
pub(crate) fn tokens(query: &str) -> impl Iterator<Item = &str> {
    pieces(query).filter(|piece| !is_blank(piece))
}

/// Whether a piece is a space or a comment.
pub(crate) fn is_blank(piece: &str) -> bool {
    piece.starts_with(|c: char| c == '#' || c.is_whitespace())
}

pub(crate) fn is_string(token: &str) -> bool {
    token.starts_with(['"', '\'', '`'])
}

/// The tokens, spaces and comments that make up a query.
pub(crate) fn pieces(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let length = match first {
            '#' => rest.find(['\n', '\r']).unwrap_or(rest.len()),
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
pub(crate) fn significant_chars(query: &str) -> impl Iterator<Item = char> {
    tokens(query).flat_map(str::chars)
}

pub(crate) fn is_word(token: &str) -> bool {
    word_length(token) > 0
}

pub(crate) fn is_number(token: &str) -> bool {
    token.starts_with(|c: char| c.is_ascii_digit() || c == '.')
}

pub(crate) fn has_variable(token: &str) -> bool {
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
