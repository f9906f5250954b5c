//! Splits text into parts of limited size, so that each part is valid markup.

/// Maximum length of a tag, link or entity, in bytes. It bounds the search for their ends.
const TOKEN_BYTES_MAX: usize = 4096;
/// Maximum number of open elements.
const DEPTH_MAX: usize = 16;
const FENCE: &str = "```";

/// The markup language of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Markup {
    Plain,
    Html,
    /// Markdown in which an unpaired marker is plain text.
    Markdown,
    /// Slack's Markdown, with links in angle brackets.
    Slack,
    /// Telegram's two dialects, in which an unpaired marker is an error.
    TelegramMarkdown,
    TelegramMarkdownV2,
}

/// The size limit of a message.
#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    Bytes(usize),
    /// Characters, counted in UTF-16 code units as the strictest services do.
    Characters(usize),
}

impl Limit {
    fn size(self, text: &str) -> usize {
        match self {
            Self::Bytes(_) => text.len(),
            Self::Characters(_) => text.encode_utf16().count(),
        }
    }

    fn max(self) -> usize {
        let (Self::Bytes(max) | Self::Characters(max)) = self;
        max
    }
}

/// An element that has been opened and not closed yet.
#[derive(Clone)]
struct Element<'a> {
    opening: &'a str,
    closing: String,
}

/// The effect of a piece of text that cannot be split.
enum Token {
    Text,
    /// Opens an element that this text closes.
    Open(String),
    Close,
}

/// A place at which a part may end.
#[derive(Clone, Default)]
struct Position<'a> {
    at: usize,
    open: Vec<Element<'a>>,
    /// Whether the part has visible text up to here. Services reject empty messages.
    has_text: bool,
}

impl Markup {
    /// Escapes plain text.
    pub(super) fn escape(self, text: &str) -> String {
        let special = match self {
            Self::Plain | Self::Markdown => return text.to_owned(),
            Self::Html | Self::Slack => {
                return text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            }
            Self::TelegramMarkdown => "_*`[",
            Self::TelegramMarkdownV2 => "_*[]()~`>#+-=|{}.!\\",
        };
        text.chars().flat_map(|c| special.contains(c).then_some('\\').into_iter().chain([c])).collect()
    }

    /// Returns the length and the effect of the first token of `rest`, which is not empty.
    fn token(self, rest: &str, innermost: Option<&str>) -> (usize, Token) {
        let near = &rest[..rest.floor_char_boundary(TOKEN_BYTES_MAX)];
        let through = |end: char| near.find(end).map(|at| at + 1);
        let token = match (self, near.as_bytes()[0]) {
            (Self::Html, b'<') => through('>').map(|length| (length, html_tag(&near[..length]))),
            (Self::Slack, b'<') => through('>')
                .filter(|length| !near[..*length].contains('\n'))
                .map(|length| (length, Token::Text)),
            (Self::Html | Self::Slack, b'&') => {
                through(';').filter(|length| *length <= 10).map(|length| (length, Token::Text))
            }
            (Self::Plain | Self::Html, _) => None,
            _ => self.markdown_token(near, innermost),
        };
        token.unwrap_or((rest.ceil_char_boundary(1), Token::Text))
    }

    fn markdown_token(self, text: &str, innermost: Option<&str>) -> Option<(usize, Token)> {
        let is_legacy_entity = self == Self::TelegramMarkdown && innermost.is_some();
        match innermost {
            _ if text.starts_with('\\') && !is_legacy_entity => {
                return Some((text.ceil_char_boundary(2), Token::Text));
            }
            Some(closing) if text.starts_with(closing) => return Some((closing.len(), Token::Close)),
            Some(closing) if closing.starts_with('`') || is_legacy_entity => return None,
            _ => {}
        }
        if let Some(code) = text.strip_prefix(FENCE) {
            let language =
                code.find(|c: char| !c.is_ascii_alphanumeric()).filter(|end| code[*end..].starts_with('\n'));
            return Some((FENCE.len() + language.map_or(0, |end| end + 1), Token::Open(FENCE.to_owned())));
        }
        if text.starts_with('[') {
            let url = text.find(']').filter(|at| text[*at..].starts_with("]("))?;
            return Some((url + text[url..].find(')')? + 1, Token::Text));
        }
        let markers: &[&str] = match self {
            Self::TelegramMarkdown => &["`", "*", "_"],
            Self::TelegramMarkdownV2 => &["`", "*", "__", "_", "~", "||"],
            _ => &[],
        };
        let marker = markers.iter().find(|marker| text.starts_with(**marker))?;
        Some((marker.len(), Token::Open((*marker).to_owned())))
    }

