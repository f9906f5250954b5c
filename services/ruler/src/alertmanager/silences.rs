//! Silences, which suppress notifications for matching alerts while they are active.

use saturn_model::TimestampMs;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::matchers::{LabelSet, Matcher};

/// How long an expired silence is retained.
const RETENTION_MS: i64 = 120 * 3_600_000;

/// A silence: suppresses notifications for matching alerts during a time range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// A UUID.
    pub id: String,
    /// The matchers. An alert must satisfy all of them.
    pub matchers: Vec<Matcher>,
    /// The start time.
    pub starts_at: TimestampMs,
    /// The end time.
    pub ends_at: TimestampMs,
    /// The time of the last update.
    pub updated_at: TimestampMs,
    /// The author.
    pub created_by: String,
    /// The reason for the silence.
    pub comment: String,
}

/// The lifecycle state of a silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SilenceState {
    /// The silence is in effect.
    Active,
    /// The silence has not started yet.
    Pending,
    /// The silence has ended.
    Expired,
}

impl Silence {
    /// The state of the silence at `now`.
    pub fn state(&self, now: TimestampMs) -> SilenceState {
        if now < self.starts_at {
            SilenceState::Pending
        } else if now < self.ends_at {
            SilenceState::Active
        } else {
            SilenceState::Expired
        }
    }

    /// Whether the silence is active and matches these labels.
    pub fn mutes(&self, labels: &LabelSet, now: TimestampMs) -> bool {
        self.state(now) == SilenceState::Active && self.matchers.iter().all(|matcher| matcher.matches(labels))
    }

    pub(super) fn retained_until(&self) -> TimestampMs {
        TimestampMs(self.ends_at.0.saturating_add(RETENTION_MS))
    }

    /// Whether the silence can be updated in place to `new`, which must not change its effect in the past.
    pub(super) fn can_update_to(&self, new: &Self, now: TimestampMs) -> bool {
        let in_time = match self.state(now) {
            // Clients send the start time back in whole seconds.
            SilenceState::Active => self.starts_at.0 / 1000 == new.starts_at.0 / 1000 && new.ends_at >= now,
            SilenceState::Pending => new.starts_at >= now,
            SilenceState::Expired => false,
        };
        in_time && self.matchers == new.matchers
    }
}
