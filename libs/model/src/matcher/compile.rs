//! Compiles regular expressions within the work budget, and caches them.
//!
//! The `regex` crate does not report the size of an expression, so it is compiled with growing size limits,
//! and each attempt is charged before it starts. Limits that its character classes alone exceed are skipped.
//! A cached expression costs the same as a new one, so that a request's outcome does not depend on earlier
//! requests.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use regex::RegexBuilder;
use regex_syntax::ast::{self, Ast, ClassSetItem};
use regex_syntax::hir::{Class, Hir, HirKind};
use regex_syntax::utf8::Utf8Sequences;

use crate::memory::cache::BoundedCache;
use crate::work::{self, CompiledRegex, OverWork, WorkBudget};

/// Largest compiled regular expression, in bytes of automaton.
pub const REGEX_SIZE_BYTES_MAX: usize = 10 << 20;
/// The size limits that are tried.
const SIZES: [usize; 7] = [8 << 10, 32 << 10, 128 << 10, 512 << 10, 1 << 20, 4 << 20, REGEX_SIZE_BYTES_MAX];
/// Largest cache of the lazy DFA, which is the crate's default.
const DFA_BYTES_MAX: usize = 2 << 20;
/// Memory of the syntax trees, per byte of the pattern and per Unicode class.
const PARSE_BYTES: usize = 256;
const CLASS_BYTES: usize = 16 << 10;
/// Case folding visits every code point of a class, this many per step.
const FOLDED_PER_STEP: usize = 16;
/// The least memory in the reverse automaton for each UTF-8 sequence of a class: a state and a branch.
const SEQUENCE_BYTES: usize = 36;

static CACHE: LazyLock<Mutex<BoundedCache<String, Arc<CompiledRegex>>>> =
    LazyLock::new(|| Mutex::new(BoundedCache::new(32 << 20)));

/// The reason why a regular expression was not compiled.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CompileError {
    /// The expression is invalid or too large.
    #[error(transparent)]
    Invalid(#[from] regex::Error),
    /// The work budget is exceeded.
    #[error(transparent)]
    OverWork(#[from] OverWork),
}

/// Compiles a pattern in the dialect of the `regex` crate to an automaton of at most `size_max` bytes.
///
/// # Errors
///
/// [`CompileError`]
pub fn compile_regex(pattern: &str, size_max: usize) -> Result<Arc<CompiledRegex>, CompileError> {
    let fits = |regex: &Arc<CompiledRegex>| regex.size <= size_max;
    let budget = WorkBudget::current();
    let charged = budget.as_ref().and_then(|budget| budget.regexes.lock().get(pattern).cloned());
    if let Some(regex) = charged.filter(fits) {
        return Ok(regex);
    }
    let cached = CACHE.lock().get(pattern).cloned().filter(fits);
    let regex = match cached {
        Some(regex) => work::charge_steps(regex.steps).map(|()| regex)?,
        None => {
            let regex = Arc::new(build(pattern, size_max)?);
            CACHE.lock().insert(pattern.to_owned(), Arc::clone(&regex), regex.bytes);
            regex
        }
    };
    work::charge_bytes(regex.bytes)?;
    if let Some(budget) = budget {
        budget.regexes.lock().insert(pattern.to_owned(), Arc::clone(&regex));
    }
    Ok(regex)
}

fn build(pattern: &str, size_max: usize) -> Result<CompiledRegex, CompileError> {
    let (parse_steps, mut steps) = (parse_steps(pattern)?, 0);
    let mut size_min = None;
    for size in SIZES.into_iter().take_while(|size| *size <= size_max) {
        if size_min.is_some_and(|size_min| size < size_min) {
            continue;
        }
        // There is a forward and a reverse automaton.
        let dfa_bytes = DFA_BYTES_MAX.min(4 * size);
        let bytes = 2 * size + dfa_bytes + 4 * pattern.len();
        let attempt = parse_steps + size / 8;
        work::check_bytes(bytes)?;
        work::charge_steps(attempt)?;
        steps += attempt;
        match RegexBuilder::new(pattern).size_limit(size).dfa_size_limit(dfa_bytes).build() {
            Err(regex::Error::CompiledTooBig(_)) if size_min.is_none() => {
                work::charge_steps(parse_steps)?;
                steps += parse_steps;
                size_min = Some(regex_syntax::parse(pattern).map_or(0, |hir| class_bytes(&hir)));
            }
            Err(regex::Error::CompiledTooBig(_)) => {}
            built => {
                // A match may track the position of each group in each state of the automaton.
                let regex = built?;
                let bytes = bytes + size * (regex.captures_len() - 1);
                return Ok(CompiledRegex { regex, size, bytes, steps });
            }
        }
    }
    Err(regex::Error::CompiledTooBig(size_max).into())
}

/// A lower bound of the automaton's size: that of its Unicode classes, with their repetitions.
fn class_bytes(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => {
            let sequences = class.iter().flat_map(|range| Utf8Sequences::new(range.start(), range.end()));
            sequences.count() * SEQUENCE_BYTES
        }
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min.max(1));
            class_bytes(&repetition.sub).saturating_mul(copies as usize)
        }
        other => other.subs().iter().map(class_bytes).fold(0, usize::saturating_add),
    }
}

