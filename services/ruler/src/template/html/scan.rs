//! Scans HTML text and computes the transitions between contexts.

use super::context::{Attribute, Context, Delimiter, Element, State, UrlPart, quoted_excerpt};
use super::css::decode;

/// The next context and the number of bytes consumed. A transition may consume no bytes.
type Step = Result<(Context, usize), String>;

/// Computes one transition, including the ends of attribute values and special elements.
pub(super) fn step(context: &Context, text: &[u8]) -> Step {
    if context.delimiter == Delimiter::None {
        return match special_end(context, text) {
            Some(0) => Ok((Context::default(), 0)),
            end => transition(context, &text[..end.unwrap_or(text.len())]),
        };
    }
    let end = text.iter().position(|byte| context.delimiter.ends(*byte));
    let value = &text[..end.unwrap_or(text.len())];
    if context.delimiter == Delimiter::SpaceOrTagEnd
        && let Some(bad) = value.iter().find(|byte| b"\"'<=`".contains(byte))
    {
        return Err(format!("{} in unquoted attr: {}", quoted_excerpt(&[*bad]), quoted_excerpt(value)));
    }
    let Some(end) = end else {
        // Browsers decode entities in an attribute value before they parse it as script, style or URL.
        let unescaped = unescape(&String::from_utf8_lossy(text));
        let (mut context, mut rest) = (context.clone(), unescaped.as_bytes());
        while !rest.is_empty() {
            let (next, length) = transition(&context, rest)?;
            (context, rest) = (next, &rest[length..]);
        }
        return Ok((context, text.len()));
    };
    let is_type = context.state == State::Attribute && context.attribute == Attribute::ScriptType;
    let holds_data = is_type && !is_script_type(&String::from_utf8_lossy(value));
    let element = if holds_data { Element::Plain } else { context.element };
    let quote = usize::from(context.delimiter != Delimiter::SpaceOrTagEnd);
    Ok((Context { state: State::Tag, element, ..Context::default() }, end + quote))
}

/// Finds the start of the end tag of a `script`, `style`, `title` or `textarea` element.
fn special_end(context: &Context, text: &[u8]) -> Option<usize> {
    let name = context.element.name().as_bytes();
    let in_script = context.element == Element::Script;
    if name.is_empty() || (in_script && (context.state.is_script_literal() || context.state.is_comment())) {
        return None;
    }
    (0..text.len()).find(|&at| {
        let tag = text[at..].strip_prefix(b"</").filter(|tag| tag.len() > name.len());
        tag.is_some_and(|tag| {
            tag[..name.len()].eq_ignore_ascii_case(name) && b"> \t\n\x0c/".contains(&tag[name.len()])
        })
    })
}

/// Scans text by the rules of the current state, up to the next state change.
pub(super) fn transition(context: &Context, text: &[u8]) -> Step {
    let all = |context: Context| Ok((context, text.len()));
    let same = || all(context.clone());
    let to = |state, length| Ok((Context { state, ..context.clone() }, length));
    let space = skip_space(text, 0);
    match context.state {
        State::Text => Ok(in_text(context, text)),
        State::Tag => in_tag(context, text),
        State::AttributeName => {
            let end = name_end(text, 0)?;
            if end == text.len() { same() } else { to(State::AfterName, end) }
        }
        State::AfterName if space == text.len() => same(),
        State::AfterName if text[space] == b'=' => to(State::BeforeValue, space + 1),
        State::AfterName => to(State::Tag, space),
        State::BeforeValue if space == text.len() => same(),
        State::BeforeValue => {
            let (delimiter, length) = match text[space] {
                b'"' => (Delimiter::DoubleQuote, space + 1),
                b'\'' => (Delimiter::SingleQuote, space + 1),
                _ => (Delimiter::SpaceOrTagEnd, space),
            };
            let state = context.attribute.value_state();
            Ok((Context { state, delimiter, ..context.clone() }, length))
        }
        State::Comment => match find(text, b"-->") {
            Some(end) => Ok((Context::default(), end + 3)),
            None => same(),
        },
        State::RawText | State::Attribute => same(),
        State::Url | State::SourceSet => all(in_url(context.clone(), text)),
        State::MetaContent => {
            let url = (0..text.len().saturating_sub(3)).find_map(|at| {
                let after = skip_space(text, at + 3);
                let is_url = text[at..at + 3].eq_ignore_ascii_case(b"url") && text.get(after) == Some(&b'=');
                is_url.then_some(after + 1)
            });
            url.map_or_else(same, |end| to(State::MetaContentUrl, end))
        }
        State::MetaContentUrl => match find(text, b";") {
            Some(end) => to(State::MetaContent, end + 1),
            None => same(),
        },
        State::Script => super::script::in_script(context, text),
        State::ScriptTemplate => super::script::in_template(context, text),
        State::ScriptDoubleQuoted | State::ScriptSingleQuoted | State::ScriptRegex => {
            super::script::in_literal(context, text)
        }
        State::ScriptBlockComment | State::StyleBlockComment => {
            let after = if context.state == State::StyleBlockComment { State::Style } else { State::Script };
            find(text, b"*/").map_or_else(same, |end| to(after, end + 2))
        }
        State::ScriptLineComment | State::ScriptHtmlOpen | State::ScriptHtmlClose => {
            let text = String::from_utf8_lossy(text);
            let end = text.find(['\n', '\r', '\u{2028}', '\u{2029}']);
            end.map_or_else(same, |end| to(State::Script, end))
        }
        State::StyleLineComment => {
            let end = text.iter().position(|byte| b"\n\x0c\r".contains(byte));
            end.map_or_else(same, |end| to(State::Style, end))
        }
        State::Style => Ok(in_style(context, text)),
        State::StyleDoubleQuoted
        | State::StyleSingleQuoted
        | State::StyleDoubleQuotedUrl
        | State::StyleSingleQuotedUrl
        | State::StyleUrl => in_style_text(context, text),
    }
}

