//! Label matchers: `=`, `!=`, `=~`, `!~`.
//!
//! Regular expressions follow Prometheus: RE2 syntax, anchored at both ends, and `.` matches newlines. Most of
//! them are a list of values or a prefix. These are recognised once and need no automaton.
//! [`Matcher::literal_values`] and [`Matcher::prefix`] pass them on to an index.

use std::fmt;
use std::sync::Arc;

use regex_syntax::hir::{Class, Hir, HirKind};
use serde::{Deserialize, Serialize};

use crate::work::{self, CompiledRegex};

mod compile;
mod digests;
mod re2;

use digests::Digests;

pub use compile::{CompileError, REGEX_SIZE_BYTES_MAX, compile_regex};

/// Maximum number of literal values that a regular expression is expanded to.
const LITERAL_VALUES_MAX: usize = 4096;
/// Maximum size of all these values together.
const LITERAL_BYTES_MAX: usize = 512 << 10;
/// Memory of a matcher besides its name and values.
const MATCHER_BYTES: usize = 256;

/// The comparison operator of a matcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "snake_case")]
pub enum MatchOp {
    /// `=`
    #[display("=")]
    Equal,
    /// `!=`
    #[display("!=")]
    NotEqual,
    /// `=~`
    #[display("=~")]
    Regex,
    /// `!~`
    #[display("!~")]
    NotRegex,
}

/// One condition on one label. A missing label counts as the empty value.
#[derive(Clone, Serialize, Deserialize, derive_more::Debug)]
#[serde(try_from = "SerializedMatcher", into = "SerializedMatcher")]
#[debug("{name}{op}{value:?}")]
pub struct Matcher {
    name: Arc<str>,
    op: MatchOp,
    value: Arc<str>,
    pattern: Arc<Pattern>,
}

/// The values that a matcher accepts, before negation.
enum Pattern {
    /// A sorted list of literal values.
    Values(Vec<String>),
    /// A prefix followed by arbitrary characters: `foo.*`, `foo.+`.
    Prefix { prefix: String, rest: Wildcard },
    /// Any other expression, with the literal prefix of all its matches, if there is one.
    Regex { regex: Arc<CompiledRegex>, prefix: String },
    /// The values with these digests.
    Digests(Digests),
}

/// The wildcard that follows a prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wildcard {
    /// `.*`
    ZeroOrMore,
    /// `.+`
    OneOrMore,
}

/// Error for an invalid regular expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid regular expression {pattern:?}: {reason}")]
pub struct MatcherError {
    /// The pattern as written, shortened to 200 characters.
    pub pattern: String,
    /// The reason why the pattern is invalid.
    pub reason: String,
}

impl MatcherError {
    fn new(pattern: &str, reason: impl fmt::Display) -> Self {
        Self { pattern: pattern.chars().take(200).collect(), reason: reason.to_string() }
    }
}

/// Translates RE2 syntax (Go) into the dialect of the `regex` crate.
pub fn translate_re2(pattern: &str) -> Result<String, MatcherError> {
    re2::translate(pattern).map_err(|reason| MatcherError::new(pattern, reason))
}

/// Whether a pattern has no counts, flags or Unicode classes, so that its automaton is proportional to its length.
pub fn is_simple_regex(pattern: &str) -> bool {
    let mut bytes = pattern.bytes();
    while let Some(byte) = bytes.next() {
        let is_simple = match byte {
            b'\\' => bytes.next().is_some_and(|escaped| b".-/()+".contains(&escaped)),
            _ => byte.is_ascii_alphanumeric() || b"_-.:/|()*+?[],@= ^$".contains(&byte),
        };
        if !is_simple {
            return false;
        }
    }
    !pattern.contains("(?")
}

