//! Creates, updates and expires silences.

use saturn_model::{MatchOp, TimestampMs};
use saturn_promql::quote;

use super::super::go_text::compile_regex;
use super::super::matchers::Matcher;
use super::super::silences::{Silence, SilenceState};
use super::super::state::{Change, Draft, Key, Record, State};

/// Maximum number of silences per tenant, including expired ones.
pub const SILENCES_MAX: usize = 10_000;

/// A request to create or update a silence.
#[derive(Clone, Debug)]
pub struct WantedSilence {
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

fn read_matchers(wanted: &WantedSilence) -> Result<Vec<Matcher>, SilenceError> {
    let invalid = |text: String| SilenceError::Invalid(format!("invalid silence: {text}"));
    let mut matchers = Vec::new();
    for (place, (name, op, value)) in wanted.matchers.iter().enumerate() {
        let place = format!("invalid label matcher {place} in set 0");
        if name.is_empty() {
            return Err(invalid(format!("{place}: invalid label name {}", quote(name))));
        }
        if matches!(op, MatchOp::Regex | MatchOp::NotRegex)
            && let Err(error) = compile_regex(value)
        {
            return Err(invalid(format!("{place}: invalid regular expression {}: {error}", quote(value))));
        }
        let matcher = Matcher::new(name.clone(), *op, value.clone());
        matchers.push(matcher.map_err(|error| invalid(format!("{place}: {error}")))?);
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
    state: &State,
    now: TimestampMs,
    wanted: &WantedSilence,
    new_id: &str,
) -> Result<(String, Vec<Change>), SilenceError> {
    let failed = |text: &str| Err(SilenceError::Invalid(format!("Failed to create silence: {text}")));
    if wanted.starts_at >= wanted.ends_at {
        return failed("start time must be before end time");
    }
    if wanted.ends_at < now {
        return failed("end time can't be in the past");
    }
    let mut draft = Draft::new(state);
    let mut silence = Silence {
        id: wanted.id.clone(),
        matchers: read_matchers(wanted)?,
        starts_at: wanted.starts_at,
        ends_at: wanted.ends_at,
        updated_at: now,
        created_by: wanted.created_by.clone(),
        comment: wanted.comment.clone(),
    };
    if !wanted.id.is_empty() {
        let Some(Record::Silence(old)) = draft.get(&Key::Silence(wanted.id.clone())) else {
            return Err(SilenceError::NotFound);
        };
        if old.can_become(&silence, now) {
            draft.put(Record::Silence(silence));
            return Ok((wanted.id.clone(), draft.into_changes()));
        }
        let old = old.clone();
        expire_in(&mut draft, old, now);
    }
    if draft.rows().filter(|record| matches!(record, Record::Silence(_))).count() >= SILENCES_MAX {
        return Err(SilenceError::Invalid(format!(
            "exceeded maximum number of silences: limit {SILENCES_MAX}"
        )));
    }
    new_id.clone_into(&mut silence.id);
    silence.starts_at = silence.starts_at.max(now);
    draft.put(Record::Silence(silence));
    Ok((new_id.to_owned(), draft.into_changes()))
}

/// Expires a silence immediately.
pub(super) fn expire(state: &State, now: TimestampMs, id: &str) -> Result<Vec<Change>, SilenceError> {
    let mut draft = Draft::new(state);
    let Some(Record::Silence(silence)) = draft.get(&Key::Silence(id.to_owned())) else {
        return Err(SilenceError::NotFound);
    };
    let silence = silence.clone();
    expire_in(&mut draft, silence, now);
    Ok(draft.into_changes())
}

fn expire_in(draft: &mut Draft<'_>, mut silence: Silence, now: TimestampMs) {
    if silence.state(now) == SilenceState::Expired {
        return;
    }
    silence.starts_at = silence.starts_at.min(now);
    silence.ends_at = now;
    silence.updated_at = now;
    draft.put(Record::Silence(silence));
}
