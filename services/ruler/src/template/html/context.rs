//! The HTML parsing context, which describes how a browser would interpret the next characters.

use saturn_promql::quote;

/// The parser state at one point in a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Context {
    pub(super) state: State,
    pub(super) delimiter: Delimiter,
    pub(super) url_part: UrlPart,
    pub(super) slash: Slash,
    /// The number of open braces in each open `${` of a JavaScript template literal.
    pub(super) braces: Vec<usize>,
    pub(super) attribute: Attribute,
    pub(super) element: Element,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Text,
    /// Inside a tag, where an attribute may begin.
    Tag,
    AttributeName,
    AfterName,
    BeforeValue,
    Comment,
    /// The content of a `title` or `textarea`, which cannot contain elements.
    RawText,
    /// The value of an attribute that has no special meaning.
    Attribute,
    Url,
    SourceSet,
    MetaContent,
    MetaContentUrl,
    Script,
    ScriptDoubleQuoted,
    ScriptSingleQuoted,
    ScriptTemplate,
    ScriptRegex,
    ScriptBlockComment,
    ScriptLineComment,
    /// `<!--` and `-->` also start comments in scripts.
    ScriptHtmlOpen,
    ScriptHtmlClose,
    Style,
    StyleDoubleQuoted,
    StyleSingleQuoted,
    StyleDoubleQuotedUrl,
    StyleSingleQuotedUrl,
    StyleUrl,
    StyleBlockComment,
    StyleLineComment,
}

impl State {
    pub(super) fn is_comment(self) -> bool {
        matches!(
            self,
            Self::Comment
                | Self::ScriptBlockComment
                | Self::ScriptLineComment
                | Self::ScriptHtmlOpen
                | Self::ScriptHtmlClose
                | Self::StyleBlockComment
                | Self::StyleLineComment
        )
    }

    /// Whether the state is inside a JavaScript string or regular expression.
    pub(super) fn is_script_literal(self) -> bool {
        matches!(
            self,
            Self::ScriptDoubleQuoted | Self::ScriptSingleQuoted | Self::ScriptTemplate | Self::ScriptRegex
        )
    }

    pub(super) fn is_in_tag(self) -> bool {
        matches!(
            self,
            Self::Tag | Self::AttributeName | Self::AfterName | Self::BeforeValue | Self::Attribute
        )
    }

    /// The state's name in Go's errors.
    fn name(self) -> &'static str {
        match self {
            Self::Text => "stateText",
            Self::Tag => "stateTag",
            Self::AttributeName => "stateAttrName",
            Self::AfterName => "stateAfterName",
            Self::BeforeValue => "stateBeforeValue",
            Self::Comment => "stateHTMLCmt",
            Self::RawText => "stateRCDATA",
            Self::Attribute => "stateAttr",
            Self::Url => "stateURL",
            Self::SourceSet => "stateSrcset",
            Self::MetaContent => "stateMetaContent",
            Self::MetaContentUrl => "stateMetaContentURL",
            Self::Script => "stateJS",
            Self::ScriptDoubleQuoted => "stateJSDqStr",
            Self::ScriptSingleQuoted => "stateJSSqStr",
            Self::ScriptTemplate => "stateJSTmplLit",
            Self::ScriptRegex => "stateJSRegexp",
            Self::ScriptBlockComment => "stateJSBlockCmt",
            Self::ScriptLineComment => "stateJSLineCmt",
            Self::ScriptHtmlOpen => "stateJSHTMLOpenCmt",
            Self::ScriptHtmlClose => "stateJSHTMLCloseCmt",
            Self::Style => "stateCSS",
            Self::StyleDoubleQuoted => "stateCSSDqStr",
            Self::StyleSingleQuoted => "stateCSSSqStr",
            Self::StyleDoubleQuotedUrl => "stateCSSDqURL",
            Self::StyleSingleQuotedUrl => "stateCSSSqURL",
            Self::StyleUrl => "stateCSSURL",
            Self::StyleBlockComment => "stateCSSBlockCmt",
            Self::StyleLineComment => "stateCSSLineCmt",
        }
    }
}

