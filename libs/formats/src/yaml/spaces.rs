//! Turns no-break spaces that stand in for YAML's white space into spaces, and keeps those inside values.

use std::borrow::Cow;

use saturn_model::text::is_no_break_space;
use serde_saphyr::granit_parser::{Event, Parser};

/// Returns the text to parse. Lines and columns do not change.
///
/// Only the parser knows where a value is. So the text is parsed with all no-break spaces replaced, and those
/// that turn out to be inside a value are put back.
pub(super) fn normalize(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_no_break_space) {
        return Cow::Borrowed(text);
    }
    let replaced = replace_all(text);
    let mut restored = String::with_capacity(text.len());
    let mut characters = text.chars().zip(replaced.chars()).enumerate().peekable();
    let mut is_indentation = true;
    for next in Parser::new_from_str(&replaced) {
        let span = match next {
            Ok((Event::Scalar { .. }, span)) => span,
            Ok(_) => continue,
            // In `summary: Note:<no-break space>text`, a normal space would be an error.
            Err(_) if is_valid(text) => return Cow::Borrowed(text),
            Err(_) => return Cow::Owned(replaced.clone()),
        };
        while let Some((at, (original, space))) = characters.next_if(|(at, _)| *at < span.end.index()) {
            is_indentation = space == '\n' || is_indentation && space == ' ';
            restored.push(if at >= span.start.index() && !is_indentation { original } else { space });
        }
    }
    restored.extend(characters.map(|(_, (_, space))| space));
    Cow::Owned(if is_valid(&restored) { restored } else { replaced })
}

/// Replaces all no-break spaces, except where a space would turn text such as `issue #5` into a comment.
fn replace_all(text: &str) -> String {
    let replace = |(at, character): (usize, char)| {
        let after_hash = text[at + character.len_utf8()..].strip_prefix('#');
        let is_kept = after_hash.is_some_and(|rest| rest.starts_with(|next: char| !next.is_whitespace()))
            && text[..at].ends_with(|previous: char| !previous.is_whitespace());
        if is_no_break_space(character) && !is_kept { ' ' } else { character }
    };
    text.char_indices().map(replace).collect()
}

fn is_valid(text: &str) -> bool {
    Parser::new_from_str(text).all(|next| next.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Normalizes text in which `_` stands for a no-break space.
    fn normalized(text: &str) -> String {
        normalize(&text.replace('_', "\u{a0}")).replace('\u{a0}', "_")
    }

    #[test]
    fn white_space_is_replaced() {
        let text = "ä:_\n__-_b:_[c,_d]_#_e\n_ _ f:_|\n______g\n__#h\n";
        assert_eq!(normalized(text), text.replace('_', " "));
    }

    #[test]
    fn values_are_kept() {
        for text in ["ä: 5_km\nb: '_c:_d_'\ne: |\n  f_:_g\n", "a: Note:_b\n", "a: issue_#5\n"] {
            assert_eq!(normalized(text), text);
        }
        assert_eq!(normalized("ä:_5_km_\nb:_\"c_\"\n"), "ä: 5_km \nb: \"c_\"\n");
    }
}