fn in_text(context: &Context, text: &[u8]) -> (Context, usize) {
    let mut from = 0;
    while let Some(at) = text[from..].iter().position(|byte| *byte == b'<').map(|at| from + at) {
        if text[at..].starts_with(b"<!--") {
            return (Context { state: State::Comment, ..Context::default() }, at + 4);
        }
        let is_end = text.get(at + 1) == Some(&b'/');
        let start = at + 1 + usize::from(is_end);
        if start >= text.len() {
            break;
        }
        let end = tag_name_end(text, start);
        if end != start {
            let name = String::from_utf8_lossy(&text[start..end]);
            let element = if is_end { Element::Plain } else { Element::named(&name) };
            return (Context { state: State::Tag, element, ..Context::default() }, end);
        }
        from = end;
    }
    (context.clone(), text.len())
}

fn tag_name_end(text: &[u8], start: usize) -> usize {
    if !text[start].is_ascii_alphabetic() {
        return start;
    }
    let mut end = start + 1;
    while end < text.len() {
        let joins = b":-".contains(&text[end]) && text.get(end + 1).is_some_and(u8::is_ascii_alphanumeric);
        match text[end] {
            byte if byte.is_ascii_alphanumeric() => end += 1,
            _ if joins => end += 2,
            _ => break,
        }
    }
    end
}

fn in_tag(context: &Context, text: &[u8]) -> Step {
    let start = skip_space(text, 0);
    if start == text.len() {
        return Ok((context.clone(), start));
    }
    if text[start] == b'>' {
        let (state, element) = match context.element {
            Element::Plain | Element::Meta => (State::Text, Element::Plain),
            Element::Script => (State::Script, context.element),
            Element::Style => (State::Style, context.element),
            Element::TextArea | Element::Title => (State::RawText, context.element),
        };
        return Ok((Context { state, element, ..Context::default() }, start + 1));
    }
    let end = name_end(text, start)?;
    if end == start {
        return Err(format!(
            "expected space, attr name, or end of tag, but got {}",
            quoted_excerpt(&text[start..])
        ));
    }
    let name = String::from_utf8_lossy(&text[start..end]).to_lowercase();
    let attribute = match (context.element, name.as_str()) {
        (Element::Script, "type") => Attribute::ScriptType,
        (Element::Meta, "content") => Attribute::MetaContent,
        _ => attribute_type(&name),
    };
    let state = if end == text.len() { State::AttributeName } else { State::AfterName };
    Ok((Context { state, element: context.element, attribute, ..Context::default() }, end))
}

fn name_end(text: &[u8], start: usize) -> Result<usize, String> {
    for (at, byte) in text.iter().enumerate().skip(start) {
        match byte {
            b' ' | b'\t' | b'\n' | b'\x0c' | b'\r' | b'=' | b'>' => return Ok(at),
            b'\'' | b'"' | b'<' => {
                return Err(format!(
                    "{} in attribute name: {}",
                    quoted_excerpt(&[*byte]),
                    quoted_excerpt(text)
                ));
            }
            _ => {}
        }
    }
    Ok(text.len())
}

/// Classifies an attribute by how a browser interprets its value.
pub(super) fn attribute_type(name: &str) -> Attribute {
    const URLS: [&str; 17] = [
        "action",
        "archive",
        "background",
        "cite",
        "classid",
        "codebase",
        "data",
        "formaction",
        "href",
        "icon",
        "longdesc",
        "manifest",
        "poster",
        "profile",
        "src",
        "usemap",
        "xmlns",
    ];
    // Known attributes that the heuristics for unknown names would misclassify.
    const PLAIN: [&str; 2] = ["srcdoc", "srclang"];
    let name = match (name.strip_prefix("data-"), name.split_once(':')) {
        (Some(rest), _) => rest,
        (None, Some(("xmlns", _))) => return Attribute::Url,
        (None, Some((_, rest))) => rest,
        (None, None) => name,
    };
    match name {
        "style" => Attribute::Style,
        "srcset" => Attribute::SourceSet,
        _ if URLS.contains(&name) => Attribute::Url,
        _ if PLAIN.contains(&name) => Attribute::Plain,
        _ if name.starts_with("on") => Attribute::Script,
        _ if ["src", "uri", "url"].iter().any(|part| name.contains(part)) => Attribute::Url,
        _ => Attribute::Plain,
    }
}