/// The delimiter that ends the current attribute value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Delimiter {
    /// Not inside an attribute value.
    #[default]
    None,
    DoubleQuote,
    SingleQuote,
    SpaceOrTagEnd,
}

impl Delimiter {
    pub(super) fn ends(self, byte: u8) -> bool {
        match self {
            Self::None => false,
            Self::DoubleQuote => byte == b'"',
            Self::SingleQuote => byte == b'\'',
            Self::SpaceOrTagEnd => b" \t\n\x0c\r>".contains(&byte),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UrlPart {
    /// At the start, where a scheme could appear.
    #[default]
    Start,
    BeforeQuery,
    QueryOrFragment,
}

/// The meaning of the next slash in JavaScript.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Slash {
    #[default]
    Regex,
    Division,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Attribute {
    #[default]
    Plain,
    Script,
    /// The `type` of a `script` element, which determines whether its content is JavaScript.
    ScriptType,
    Style,
    Url,
    SourceSet,
    MetaContent,
}

impl Attribute {
    /// The state in which the attribute's value begins.
    pub(super) fn value_state(self) -> State {
        match self {
            Self::Plain | Self::ScriptType => State::Attribute,
            Self::Script => State::Script,
            Self::Style => State::Style,
            Self::Url => State::Url,
            Self::SourceSet => State::SourceSet,
            Self::MetaContent => State::MetaContent,
        }
    }
}

/// Elements that need special handling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Element {
    #[default]
    Plain,
    Script,
    Style,
    TextArea,
    Title,
    Meta,
}

impl Element {
    pub(super) fn named(name: &str) -> Self {
        match name.to_ascii_lowercase().as_str() {
            "script" => Self::Script,
            "style" => Self::Style,
            "textarea" => Self::TextArea,
            "title" => Self::Title,
            "meta" => Self::Meta,
            _ => Self::Plain,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Plain | Self::Meta => "",
            Self::Script => "script",
            Self::Style => "style",
            Self::TextArea => "textarea",
            Self::Title => "title",
        }
    }
}

impl std::fmt::Display for Context {
    /// Formats the context as in Go's errors.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let delimiter = match self.delimiter {
            Delimiter::None => "delimNone",
            Delimiter::DoubleQuote => "delimDoubleQuote",
            Delimiter::SingleQuote => "delimSingleQuote",
            Delimiter::SpaceOrTagEnd => "delimSpaceOrTagEnd",
        };
        let url_part = match self.url_part {
            UrlPart::Start => "urlPartNone",
            UrlPart::BeforeQuery => "urlPartPreQuery",
            UrlPart::QueryOrFragment => "urlPartQueryOrFrag",
        };
        let slash = match self.slash {
            Slash::Regex => "jsCtxRegexp",
            Slash::Division => "jsCtxDivOp",
        };
        let attribute = match self.attribute {
            Attribute::Plain => "attrNone",
            Attribute::Script => "attrScript",
            Attribute::ScriptType => "attrScriptType",
            Attribute::Style => "attrStyle",
            Attribute::Url => "attrURL",
            Attribute::SourceSet => "attrSrcset",
            Attribute::MetaContent => "attrMetaContent",
        };
        let element = match self.element {
            Element::Plain => "elementNone",
            Element::Script => "elementScript",
            Element::Style => "elementStyle",
            Element::TextArea => "elementTextarea",
            Element::Title => "elementTitle",
            Element::Meta => "elementMeta",
        };
        let (state, braces) = (self.state.name(), &self.braces);
        write!(f, "{{{state} {delimiter} {url_part} {slash} {braces:?} {attribute} {element} <nil>}}")
    }
}

/// Quotes the first 32 characters of `text` for an error message.
pub(super) fn quoted_excerpt(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    quote(text.chars().take(32).collect::<String>())
}
