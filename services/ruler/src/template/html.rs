//! HTML output with contextual escaping: each action's value is escaped for its context in the document.
//!
//! Go determines the contexts by static analysis before a template runs. This writer tracks the context while
//! it writes, which gives the same output and is never ambiguous. Templates whose branches end in different
//! contexts therefore work here, although Go rejects them.

mod context;
mod css;
mod escape;
mod scan;
mod script;

use super::print::Buffer;
use super::value::Value;
use context::{Attribute, Context, Delimiter, Slash, State, UrlPart};
use escape::{Escape, escape, text_of};

/// Writes an HTML document and tracks the current context.
#[derive(Default)]
pub(super) struct HtmlWriter {
    buffer: Buffer,
    context: Context,
}

impl HtmlWriter {
    pub(super) fn buffer(&self) -> &Buffer {
        &self.buffer
    }

    /// Returns the document. Fails if it ends inside a tag, script or other non-text context.
    pub(super) fn finish(self) -> Result<String, String> {
        if self.context.state != State::Text {
            return Err(format!("html/template: ends in a non-text context: {}", self.context));
        }
        self.buffer.finish()
    }

    /// Writes literal template text, with comments removed.
    pub(super) fn text(&mut self, text: &str) -> Result<(), String> {
        let text = text.as_bytes();
        let (mut at, mut written, mut output) = (0, 0, Vec::with_capacity(text.len()));
        while at < text.len() {
            let (next, length) = scan::step(&self.context, &text[at..])?;
            let (state, end) = (self.context.state, at + length);
            let outside = self.context.delimiter == Delimiter::None;
            if matches!(state, State::Text | State::RawText) {
                let tag =
                    text[at..end].iter().rposition(|byte| *byte == b'<').filter(|_| next.state != state);
                for sign in at..tag.map_or(end, |tag| at + tag) {
                    let is_doctype =
                        text[sign..].get(..9).is_some_and(|start| start.eq_ignore_ascii_case(b"<!DOCTYPE"));
                    if text[sign] == b'<' && !is_doctype {
                        output.extend_from_slice(&text[written..sign]);
                        output.extend_from_slice(b"&lt;");
                        written = sign + 1;
                    }
                }
            } else if state.is_comment() && outside {
                // Comments in scripts and styles separate tokens, so they are replaced by whitespace.
                match state {
                    State::ScriptBlockComment
                        if text[written..end].iter().any(|byte| b"\n\r".contains(byte)) =>
                    {
                        output.push(b'\n');
                    }
                    State::ScriptBlockComment | State::StyleBlockComment => output.push(b' '),
                    _ => {}
                }
                written = end;
            }
            if next.state != state && next.state.is_comment() && next.delimiter == Delimiter::None {
                let opening = match next.state {
                    State::Comment | State::ScriptHtmlOpen => 4,
                    State::ScriptHtmlClose => 3,
                    _ => 2,
                };
                output.extend_from_slice(&text[written..end - opening]);
                written = end;
            }
            if state.is_script_literal() {
                output.extend_from_slice(&text[written..at]);
                output.extend(escape_script_tags(&text[at..end]));
                written = end;
            }
            (self.context, at) = (next, end);
        }
        if !self.context.state.is_comment() || self.context.delimiter != Delimiter::None {
            output.extend_from_slice(&text[written..]);
        }
        self.buffer.push(&String::from_utf8_lossy(&output));
        Ok(())
    }