/// The steps that it takes to parse a pattern once. Fails if the budget has no memory for that.
pub(super) fn parse_steps(pattern: &str) -> Result<usize, OverWork> {
    let classes = pattern.matches(r"\p").count() + pattern.matches(r"\P").count();
    work::check_bytes(pattern.len() * PARSE_BYTES + classes * CLASS_BYTES)?;
    let sets_flag_i = |rest: &str| rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
    let folded = match pattern.split("(?").skip(1).any(sets_flag_i) {
        true => ast::parse::Parser::new().parse(pattern).map_or(0, |ast| {
            let Ok(code_points) = ast::visit(&ast, ClassSizes(0));
            code_points
        }),
        false => 0,
    };
    Ok(4 * pattern.len() + 500 * classes + folded / FOLDED_PER_STEP)
}

/// Sums an upper bound of the code points in the classes of a pattern.
struct ClassSizes(usize);

impl ast::Visitor for ClassSizes {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(self.0)
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), Infallible> {
        if matches!(ast, Ast::ClassUnicode(_)) {
            self.0 += char::MAX as usize;
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.0 += match item {
            ClassSetItem::Range(range) => (range.end.c as usize).saturating_sub(range.start.c as usize),
            ClassSetItem::Bracketed(nested) if nested.negated => char::MAX as usize,
            ClassSetItem::Ascii(class) if class.negated => char::MAX as usize,
            ClassSetItem::Unicode(_) => char::MAX as usize,
            _ => 0,
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Limits;

    fn compile_all(patterns: impl IntoIterator<Item = String>) -> Arc<WorkBudget> {
        let budget = WorkBudget::standalone(Limits::default().work());
        for pattern in patterns {
            let _ = budget.enter(|| compile_regex(&pattern, REGEX_SIZE_BYTES_MAX));
        }
        budget
    }

    #[test]
    fn regular_expressions_share_one_budget() {
        assert_eq!(compile_all((0..500).map(|n| format!(".*api-{n}.*"))).exceeded(), None);
        assert!(compile_all((0..20).map(|n| format!(r"\pL{{150}}{n}"))).exceeded().is_some());
    }

    #[test]
    fn limits_that_are_certainly_too_small_are_skipped() {
        let regex = build(r"\pL{150}", REGEX_SIZE_BYTES_MAX).unwrap();
        let last_attempt = regex.size / 8;
        assert!(regex.steps < last_attempt + last_attempt / 100, "{} steps", regex.steps);
    }

    #[test]
    fn no_sufficient_limit_is_skipped() {
        for pattern in
            [r"\pL{20}", r"(\w+\.){2,9}", "(?s:.{500})", "[^a]{300,}", r"(\d|\s){90}", "(?i)k{900}"]
        {
            let bound = class_bytes(&regex_syntax::parse(pattern).unwrap());
            assert!(bound > 0 && RegexBuilder::new(pattern).size_limit(bound).build().is_err(), "{pattern}");
        }
    }

    #[test]
    fn case_folding_is_charged_before_it_starts() {
        let budget = compile_all([format!("(?i){}", r"[\x00-\x{10ffff}]".repeat(900))]);
        assert!(matches!(budget.exceeded(), Some(OverWork::Steps(_))));
    }

    #[test]
    fn cost_does_not_depend_on_the_cache_or_on_repeats() {
        let pattern = || "[a-z]{200}cached".to_owned();
        assert_eq!(compile_all([pattern()]).used(), compile_all([pattern(), pattern()]).used());
    }

    #[test]
    fn capture_groups_are_charged() {
        assert_eq!(compile_all(["(.*)-".repeat(30)]).exceeded(), None);
        assert!(matches!(compile_all(["(a?)".repeat(4000)]).exceeded(), Some(OverWork::Bytes(_))));
    }

    #[test]
    fn large_expression_cannot_match_a_long_text() {
        let check = |pattern, length| {
            let regex = compile_regex(pattern, REGEX_SIZE_BYTES_MAX).unwrap();
            WorkBudget::standalone(Limits::default().work()).enter(|| regex.check_match(&"a".repeat(length)))
        };
        assert_eq!((check("(.*):.*", 100_000), check(".*a.{1000}", 2000)), (Ok(()), Ok(())));
        assert!(check(".*a.{1000}", 100_000).is_err());
    }
}
