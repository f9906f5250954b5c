//! Applies the cluster's policy for adaptive sampling. A sample may only be left out while the cluster has the one before it.

use std::collections::HashMap;

use saturn_formats::collection::Collection;
use saturn_formats::fleet::SamplingPolicy;
use saturn_formats::sampling::{Pace, Sampler};

use crate::clock::ms;
use crate::config::Config;
use crate::health::Health;
use crate::spool::Spool;

#[derive(Default)]
pub(super) struct AdaptiveSampling {
    /// The last policy. It stays after it has lapsed, because the samplers may still owe the zeros of counters.
    policy: Option<SamplingPolicy>,
    has_lapsed: bool,
    samplers: HashMap<u64, Sampler>,
    /// The number of samples that were rejected or dropped until the last collection.
    lost_samples: u64,
}

impl AdaptiveSampling {
    pub(super) fn set_policy(&mut self, policy: Option<SamplingPolicy>) {
        if policy.is_some() && (self.has_lapsed || policy != self.policy) {
            self.samplers.values_mut().for_each(Sampler::forget_policy);
        }
        self.has_lapsed = policy.is_none();
        self.policy = policy.or(self.policy.take());
    }

    /// See [`Sampler::thin`].
    pub(super) fn thin(
        &mut self,
        collection: &mut Collection,
        spool: &Spool,
        config: &Config,
        health: &Health,
    ) -> Option<Collection> {
        let policy = self.policy.as_ref().filter(|_| collection.is_regular)?;
        let lost_samples = spool.counters.rejected + spool.counters.dropped + spool.counters.thinned;
        if std::mem::replace(&mut self.lost_samples, lost_samples) != lost_samples {
            self.samplers.values_mut().for_each(Sampler::require_complete);
        }

        let sampler = self.samplers.entry(collection.source).or_default();
        // Fresh samples overtake a backlog, and a full spool drops some of its collections.
        if self.has_lapsed || spool.has_backlog() {
            sampler.require_complete();
        }
        let pace = Pace {
            interval_ms: ms(config.interval()),
            send_every_ms: config.agent.send_every.map_or(0, |time| ms(time.0)),
        };
        let collected = collection.samples();
        let zeros = sampler.thin(collection, policy, pace);
        health.count("samples_skipped_total", collected - collection.samples());
        zeros
    }

    pub(super) fn forget(&mut self, source: u64) {
        self.samplers.remove(&source);
    }
}