    /// Writes the value of an action. `functions` lists the functions in its pipeline, because `html` and
    /// `urlquery` have already escaped the value.
    pub(super) fn value(&mut self, value: &Value, functions: &[&str]) -> Result<(), String> {
        nudge(&mut self.context);
        let is_unquoted =
            self.context.state == State::Attribute && self.context.delimiter == Delimiter::SpaceOrTagEnd;
        for (index, function) in functions.iter().enumerate() {
            let is_last = index + 1 == functions.len();
            if matches!(*function, "html" | "urlquery") && (!is_last || (is_unquoted && *function == "html"))
            {
                return Err(format!("predefined escaper {function:?} disallowed in template"));
            }
        }
        let mut escapes = self.escapes();
        escapes.retain(|escape| match escape {
            Escape::Html | Escape::RawText | Escape::Attribute => !functions.contains(&"html"),
            Escape::Url | Escape::UrlNormalizer => !functions.contains(&"urlquery"),
            _ => true,
        });
        let mut value = value.clone();
        for one in escapes {
            value = Value::text(escape(one, &value)?);
        }
        self.buffer.push(&text_of(&value)?.0);
        Ok(())
    }

    /// Returns the escapers for the current context, in order, and advances the context past the value.
    fn escapes(&mut self) -> Vec<Escape> {
        let context = &mut self.context;
        let mut escapes = match context.state {
            State::Text => vec![Escape::Html],
            State::RawText => vec![Escape::RawText],
            State::Attribute | State::MetaContent => vec![],
            State::MetaContentUrl => vec![Escape::UrlFilter],
            State::SourceSet => vec![Escape::SourceSet],
            State::Tag | State::AttributeName | State::AfterName | State::BeforeValue => {
                context.state = State::AttributeName;
                vec![Escape::AttributeName]
            }
            State::Script => {
                context.slash = Slash::Division;
                vec![Escape::ScriptValue]
            }
            State::ScriptDoubleQuoted | State::ScriptSingleQuoted => vec![Escape::ScriptText],
            State::ScriptTemplate => vec![Escape::ScriptTemplate],
            State::ScriptRegex => vec![Escape::ScriptRegex],
            State::Style => vec![Escape::StyleValue],
            State::Url
            | State::StyleDoubleQuoted
            | State::StyleSingleQuoted
            | State::StyleDoubleQuotedUrl
            | State::StyleSingleQuotedUrl
            | State::StyleUrl => {
                let is_style_text =
                    matches!(context.state, State::StyleDoubleQuoted | State::StyleSingleQuoted);
                let normalizer = if is_style_text { Escape::StyleText } else { Escape::UrlNormalizer };
                match context.url_part {
                    UrlPart::Start => vec![Escape::UrlFilter, normalizer],
                    UrlPart::BeforeQuery => vec![normalizer],
                    UrlPart::QueryOrFragment => vec![Escape::Url],
                }
            }
            _ => vec![Escape::Nothing],
        };
        let safe_in_attributes = matches!(
            escapes.last(),
            Some(
                Escape::Nothing
                    | Escape::StyleText
                    | Escape::ScriptRegex
                    | Escape::ScriptText
                    | Escape::ScriptTemplate
            )
        );
        match context.delimiter {
            Delimiter::None => {}
            Delimiter::SpaceOrTagEnd => escapes.push(Escape::UnquotedAttribute),
            _ if safe_in_attributes => {}
            _ => escapes.push(Escape::Attribute),
        }
        escapes
    }
}

/// Moves from a transitional state to the state that a value starts, like Go's `nudge`.
fn nudge(context: &mut Context) {
    match context.state {
        State::Tag => context.state = State::AttributeName,
        State::AfterName => (context.state, context.attribute) = (State::AttributeName, Attribute::Plain),
        State::BeforeValue => {
            context.state = context.attribute.value_state();
            (context.delimiter, context.attribute) = (Delimiter::SpaceOrTagEnd, Attribute::Plain);
        }
        _ => {}
    }
}

/// Escapes script tags and comment openers inside a JavaScript literal, where a browser would still interpret
/// them.
fn escape_script_tags(text: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(text.len());
    for (at, &byte) in text.iter().enumerate() {
        let starts =
            |tag: &[u8]| text[at..].get(..tag.len()).is_some_and(|start| start.eq_ignore_ascii_case(tag));
        if byte == b'<' && (starts(b"<script") || starts(b"</script") || starts(b"<!--")) {
            output.extend_from_slice(b"\\x3C");
        } else {
            output.push(byte);
        }
    }
    output
}