/// Compiles `pattern` as Prometheus does: `^(?s:pattern)$`.
pub fn compile_anchored_regex(pattern: &str) -> Result<Arc<CompiledRegex>, MatcherError> {
    compile_regex(&format!("^(?s:{})$", translate_re2(pattern)?), REGEX_SIZE_BYTES_MAX)
        .map_err(|error| MatcherError::new(pattern, error))
}

impl Pattern {
    /// Parses a regular expression, and compiles it unless it is a list of values or a prefix.
    fn parse(pattern: &str) -> Result<Self, MatcherError> {
        if let Some(digests) = Digests::parse(pattern) {
            return Ok(Pattern::Digests(digests));
        }

        let translated = translate_re2(pattern)?;
        let over_budget = |error| MatcherError::new(pattern, error);
        work::charge_steps(2 * compile::parse_steps(&translated).map_err(over_budget)?)
            .map_err(over_budget)?;
        // Parentheses that are balanced only within `(?s:...)` are invalid here. Such a pattern is compiled as a whole,
        // as invalid patterns are.
        let hir =
            regex_syntax::ParserBuilder::new().dot_matches_new_line(true).build().parse(&translated).ok();
        if let Some(mut values) = hir.as_ref().and_then(literal_values) {
            values.sort();
            values.dedup();
            work::charge_bytes(total_bytes(&values) + 2 * size_of_val(&values[..])).map_err(over_budget)?;
            return Ok(Pattern::Values(values));
        }
        let (prefix, rest) = hir.as_ref().map(split_prefix).unwrap_or_default();
        Ok(match rest {
            Some(rest) => Pattern::Prefix { prefix, rest },
            None => Pattern::Regex { regex: compile_anchored_regex(pattern)?, prefix },
        })
    }

    fn matches(&self, value: &str) -> bool {
        match self {
            Pattern::Values(values) => match values.as_slice() {
                [only] => only == value,
                _ => values.binary_search_by(|candidate| candidate.as_str().cmp(value)).is_ok(),
            },
            Pattern::Prefix { prefix, rest } => {
                value.starts_with(prefix.as_str())
                    && (*rest == Wildcard::ZeroOrMore || value.len() > prefix.len())
            }
            Pattern::Regex { regex, .. } => regex.is_match(value),
            Pattern::Digests(digests) => digests.contains(value),
        }
    }
}

fn total_bytes(values: &[String]) -> usize {
    values.iter().map(String::len).sum()
}

/// Returns all strings that an expression matches, if there are few.
fn literal_values(hir: &Hir) -> Option<Vec<String>> {
    match hir.kind() {
        HirKind::Empty => Some(vec![String::new()]),
        HirKind::Literal(literal) => Some(vec![String::from_utf8(literal.0.to_vec()).ok()?]),
        HirKind::Class(Class::Unicode(class)) => {
            let count: usize = class.iter().map(|range| range.len()).sum();
            let chars = || class.iter().flat_map(|range| range.start()..=range.end());
            (count <= LITERAL_VALUES_MAX && work::charge_steps(count).is_ok())
                .then(|| chars().map(String::from).collect())
        }
        HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) => None,
        HirKind::Capture(capture) => literal_values(&capture.sub),
        HirKind::Repetition(repetition) => match (repetition.min, repetition.max) {
            (0, Some(1)) => {
                let mut values = literal_values(&repetition.sub)?;
                values.push(String::new());
                Some(values)
            }
            _ => None,
        },
        HirKind::Concat(parts) => parts.iter().try_fold(vec![String::new()], |heads, part| {
            let tails = literal_values(part)?;
            let count = heads.len() * tails.len();
            let bytes = total_bytes(&heads) * tails.len() + total_bytes(&tails) * heads.len();
            let fits = count <= LITERAL_VALUES_MAX && bytes <= LITERAL_BYTES_MAX;
            (fits && work::charge_steps(2 * count + bytes / 256).is_ok()).then(|| {
                let mut values = Vec::with_capacity(count);
                for head in &heads {
                    values.extend(tails.iter().map(|tail| [head.as_str(), tail].concat()));
                }
                values
            })
        }),
        HirKind::Alternation(parts) => {
            let (mut values, mut bytes) = (Vec::new(), 0);
            for part in parts {
                let more = literal_values(part)?;
                bytes += total_bytes(&more);
                values.extend(more);
                if values.len() > LITERAL_VALUES_MAX || bytes > LITERAL_BYTES_MAX {
                    return None;
                }
            }
            Some(values)
        }
    }
}