    /// Splits `text`, at line ends if possible. Open elements are closed at the end of a part and opened again
    /// in the next. Returns `None` if more than `parts_max` are needed, or if a tag or link does not fit.
    pub(super) fn split(self, text: &str, limit: Limit, parts_max: usize) -> Option<Vec<String>> {
        if limit.size(text) <= limit.max() {
            return Some(vec![text.to_owned()]);
        }
        let (mut parts, mut start) = (Vec::new(), Position::default());
        for _ in 0..parts_max {
            let mut part: String = start.open.iter().map(|element| element.opening).collect();
            let end = self.end_of_part(text, &start, limit, limit.size(&part))?;
            part += &text[start.at..end.at];
            part.extend(end.open.iter().rev().map(|element| element.closing.as_str()));
            parts.extend(end.has_text.then_some(part));
            if end.at == text.len() {
                return Some(parts).filter(|parts| !parts.is_empty());
            }
            start = Position { has_text: false, ..end };
        }
        None
    }

    /// Finds the end of a part that begins with `size` units of reopened elements.
    fn end_of_part<'a>(
        self,
        text: &'a str,
        start: &Position<'a>,
        limit: Limit,
        mut size: usize,
    ) -> Option<Position<'a>> {
        let (mut position, mut line_end, mut word_end) = (start.clone(), None, None);
        size += start.open.iter().map(|element| element.closing.len()).sum::<usize>();
        while position.at < text.len() {
            let innermost = position.open.last().map(|element| element.closing.as_str());
            let (length, token) = self.token(&text[position.at..], innermost);
            let piece = &text[position.at..position.at + length];
            size = match &token {
                Token::Text => size,
                Token::Open(closing) => size + closing.len(),
                Token::Close => size - innermost.map_or(0, str::len),
            } + limit.size(piece);
            if size > limit.max() {
                return line_end.or(word_end).or(Some(position)).filter(|end| end.at > start.at);
            }
            match token {
                Token::Text => position.has_text |= !piece.trim().is_empty(),
                Token::Open(_) if position.open.len() == DEPTH_MAX => return None,
                Token::Open(closing) => position.open.push(Element { opening: piece, closing }),
                Token::Close => _ = position.open.pop(),
            }
            position.at += length;
            match piece {
                _ if size < limit.max() / 2 => {}
                "\n" => line_end = Some(position.clone()),
                " " => word_end = Some(position.clone()),
                _ => {}
            }
        }
        Some(position)
    }
}

fn html_tag(tag: &str) -> Token {
    let name = tag[1..].split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next().unwrap_or_default();
    match name {
        _ if tag.starts_with("</") => Token::Close,
        "" | "br" | "hr" | "img" => Token::Text,
        _ => Token::Open(format!("</{name}>")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn elements_are_closed_and_opened_again() {
        for (markup, text, max, parts) in [
            (Markup::Html, "<b>one &amp;\n<i>two</i></b>", 20, ["<b>one &amp;\n</b>", "<b><i>two</i></b>"]),
            (Markup::Html, "<a href='x'>abcdef</a>", 19, ["<a href='x'>abc</a>", "<a href='x'>def</a>"]),
            (Markup::Markdown, "```go\na_b\nc*d\n```", 14, ["```go\na_b\n```", "```go\nc*d\n```"]),
            (Markup::TelegramMarkdownV2, "*ab\\.cd*", 6, ["*ab\\.*", "*cd*"]),
            (Markup::TelegramMarkdown, "*a_b c*[d](e_f)", 9, ["*a_b *", "*c*"]),
            (Markup::Slack, "see<http://a|b c>", 15, ["see", "<http://a|b c>"]),
        ] {
            assert_eq!(markup.split(text, Limit::Bytes(max), 3).expect(text)[..2], parts);
        }
        assert_eq!(Markup::Html.split("<a href='too long'>x</a>", Limit::Bytes(10), 9), None);
    }

    proptest! {
        #[test]
        fn parts_fit_and_lose_no_text(text in "([0-9é😀 \n*_`\\\\<>&;()\\[\\]]|<b>|</b>){0,200}", max in 8_usize..80) {
            let limit = Limit::Characters(max);
            for markup in [Markup::Plain, Markup::Html, Markup::Markdown, Markup::Slack, Markup::TelegramMarkdownV2] {
                let parts = markup.split(&text, limit, 1000).unwrap_or_default();
                prop_assert!(parts.iter().all(|part| limit.size(part) <= max), "{parts:?}");
                if markup == Markup::Plain {
                    prop_assert_eq!(parts.concat().replace([' ', '\n'], ""), text.replace([' ', '\n'], ""));
                }
            }
        }
    }
}
