//! The series of an erasure.

use serde::{Deserialize, Serialize};

use crate::{Matcher, Selection, TenantId, TimestampMs};

/// The series of a tenant that match any of some selectors, at all times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasedSeries {
    /// The tenant.
    pub tenant: TenantId,
    /// The selectors, with [concealed](Matcher::concealed) values.
    pub selectors: Vec<Vec<Matcher>>,
}

impl ErasedSeries {
    /// Whether a series is among them. `value_of` looks up its labels.
    pub fn contains<'a>(&self, value_of: impl Fn(&str) -> Option<&'a str>) -> bool {
        let matches = |matcher: &Matcher| matcher.matches(value_of(matcher.name()).unwrap_or_default());
        self.selectors.iter().any(|selector| selector.iter().all(matches))
    }

    /// All their samples.
    pub fn selections(&self) -> Vec<Selection> {
        let selection = |matchers: &Vec<Matcher>| Selection {
            tenant: self.tenant.clone(),
            matchers: matchers.clone(),
            start: TimestampMs(i64::MIN),
            end: TimestampMs(i64::MAX),
            windows: None,
        };
        self.selectors.iter().map(selection).collect()
    }
}
