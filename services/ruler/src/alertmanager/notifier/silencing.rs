//! Creates, updates and expires silences.

use saturn_model::{MatchOp, TimestampMs, work};
use saturn_promql::quote;

use super::super::go_compat::compile_regex;
use super::super::matchers::Matcher;
use super::super::silences::{Silence, SilenceState};
use super::super::state::{NotifierKey, NotifierRecord, NotifierState, StateChange, StateTransaction};
use crate::alertmanager::matchers::is_plain_list;

/// Maximum number of silences per tenant, including expired ones.
pub const SILENCES_MAX: usize = 10_000;

/// A request to create or update a silence.
#[derive(Clone, Debug)]
pub struct SilenceRequest {
    /// The id of the silence to update; empty to create one.
    pub id: String,
    /// The matchers, each as name, operator and value.
    pub matchers: Vec<(String, MatchOp, String)>,
    /// The start time. A time in the past means now.
    pub starts_at: TimestampMs,
    /// The end time.
    pub ends_at: TimestampMs,
    /// The author.
    pub created_by: String,
    /// The reason for the silence.
    pub comment: String,
}

/// An error from creating, updating or expiring a silence. The messages match Alertmanager's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SilenceError {
    /// The silence does not exist.
    #[error("silence not found")]
    NotFound,
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
}

fn compile_matchers(request: &SilenceRequest) -> Result<Vec<Matcher>, SilenceError> {
    let invalid = |text: String| SilenceError::Invalid(format!("invalid silence: {text}"));
    let mut matchers = Vec::new();
    for (position, (name, op, value)) in request.matchers.iter().enumerate() {
        let position = format!("invalid label matcher {position} in set 0");
        if name.is_empty() {
            return Err(invalid(format!("{position}: invalid label name {}", quote(name))));
        }
        if matches!(op, MatchOp::Regex | MatchOp::NotRegex)
            && !is_plain_list(value)
            && let Err(error) = compile_regex(value)
        {
            return Err(invalid(format!("{position}: invalid regular expression {}: {error}", quote(value))));
        }
        let matcher = Matcher::new(name.clone(), *op, value.clone());
        matchers.push(matcher.map_err(|error| invalid(format!("{position}: {error}")))?);
    }
    let matches_empty = |matcher: &Matcher| {
        matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex) && matcher.matches_value("")
    };
    if matchers.iter().all(matches_empty) {
        return Err(invalid(
            "matcher set 0: at least one matcher must not match the empty string".to_owned(),
        ));
    }
    Ok(matchers)
}

/// Creates or updates a silence. Returns its id and the changes to commit. `new_id` is used if a new silence
/// is created.
pub(super) fn set(
    state: &NotifierState,
    now: TimestampMs,
    request: &SilenceRequest,
    new_id: &str,
) -> Result<(String, Vec<StateChange>), SilenceError> {
    let failed = |text: &str| Err(SilenceError::Invalid(format!("Failed to create silence: {text}")));
    if request.starts_at >= request.ends_at {
        return failed("start time must be before end time");
    }
    if request.ends_at < now {
        return failed("end time can't be in the past");
    }
    let mut transaction = StateTransaction::new(state);
    let mut silence = Silence {
        id: request.id.clone(),
        matchers: compile_matchers(request)?,
        starts_at: request.starts_at,
        ends_at: request.ends_at,
        updated_at: now,
        created_by: request.created_by.clone(),
        comment: request.comment.clone(),
    };
    if !request.id.is_empty() {
        let Some(NotifierRecord::Silence(old)) = transaction.get(&NotifierKey::Silence(request.id.clone()))
        else {
            return Err(SilenceError::NotFound);
        };
        if old.can_update_to(&silence, now) {
            transaction.put(NotifierRecord::Silence(silence));
            return Ok((request.id.clone(), transaction.into_changes()));
        }
        let old = old.clone();
        expire_in(&mut transaction, old, now);
    }
    if transaction.records().filter(|record| matches!(record, NotifierRecord::Silence(_))).count()
        >= SILENCES_MAX
    {
        return Err(SilenceError::Invalid(format!(
            "exceeded maximum number of silences: limit {SILENCES_MAX}"
        )));
    }
    // All silences stay compiled in memory, so they share one limit.
    let stored: usize =
        state.silences().flat_map(|silence| &silence.matchers).map(Matcher::regex_bytes).sum();
    work::check_bytes(stored).map_err(|error| SilenceError::Invalid(error.to_string()))?;
    new_id.clone_into(&mut silence.id);
    silence.starts_at = silence.starts_at.max(now);
    transaction.put(NotifierRecord::Silence(silence));
    Ok((new_id.to_owned(), transaction.into_changes()))
}

/// Expires a silence immediately.
pub(super) fn expire(
    state: &NotifierState,
    now: TimestampMs,
    id: &str,
) -> Result<Vec<StateChange>, SilenceError> {
    let mut transaction = StateTransaction::new(state);
    let Some(NotifierRecord::Silence(silence)) = transaction.get(&NotifierKey::Silence(id.to_owned())) else {
        return Err(SilenceError::NotFound);
    };
    let silence = silence.clone();
    expire_in(&mut transaction, silence, now);
    Ok(transaction.into_changes())
}

fn expire_in(transaction: &mut StateTransaction<'_>, mut silence: Silence, now: TimestampMs) {
    if silence.state(now) == SilenceState::Expired {
        return;
    }
    silence.starts_at = silence.starts_at.min(now);
    silence.ends_at = now;
    silence.updated_at = now;
    transaction.put(NotifierRecord::Silence(silence));
}