/// Returns the literal prefix of every match, and the wildcard after it if the rest of the expression is one.
fn split_prefix(hir: &Hir) -> (String, Option<Wildcard>) {
    match hir.kind() {
        HirKind::Capture(capture) => split_prefix(&capture.sub),
        HirKind::Literal(literal) => (String::from_utf8_lossy(&literal.0).into_owned(), None),
        HirKind::Repetition(_) => (String::new(), wildcard_of(hir)),
        HirKind::Concat(parts) => match parts.as_slice() {
            [first, others @ ..] => match first.kind() {
                HirKind::Literal(literal) => {
                    let prefix = String::from_utf8_lossy(&literal.0).into_owned();
                    let rest = if let [only] = others { wildcard_of(only) } else { None };
                    (prefix, rest)
                }
                _ => Default::default(),
            },
            [] => Default::default(),
        },
        _ => Default::default(),
    }
}

/// Returns the wildcard that an expression consists of, if it is `.*` or `.+`.
fn wildcard_of(hir: &Hir) -> Option<Wildcard> {
    let HirKind::Repetition(repetition) = hir.kind() else {
        return None;
    };
    let HirKind::Class(Class::Unicode(class)) = repetition.sub.kind() else {
        return None;
    };
    let any_char = class.ranges() == [regex_syntax::hir::ClassUnicodeRange::new('\0', char::MAX)];
    match (repetition.min, repetition.max) {
        (0, None) if any_char => Some(Wildcard::ZeroOrMore),
        (1, None) if any_char => Some(Wildcard::OneOrMore),
        _ => None,
    }
}

/// The serialized form of a matcher.
#[derive(Serialize, Deserialize)]
struct SerializedMatcher {
    name: String,
    op: MatchOp,
    value: String,
}

impl TryFrom<SerializedMatcher> for Matcher {
    type Error = MatcherError;

    fn try_from(serialized: SerializedMatcher) -> Result<Self, MatcherError> {
        Self::new(&serialized.name, serialized.op, &serialized.value)
    }
}

impl From<Matcher> for SerializedMatcher {
    fn from(matcher: Matcher) -> Self {
        Self { name: matcher.name().to_owned(), op: matcher.op, value: matcher.value().to_owned() }
    }
}

impl Matcher {
    /// Creates a matcher. For the regex operators, parses `value` as a pattern.
    pub fn new(name: &str, op: MatchOp, value: &str) -> Result<Self, MatcherError> {
        // An equality matcher never fails. The next check of the budget does.
        let _ = work::charge_bytes(MATCHER_BYTES + name.len() + 2 * value.len());
        let pattern = match op {
            MatchOp::Equal | MatchOp::NotEqual => Pattern::Values(vec![value.into()]),
            MatchOp::Regex | MatchOp::NotRegex => Pattern::parse(value)?,
        };
        Ok(Self { name: name.into(), op, value: value.into(), pattern: Arc::new(pattern) })
    }

    /// Returns the same condition on another label.
    #[must_use]
    pub fn renamed(&self, name: &str) -> Self {
        Self { name: name.into(), ..self.clone() }
    }

