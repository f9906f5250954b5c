//! How silences are made, changed and ended.

use saturn_model::{MatchOp, TimestampMs};
use saturn_promql::quote;

use super::super::go_text::compile_regex;
use super::super::matchers::Matcher;
use super::super::silences::{Silence, SilenceState};
use super::super::state::{Change, Draft, Key, Record, State};

/// Most silences of a tenant, the expired ones included.
pub const SILENCES_MAX: usize = 10_000;

/// A silence that somebody wants.
#[derive(Clone, Debug)]
pub struct WantedSilence {
    /// The one to change; empty for a new one.
    pub id: String,
    /// Name, operator and value of what an alert must match.
    pub matchers: Vec<(String, MatchOp, String)>,
    /// When it begins; the past means now.
    pub starts_at: TimestampMs,
    /// When it ends.
    pub ends_at: TimestampMs,
    /// Who wants it.
    pub created_by: String,
    /// Why.
    pub comment: String,
}

/// Why a silence is not made. The texts are Alertmanager's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SilenceError {
    /// The one to change does not exist.
    #[error("silence not found")]
    NotFound,
    /// It makes no sense.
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

/// Makes or changes a silence: its id, and what has to be committed. `new_id` is taken if it needs one.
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

/// Ends a silence now.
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
