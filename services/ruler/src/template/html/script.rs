//! Scans JavaScript text and computes the transitions between contexts.

use super::context::{Context, Slash, State, quoted_excerpt};

type Step = Result<(Context, usize), String>;

/// Scans code up to the next literal, comment or brace.
pub(super) fn in_script(context: &Context, text: &[u8]) -> Step {
    let mut context = context.clone();
    let Some(at) = text.iter().position(|byte| b"\"`'/{}<-#".contains(byte)) else {
        context.slash = slash_after(text, context.slash);
        return Ok((context, text.len()));
    };
    context.slash = slash_after(&text[..at], context.slash);
    let rest = &text[at..];
    let mut enter = |state, length| {
        context.state = state;
        length
    };
    let length = match rest[0] {
        b'"' => enter(State::ScriptDoubleQuoted, 1),
        b'\'' => enter(State::ScriptSingleQuoted, 1),
        b'`' => enter(State::ScriptTemplate, 1),
        b'/' if rest.starts_with(b"//") => enter(State::ScriptLineComment, 2),
        b'/' if rest.starts_with(b"/*") => enter(State::ScriptBlockComment, 2),
        b'/' if context.slash == Slash::Regex => enter(State::ScriptRegex, 1),
        b'/' => {
            context.slash = Slash::Regex;
            1
        }
        b'<' if rest.starts_with(b"<!--") => enter(State::ScriptHtmlOpen, 4),
        b'-' if rest.starts_with(b"-->") => enter(State::ScriptHtmlClose, 3),
        b'#' if rest.starts_with(b"#!") => enter(State::ScriptLineComment, 2),
        b'#' => {
            context.slash = Slash::Division;
            1 + rest[1..].iter().take_while(|byte| is_script_name(**byte)).count()
        }
        b'{' | b'}' => {
            brace(&mut context, rest[0]);
            1
        }
        _ => 1,
    };
    if matches!(rest[0], b'"' | b'\'' | b'`') {
        context.slash = Slash::Regex;
    }
    Ok((context, at + length))
}

/// Counts braces inside `${...}`. The closing brace returns to the template literal.
fn brace(context: &mut Context, byte: u8) {
    match (context.braces.last_mut(), byte) {
        (Some(0), b'}') => {
            context.braces.pop();
            context.state = State::ScriptTemplate;
            return;
        }
        (Some(open), b'}') => *open -= 1,
        (Some(open), _) => *open += 1,
        (None, _) => {}
    }
    context.slash = Slash::Regex;
}

/// Scans a template literal up to its end or the next `${`.
pub(super) fn in_template(context: &Context, text: &[u8]) -> Step {
    let mut context = context.clone();
    let mut at = 0;
    while at < text.len() {
        match text[at] {
            b'\\' if at + 1 == text.len() => return unfinished(text),
            b'\\' => at += 1,
            b'$' if text.get(at + 1) == Some(&b'{') => {
                context.braces.push(0);
                (context.state, context.slash) = (State::Script, Slash::Regex);
                return Ok((context, at + 2));
            }
            b'`' => {
                context.state = State::Script;
                return Ok((context, at + 1));
            }
            _ => {}
        }
        at += 1;
    }
    Ok((context, text.len()))
}

/// Scans a string or regular expression up to its end.
pub(super) fn in_literal(context: &Context, text: &[u8]) -> Step {
    let end = match context.state {
        State::ScriptSingleQuoted => b'\'',
        State::ScriptRegex => b'/',
        _ => b'"',
    };
    let mut in_class = false;
    let mut at = 0;
    while at < text.len() {
        match text[at] {
            b'\\' if at + 1 == text.len() => return unfinished(text),
            b'\\' => at += 1,
            b'[' if end == b'/' => in_class = true,
            b']' if end == b'/' => in_class = false,
            // `</script` inside a regular expression is escaped in the output, so its slash does not end the
            // literal.
            b'/' if end == b'/' && at > 0 && is_script_end(&text[at - 1..]) => at += 1,
            byte if byte == end && !in_class => {
                let context = Context { state: State::Script, slash: Slash::Division, ..context.clone() };
                return Ok((context, at + 1));
            }
            _ => {}
        }
        at += 1;
    }
    if in_class {
        return Err(format!("unfinished JS regexp charset: {}", quoted_excerpt(text)));
    }
    Ok((context.clone(), text.len()))
}

fn is_script_end(text: &[u8]) -> bool {
    text.get(..8).is_some_and(|tag| tag.eq_ignore_ascii_case(b"</script"))
}

fn unfinished(text: &[u8]) -> Step {
    Err(format!("unfinished escape sequence in JS string: {}", quoted_excerpt(text)))
}

/// Determines the meaning of a slash after `text`: division if it follows a value, and otherwise the start of
/// a regular expression.
fn slash_after(text: &[u8], before: Slash) -> Slash {
    const WORDS: [&[u8]; 15] = [
        b"break",
        b"case",
        b"continue",
        b"delete",
        b"do",
        b"else",
        b"finally",
        b"in",
        b"instanceof",
        b"return",
        b"throw",
        b"try",
        b"typeof",
        b"void",
        b"yield",
    ];
    let text = text.trim_ascii_end();
    let Some(last) = text.last() else { return before };
    let is_regex = match last {
        // `x++ / y` divides; `x + /y/` does not.
        b'+' | b'-' => text.iter().rev().take_while(|byte| *byte == last).count() % 2 == 1,
        b'.' => !text.iter().rev().nth(1).is_some_and(u8::is_ascii_digit),
        b',' | b'<' | b'>' | b'=' | b'*' | b'%' | b'&' | b'|' | b'^' | b'?' | b'!' | b'~' | b'(' | b'['
        | b':' | b';' | b'{' | b'}' => true,
        _ => {
            let word = text.iter().rev().take_while(|byte| is_script_name(**byte)).count();
            let (before, word) = text.split_at(text.len() - word);
            WORDS.contains(&word) && !before.trim_ascii_end().ends_with(b".")
        }
    };
    if is_regex { Slash::Regex } else { Slash::Division }
}

pub(super) fn is_script_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'$' || byte == b'_'
}