    /// Returns the same condition with digests instead of the values that it selects. `None` for a pattern that is neither
    /// a list nor a wildcard. A negative condition names what is not selected, and stays as it is.
    pub fn concealed(&self) -> Option<Self> {
        match &*self.pattern {
            _ if self.is_negative() => Some(self.clone()),
            Pattern::Values(values) if values.iter().all(String::is_empty) => Some(self.clone()),
            Pattern::Values(values) => {
                let digests = Digests::of(values);
                let value = digests.to_string().into();
                let pattern = Arc::new(Pattern::Digests(digests));
                Some(Self { name: Arc::clone(&self.name), op: MatchOp::Regex, value, pattern })
            }
            Pattern::Prefix { prefix, .. } => prefix.is_empty().then(|| self.clone()),
            Pattern::Digests(_) => Some(self.clone()),
            Pattern::Regex { .. } => None,
        }
    }

    /// Whether it has digests instead of values.
    pub fn is_concealed(&self) -> bool {
        matches!(*self.pattern, Pattern::Digests(_))
    }

    /// The label name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The comparison operator.
    pub fn op(&self) -> MatchOp {
        self.op
    }

    /// The value or pattern to compare with.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Whether a label of this value satisfies the condition.
    pub fn matches(&self, value: &str) -> bool {
        self.pattern.matches(value) != self.is_negative()
    }

    /// Like [`Matcher::matches`], for values whose length no limit bounds. Returns false if the match would
    /// exceed the work budget, whose owner then discards the result.
    pub fn matches_within_budget(&self, value: &str) -> bool {
        let steps = match &*self.pattern {
            Pattern::Regex { regex, .. } => regex.check_match(value).map(|()| regex.typical_steps(value)),
            Pattern::Digests(_) => Ok(value.len()),
            Pattern::Values(_) | Pattern::Prefix { .. } => Ok(0),
        };
        steps.and_then(|steps| work::charge_steps(1 + steps)).is_ok() && self.matches(value)
    }

    /// Whether a series without the label satisfies the condition.
    pub fn matches_empty(&self) -> bool {
        self.matches("")
    }

    /// All values that satisfy the condition, sorted, if they are known and few: those of `=` and of a `=~` that
    /// is a list. The empty value stands for series without the label.
    pub fn literal_values(&self) -> Option<&[String]> {
        match &*self.pattern {
            Pattern::Values(values) if !self.is_negative() => Some(values),
            _ => None,
        }
    }

    /// The common prefix of all matching values, such as `foo` for `=~"foo.*"`. Returns `None` if there is
    /// none, or if [`Matcher::literal_values`] lists the values.
    pub fn prefix(&self) -> Option<&str> {
        match &*self.pattern {
            Pattern::Prefix { prefix, .. } | Pattern::Regex { prefix, .. }
                if !self.is_negative() && !prefix.is_empty() =>
            {
                Some(prefix)
            }
            _ => None,
        }
    }

    fn is_negative(&self) -> bool {
        matches!(self.op, MatchOp::NotEqual | MatchOp::NotRegex)
    }
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.op, &self.value) == (&other.name, other.op, &other.value)
    }
}

impl Eq for Matcher {}

impl std::hash::Hash for Matcher {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (&self.name, self.op, &self.value).hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn matcher(op: MatchOp, value: &str) -> Matcher {
        Matcher::new("l", op, value).expect("valid")
    }

    #[test]
    fn all_four_operators_match() {
        assert!(matcher(MatchOp::Equal, "a").matches("a"));
        assert!(matcher(MatchOp::NotEqual, "a").matches("b"));
        assert!(matcher(MatchOp::Regex, "a|b").matches("b"));
        assert!(!matcher(MatchOp::NotRegex, "a.*").matches("abc"));
    }

    #[test]
    fn regexes_are_anchored_and_dot_matches_newline() {
        assert!(!matcher(MatchOp::Regex, "b").matches("abc"));
        assert!(!matcher(MatchOp::Regex, "a|b").matches("ab"));
        assert!(matcher(MatchOp::Regex, "a.c").matches("a\nc"));
        assert!(matcher(MatchOp::Regex, "a.*").matches("a\nc"));
        assert!(!matcher(MatchOp::Regex, "(?-s:a.*)").matches("a\nc"));
    }

