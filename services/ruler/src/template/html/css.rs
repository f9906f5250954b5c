//! Decodes, filters and escapes values in CSS.

/// The placeholder that replaces an unsafe value.
pub(super) const UNSAFE: &str = "ZgotmplZ";

/// Decodes CSS escape sequences.
pub(super) fn decode(text: &str) -> String {
    let mut decoded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        decoded.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let digits = rest.bytes().take(6).take_while(u8::is_ascii_hexdigit).count();
        if digits == 0 {
            let mut chars = rest.chars();
            decoded.extend(chars.next());
            rest = chars.as_str();
            continue;
        }
        let code = u32::from_str_radix(&rest[..digits], 16).unwrap_or(0);
        decoded.push(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
        rest = &rest[digits..];
        // One whitespace character after the escape is part of it.
        rest = rest
            .strip_prefix("\r\n")
            .or_else(|| rest.strip_prefix([' ', '\t', '\n', '\x0c', '\r']))
            .unwrap_or(rest);
    }
    decoded + rest
}

/// Allows simple values such as `10px`, `#f00` or `bold`, and replaces unsafe ones with the placeholder.
pub(super) fn filter_value(text: &str) -> String {
    let decoded = decode(text);
    let is_bad = |c: char| "\0\"'()/;@[\\]`{}<>".contains(c);
    let name: String = decoded.chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).collect();
    let name = name.to_lowercase();
    let runs_code = name.contains("expression") || name.contains("mozbinding");
    if decoded.contains(is_bad) || decoded.contains("--") || runs_code { UNSAFE.into() } else { decoded }
}

/// Escapes a value for a CSS string.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => escaped.push_str("\\\\"),
            '\0' | '\t' | '\n' | '\x0c' | '\r' | '"' | '&' | '\'' | '(' | ')' | '+' | '/' | ':' | ';'
            | '<' | '>' | '{' | '}' => {
                escaped.push_str(&format!("\\{:x}", u32::from(c)));
                // A space prevents the next character from being read as part of the escape.
                let joins = |next: &char| next.is_ascii_hexdigit() || " \t\n\x0c\r".contains(*next);
                if chars.peek().is_none_or(joins) {
                    escaped.push(' ');
                }
            }
            _ => escaped.push(c),
        }
    }
    escaped
}
