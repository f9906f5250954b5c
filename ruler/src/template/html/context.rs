//! Where in an HTML document a place is: what a browser would take the next characters for.

use saturn_promql::quote;

/// A place in a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Context {
    pub(super) state: State,
    pub(super) delimiter: Delimiter,
    pub(super) url_part: UrlPart,
    pub(super) slash: Slash,
    /// For each `${` that is open in a template literal of JavaScript: how many braces are open in it.
    pub(super) braces: Vec<usize>,
    pub(super) attribute: Attribute,
    pub(super) element: Element,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Text,
    /// In a tag, where an attribute may begin.
    Tag,
    AttributeName,
    AfterName,
    BeforeValue,
    Comment,
    /// The text of a title or text area, which holds no elements.
    RawText,
    /// The value of an attribute without a meaning of its own.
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
    /// `<!--` and `-->` begin comments in scripts, too.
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

    /// In a string or regular expression of JavaScript.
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

/// What ends an attribute's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Delimiter {
    /// There is no attribute.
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
    /// At the start, where a scheme could stand.
    #[default]
    Start,
    BeforeQuery,
    QueryOrFragment,
}

/// What a slash in JavaScript begins.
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
    /// The type of a script, which decides whether it is one.
    ScriptType,
    Style,
    Url,
    SourceSet,
    MetaContent,
}

impl Attribute {
    /// The state in which the value begins.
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

/// Elements whose content is no common text.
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
    /// The place as Go's errors name it.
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

/// Text as errors quote it.
pub(super) fn shown(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    quote(text.chars().take(32).collect::<String>())
}
