//! Groups the series of a shard by their retention policy.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use saturn_model::{Selection, TimestampMs};

use crate::engine::store::Store;
use crate::error::StorageError;
use crate::head::shard::Shard;
use crate::segments::past;
use crate::segments::retention::{Ladder, Retention};

/// The retention policy of each series in a shard.
pub(crate) struct Classes {
    /// The series of each non-default policy. The sets are disjoint.
    own: Vec<(Ladder, RoaringBitmap)>,
    default: Ladder,
}

impl Classes {
    /// Classifies the series with samples from `start` to `end`. The index is queried day by day, so short
    /// ranges are cheap.
    pub(crate) fn of(
        store: &Store,
        shard: &Shard,
        retention: &Retention,
        (start, end): (i64, i64),
    ) -> Result<Self, StorageError> {
        let of_tenants = retention.tenants.iter().map(|(tenant, ladder)| (tenant, &[][..], ladder));
        let of_series = retention.series.iter().map(|of| (&of.tenant, &of.matchers[..], &of.ladder));
        let (mut own, mut known) = (Vec::new(), RoaringBitmap::new());
        for (tenant, matchers, ladder) in of_series.chain(of_tenants) {
            let (start, end) = (TimestampMs(start), TimestampMs(end));
            let (tenant, matchers) = (tenant.clone(), matchers.to_vec());
            let series =
                past::matching(store, shard, &Selection { tenant, matchers, start, end, windows: None })?;
            let series = series - &known;
            known |= &series;
            own.push((*ladder, series));
        }
        Ok(Self { own, default: retention.default })
    }

    /// The retention policy of a series.
    pub(crate) fn ladder(&self, ordinal: u32) -> Ladder {
        let own = self.own.iter().find(|(_, series)| series.contains(ordinal));
        own.map_or(self.default, |(ladder, _)| *ladder)
    }

    /// The distinct retention policies of these series.
    pub(crate) fn ladders(&self, series: &RoaringBitmap) -> BTreeSet<Ladder> {
        let (mut ladders, mut others) = (BTreeSet::new(), series.len());
        for (ladder, own) in &self.own {
            let count = own.intersection_len(series);
            others -= count;
            if count > 0 {
                ladders.insert(*ladder);
            }
        }
        if others > 0 {
            ladders.insert(self.default);
        }
        ladders
    }
}
