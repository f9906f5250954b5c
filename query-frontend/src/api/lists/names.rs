//! Prometheus's escaping schemes for UTF-8 names, in URLs and in `/federate`.
//!
//! The `U__` value encoding is that of Prometheus's `model.UnescapeName` with `ValueEncodingEscaping`: after the prefix
//! `U__`, `__` stands for `_`, and `_<hex>_` for the character with that code point.

use std::borrow::Cow;

const PREFIX: &str = "U__";

/// How names with characters beyond the legacy set are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Escaping {
    /// Unchanged, in quotes.
    AllowUtf8,
    /// Each other character becomes `_`.
    #[default]
    Underscores,
    /// A dot becomes `_dot_`, and `_` and other characters become `__`.
    Dots,
    /// The reversible `U__` encoding.
    Values,
}

/// Metric names may contain colons, and label names may not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    Metric,
    Label,
}

impl NameKind {
    fn allows(self, (at, character): (usize, char)) -> bool {
        character.is_ascii_alphabetic()
            || character == '_'
            || character == ':' && self == Self::Metric
            || character.is_ascii_digit() && at > 0
    }

    /// Whether a name needs neither quotes nor escaping.
    pub(crate) fn is_legacy(self, name: &str) -> bool {
        name.char_indices().all(|character| self.allows(character))
    }
}

impl Escaping {
    /// The first scheme that an `Accept` header names, or the default.
    pub(crate) fn accepted(header: &str) -> Self {
        let mut names =
            header.split([',', ';']).filter_map(|parameter| parameter.trim().strip_prefix("escaping="));
        let schemes = [Self::AllowUtf8, Self::Underscores, Self::Dots, Self::Values];
        names
            .find_map(|name| schemes.into_iter().find(|scheme| scheme.name() == name.trim_matches('"')))
            .unwrap_or_default()
    }

    /// The value of the media type parameter `escaping`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::AllowUtf8 => "allow-utf-8",
            Self::Underscores => "underscores",
            Self::Dots => "dots",
            Self::Values => "values",
        }
    }

    /// Escapes a name. Legacy names never change.
    pub(crate) fn escape(self, kind: NameKind, name: &str) -> Cow<'_, str> {
        if self == Self::AllowUtf8 || kind.is_legacy(name) {
            return name.into();
        }
        let mut escaped = String::from(if self == Self::Values { PREFIX } else { "" });
        for (at, character) in name.char_indices() {
            match (self, character) {
                (Self::Dots | Self::Values, '_') => escaped.push_str("__"),
                _ if kind.allows((at, character)) => escaped.push(character),
                (Self::Dots, '.') => escaped.push_str("_dot_"),
                (Self::Dots, _) => escaped.push_str("__"),
                (Self::Values, _) => escaped.push_str(&format!("_{:x}_", u32::from(character))),
                _ => escaped.push('_'),
            }
        }
        escaped.into()
    }
}

/// Decodes a name. A string that is not a valid escape is returned unchanged.
pub(crate) fn unescape(escaped: &str) -> String {
    escaped.strip_prefix(PREFIX).and_then(unescape_body).unwrap_or_else(|| escaped.to_owned())
}

fn unescape_body(mut rest: &str) -> Option<String> {
    let mut name = String::new();
    while let Some(at) = rest.find('_') {
        name.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('_') {
            name.push('_');
            rest = after;
            continue;
        }
        let (digits, after) = rest.split_once('_')?;
        // The longest code point has six hexadecimal digits.
        if digits.is_empty() || digits.len() > 6 {
            return None;
        }
        name.push(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?);
        rest = after;
    }
    name.push_str(rest);
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accept_header_selects_the_scheme() {
        for (header, escaped) in [
            ("text/plain;version=0.0.4", "a_b_c_d"),
            ("text/plain; escaping=allow-utf-8;q=0.5,text/plain;escaping=dots", "a.b_c:d"),
            ("text/plain;escaping=dots", "a_dot_b__c__d"),
            ("text/plain;escaping=values", "U__a_2e_b__c_3a_d"),
        ] {
            assert_eq!(Escaping::accepted(header).escape(NameKind::Label, "a.b_c:d"), escaped);
        }
        assert_eq!(unescape(&Escaping::Values.escape(NameKind::Metric, "1é_:")), "1é_:");
    }

    #[test]
    fn unescapes_what_prometheus_escapes() {
        assert_eq!(unescape("plain_name"), "plain_name");
        assert_eq!(unescape("U__http_2e_status"), "http.status");
        assert_eq!(unescape("U__a__b"), "a_b");
        assert_eq!(unescape("U__label_20_with_20_spaces"), "label with spaces");
        for broken in ["U__a_", "U__a_zz_", "U__a_d800_", "U__a_1234567_"] {
            assert_eq!(unescape(broken), broken);
        }
    }
}
