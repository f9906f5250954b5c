//! Rejects the queries that an operator has blocked for a tenant.

use saturn_model::{REGEX_SIZE_BYTES_MAX, compile_regex, translate_re2, work};
use saturn_promql::ast::Expr;
use saturn_ring::BlockedQuery;

use crate::admission::QueryContext;
use crate::error::QueryError;

/// Creates a rule. A query is stored in its canonical format, so that whitespace and comments do not matter.
///
/// # Errors
///
/// With the reason why the pattern is invalid.
pub fn blocked_query(pattern: &str, is_regex: bool, reason: &str) -> Result<BlockedQuery, String> {
    let pattern = match is_regex {
        true => search(pattern, &[]).map(|_| pattern.to_owned())?,
        false => saturn_promql::parse(pattern).map_err(|error| error.to_string())?.to_string(),
    };
    Ok(BlockedQuery { pattern, is_regex, reason: reason.to_owned() })
}

/// Whether a regular expression matches a part of one of the texts.
fn search(pattern: &str, texts: &[&str]) -> Result<bool, String> {
    let translated = translate_re2(pattern).map_err(|error| error.to_string())?;
    let regex = compile_regex(&format!("(?s){translated}"), REGEX_SIZE_BYTES_MAX)
        .map_err(|error| error.to_string())?;
    Ok(texts.iter().any(|text| regex.is_match(text)))
}

/// Fails if a rule matches the query as it was written, or in its canonical format.
pub(crate) fn check(context: &QueryContext, text: &str, expr: &Expr) -> Result<(), QueryError> {
    if context.blocked_queries.is_empty() {
        return Ok(());
    }
    let canonical = expr.to_string();
    let applies = |rule: &&BlockedQuery| match rule.is_regex {
        // The operator's patterns do not count against the tenant's budget.
        true => work::unmetered(|| search(&rule.pattern, &[text, &canonical])) == Ok(true),
        false => rule.pattern == canonical,
    };
    let rule = context.blocked_queries.iter().flat_map(|rules| rules.iter()).find(applies);
    rule.map_or(Ok(()), |rule| Err(QueryError::Blocked(rule.reason.clone())))
}