    #[test]
    fn a_missing_label_is_empty() {
        assert!(matcher(MatchOp::Regex, ".*").matches_empty());
        assert!(matcher(MatchOp::NotEqual, "a").matches_empty());
        assert!(!matcher(MatchOp::Regex, ".+").matches_empty());
        assert!(matcher(MatchOp::Regex, "a|").matches_empty());
    }

    #[test]
    fn error_names_the_invalid_pattern() {
        for pattern in ["a(", "a**", "(?x)a"] {
            let error = Matcher::new("l", MatchOp::Regex, pattern).expect_err("invalid");
            assert_eq!(error.pattern, pattern);
        }
    }

    #[test]
    fn lists_and_prefixes_are_recognised() {
        let values = |op, value| matcher(op, value).literal_values().map(<[String]>::to_vec);
        let strings = |texts: &[&str]| Some(texts.iter().map(|text| text.to_string()).collect::<Vec<_>>());
        assert_eq!(values(MatchOp::Equal, "a"), strings(&["a"]));
        assert_eq!(values(MatchOp::NotEqual, "a"), None);
        assert_eq!(values(MatchOp::Regex, "b|a|ab"), strings(&["a", "ab", "b"]));
        assert_eq!(values(MatchOp::Regex, "(foo|far)-[12]"), strings(&["far-1", "far-2", "foo-1", "foo-2"]));
        assert_eq!(values(MatchOp::Regex, "colou?r"), strings(&["color", "colour"]));
        assert_eq!(values(MatchOp::Regex, r"a\.b"), strings(&["a.b"]));
        assert_eq!(values(MatchOp::Regex, "a.*"), None);
        let prefix = |op, value| matcher(op, value).prefix().map(str::to_owned);
        assert_eq!(prefix(MatchOp::Regex, "foo.*"), Some("foo".into()));
        assert_eq!(prefix(MatchOp::Regex, "foo.+"), Some("foo".into()));
        assert_eq!(prefix(MatchOp::Regex, "foo[0-9]+x"), Some("foo".into()));
        assert_eq!(prefix(MatchOp::NotRegex, "foo.*"), None);
        assert_eq!(prefix(MatchOp::Regex, ".*foo"), None);
        assert!(!matcher(MatchOp::Regex, "foo.+").matches("foo"));
        assert!(matcher(MatchOp::Regex, "foo.+").matches("foo\n"));
    }

    proptest! {
        /// The fast paths agree with the compiled expression, and the values and prefix that they give an
        /// index are correct.
        #[test]
        fn recognised_patterns_match_what_regexes_match(
            pattern in r"(\(\?i\))?([a-c]|\||\(a\|b\)|\[a-b\]|\.\*|\.\+|c\?|\^|\$|b\*){0,6}",
            values in proptest::collection::vec("[a-cA\n]{0,5}", 1..8),
        ) {
            let Ok(regex) = compile_anchored_regex(&pattern) else { return Ok(()) };
            let matcher = matcher(MatchOp::Regex, &pattern);
            for value in &values {
                let matches = regex.is_match(value);
                prop_assert_eq!(matcher.matches(value), matches, "{} on {:?}", pattern, value);
                if matches {
                    prop_assert!(matcher.literal_values().is_none_or(|values| values.contains(value)));
                    prop_assert!(matcher.prefix().is_none_or(|prefix| value.starts_with(prefix)));
                }
            }
        }
    }

    #[test]
    fn long_values_are_not_expanded() {
        let matcher =
            Matcher::new("a", MatchOp::Regex, &format!("[a-p][a-p][a-p]{}", "x".repeat(15_000))).unwrap();
        assert_eq!(matcher.literal_values(), None);
        assert!(matcher.matches(&format!("abc{}", "x".repeat(15_000))));
    }
}
