//! What a region keeps of a tenant, so that its peer does not send what would expire at once.

use std::ops::Range;

use saturn_cluster::Serving;
use saturn_model::{Labels, Matcher, Selection, TenantId};
use saturn_proto::convert;
use saturn_proto::region::{Horizon, SenderContext};
use saturn_storage::RetentionHorizon;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Result;

pub(crate) fn satisfies(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
}

pub(crate) fn own_horizons(serving: &Serving, tenant: &TenantId) -> Vec<Horizon> {
    serving.engine.retention_horizons(tenant).iter().map(horizon_message).collect()
}

fn horizon_message(horizon: &RetentionHorizon) -> Horizon {
    Horizon {
        matchers: horizon.matchers.iter().map(convert::matcher_to_message).collect(),
        from_ms: horizon.from_ms,
    }
}

/// A number that changes with the retention settings, but not with time.
pub(crate) fn retention_hash(horizons: &[RetentionHorizon]) -> u64 {
    let describe =
        |horizon: &RetentionHorizon| format!("{:?} {:?}", horizon_message(horizon).matchers, horizon.policy);
    xxh3_64(horizons.iter().map(describe).collect::<String>().as_bytes())
}

/// The time before which a region with the horizons `own` no longer keeps some series that its peer does.
pub(crate) fn expired_before(own: &[Horizon], peer: &[Horizon]) -> Option<i64> {
    let from_ms = |all: &[Horizon], selected: &Horizon| {
        let applied = all.iter().find(|horizon| horizon.matchers == selected.matchers).or(all.last());
        applied.map(|horizon| horizon.from_ms)
    };
    let expired = |selected| {
        let (own_ms, peer_ms) = from_ms(own, selected).zip(from_ms(peer, selected))?;
        (peer_ms < own_ms).then_some(own_ms)
    };
    own.iter().chain(peer).filter_map(expired).max()
}

/// The series that a peer wants. The default is all of them.
#[derive(Default)]
pub(crate) struct Wanted {
    /// The time from which it keeps the matching series. The first match applies.
    horizons: Vec<(Vec<Matcher>, i64)>,
    /// What it has deleted, but this standby may have restored from its archive.
    deleted: Vec<Selection>,
}

impl Wanted {
    pub(crate) fn of(context: &SenderContext) -> Result<Self> {
        let horizon =
            |horizon: &Horizon| Ok((convert::matchers_from_messages(&horizon.matchers)?, horizon.from_ms));
        let deleted = context.deleted.iter().map(|selection| Ok(convert::selection_from_message(selection)?));
        Ok(Self {
            horizons: context.horizons.iter().map(horizon).collect::<Result<_>>()?,
            deleted: deleted.collect::<Result<_>>()?,
        })
    }

    /// Whether the peer keeps any series in a time range.
    pub(crate) fn includes_any(&self, times: &Range<i64>) -> bool {
        self.horizons.iter().map(|(_, from_ms)| *from_ms).min().is_none_or(|from_ms| from_ms < times.end)
    }

    pub(crate) fn includes(&self, labels: &Labels, times: &Range<i64>) -> bool {
        let horizon = self.horizons.iter().find(|(matchers, _)| satisfies(labels, matchers));
        let is_deleted = |deleted: &Selection| {
            deleted.start.0 < times.end
                && times.start <= deleted.end.0
                && satisfies(labels, &deleted.matchers)
        };
        horizon.is_none_or(|(_, from_ms)| *from_ms < times.end) && !self.deleted.iter().any(is_deleted)
    }
}