pub(super) fn in_url(mut context: Context, text: &[u8]) -> Context {
    if text.iter().any(|byte| b"#?".contains(byte)) {
        context.url_part = UrlPart::QueryOrFragment;
    } else if skip_space(text, 0) != text.len() && context.url_part == UrlPart::Start {
        context.url_part = UrlPart::BeforeQuery;
    }
    context
}

fn in_style(context: &Context, text: &[u8]) -> (Context, usize) {
    let to = |state, length| (Context { state, ..context.clone() }, length);
    for (at, byte) in text.iter().enumerate() {
        match (byte, text.get(at + 1)) {
            (b'"', _) => return to(State::StyleDoubleQuoted, at + 1),
            (b'\'', _) => return to(State::StyleSingleQuoted, at + 1),
            (b'/', Some(b'/')) => return to(State::StyleLineComment, at + 2),
            (b'/', Some(b'*')) => return to(State::StyleBlockComment, at + 2),
            (b'(', _) if ends_with_url(&text[..at]) => {
                let start = skip_space(text, at + 1);
                return match text.get(start) {
                    Some(b'"') => to(State::StyleDoubleQuotedUrl, start + 1),
                    Some(b'\'') => to(State::StyleSingleQuotedUrl, start + 1),
                    _ => to(State::StyleUrl, start),
                };
            }
            _ => {}
        }
    }
    (context.clone(), text.len())
}

/// Whether CSS text ends with the keyword `url`.
fn ends_with_url(text: &[u8]) -> bool {
    let text = text.trim_ascii_end();
    let Some(start) = text.len().checked_sub(3) else { return false };
    let joins = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte) || !byte.is_ascii();
    text[start..].eq_ignore_ascii_case(b"url") && !text[..start].last().is_some_and(joins)
}

fn in_style_text(context: &Context, text: &[u8]) -> Step {
    let ends: &[u8] = match context.state {
        State::StyleDoubleQuoted | State::StyleDoubleQuotedUrl => b"\\\"",
        State::StyleSingleQuoted | State::StyleSingleQuotedUrl => b"\\'",
        _ => b"\\\t\n\x0c\r )",
    };
    let mut from = 0;
    while let Some(at) = text[from..].iter().position(|byte| ends.contains(byte)).map(|at| from + at) {
        if text[at] != b'\\' {
            return Ok((Context { state: State::Style, ..context.clone() }, at + 1));
        }
        if at + 1 == text.len() {
            return Err(format!("unfinished escape sequence in CSS string: {}", quoted_excerpt(text)));
        }
        from = at + 2;
    }
    Ok((in_url(context.clone(), decode(&String::from_utf8_lossy(text)).as_bytes()), text.len()))
}

/// Whether a `script` element of this type contains JavaScript or JSON, as opposed to other data or
/// templates.
fn is_script_type(value: &str) -> bool {
    const OTHERS: [&str; 6] =
        ["", "module", "application/json", "application/ld+json", "text/jscript", "text/livescript"];
    let name = value.split(';').next().unwrap_or_default().trim().to_lowercase();
    let subtype = name.split_once('/').filter(|(kind, _)| ["application", "text"].contains(kind));
    let runs = subtype.is_some_and(|(_, name)| {
        let name = name.strip_prefix("x-").unwrap_or(name);
        name == "ecmascript" || name.strip_prefix("javascript").is_some_and(|version| version.len() != 1)
    });
    runs || OTHERS.contains(&name.as_str())
}

fn skip_space(text: &[u8], start: usize) -> usize {
    let space = text.iter().skip(start).take_while(|byte| b" \t\n\x0c\r".contains(byte)).count();
    (start + space).min(text.len())
}

pub(super) fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// Decodes the entities that affect where a string, tag or URL ends.
fn unescape(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('&') {
        unescaped.push_str(&rest[..at]);
        rest = &rest[at..];
        let entity = rest.split_once(';').and_then(|(name, after)| Some((entity(&name[1..])?, after)));
        match entity {
            Some((c, after)) => {
                unescaped.push(c);
                rest = after;
            }
            None => {
                unescaped.push('&');
                rest = &rest[1..];
            }
        }
    }
    unescaped + rest
}

fn entity(name: &str) -> Option<char> {
    if let Some(number) = name.strip_prefix('#') {
        let code = match number.strip_prefix(['x', 'X']) {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => number.parse(),
        };
        return code.ok().and_then(char::from_u32);
    }
    Some(match name {
        "amp" => '&',
        "lt" => '<',
        "gt" => '>',
        "quot" => '"',
        "apos" => '\'',
        _ => return None,
    })
}
