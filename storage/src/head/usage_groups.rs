//! Divides the in-memory series of a shard by the values of their tenant's usage label, and counts the samples of each group.
//!
//! Nothing here is stored: the groups follow from the labels of the series.

use std::collections::HashMap;
use std::sync::Arc;

use roaring::RoaringBitmap;
use saturn_model::{Labels, MatchOp, Matcher, TenantId};

/// The number of ordinals per block of the directory.
const BLOCK: usize = 64;
const NO_GROUP: u32 = u32::MAX;

/// The label that divides a tenant's series into groups, with the series limits of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageLabel {
    /// The name of the label.
    pub name: Arc<str>,
    /// The limit of each value. It does not apply to the series without the label.
    pub series_max: u64,
    /// Other limits for the values that satisfy some matchers.
    pub overrides: Vec<(Vec<Matcher>, u64)>,
}

impl UsageLabel {
    /// The limit of a group. An override that names its value comes first, and then the highest one that matches.
    pub fn limit_of(&self, value: &str) -> u64 {
        let matching = self.overrides.iter().filter(|(all, _)| all.iter().all(|one| one.matches(value)));
        let ranked = matching.map(|(all, limit)| (all.iter().any(|one| one.op() == MatchOp::Equal), *limit));
        let default = if value.is_empty() { u64::MAX } else { self.series_max };
        ranked.max().map_or(default, |(_, limit)| limit)
    }

    /// The group of a series.
    pub fn value_in<'a>(&self, labels: &'a Labels) -> &'a str {
        labels.get(&self.name).unwrap_or_default()
    }
}

/// The usage of one group in one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupUsage {
    /// The value of the usage label, which is empty for the series without it.
    pub value: String,
    /// The active series.
    pub series: u64,
    /// The samples that were stored since the last report, without duplicates.
    pub samples: u64,
}

/// The groups of all tenants in one shard.
#[derive(Debug, Default)]
pub(crate) struct UsageGroups {
    tenants: foldhash::HashMap<TenantId, TenantGroups>,
    /// The number of each ordinal's group, or [`NO_GROUP`].
    directory: Vec<Option<Box<[u32; BLOCK]>>>,
    /// By the number of the group.
    samples: Vec<u64>,
    unused_numbers: Vec<u32>,
}

#[derive(Debug)]
struct TenantGroups {
    label: Arc<str>,
    by_value: HashMap<Box<str>, Group>,
}

#[derive(Debug)]
struct Group {
    number: u32,
    series: RoaringBitmap,
}

impl UsageGroups {
    /// The label by which a tenant's series are divided.
    pub(crate) fn label_of(&self, tenant: &TenantId) -> Option<&str> {
        self.tenants.get(tenant).map(|groups| &*groups.label)
    }

    /// Forgets the groups of a tenant. With a label, the series that are added from now on form new ones.
    pub(crate) fn reset(&mut self, tenant: &TenantId, label: Option<&UsageLabel>) {
        for group in self.tenants.remove(tenant).into_iter().flat_map(|groups| groups.by_value.into_values())
        {
            self.unlist(&group.series);
            self.samples[group.number as usize] = 0;
            self.unused_numbers.push(group.number);
        }
        let empty =
            |label: &UsageLabel| TenantGroups { label: Arc::clone(&label.name), by_value: HashMap::new() };
        self.tenants.extend(label.map(|label| (tenant.clone(), empty(label))));
    }

    /// Adds a series to its group, if its tenant has groups.
    pub(crate) fn add(&mut self, tenant: &TenantId, ordinal: u32, labels: &Labels) {
        let Some(TenantGroups { label, by_value }) = self.tenants.get_mut(tenant) else { return };
        let group = by_value.entry(labels.get(label).unwrap_or_default().into()).or_insert_with(|| {
            let number = self.unused_numbers.pop().unwrap_or_else(|| {
                self.samples.push(0);
                u32::try_from(self.samples.len() - 1).expect("there are fewer groups than ordinals")
            });
            Group { number, series: RoaringBitmap::new() }
        });
        group.series.insert(ordinal);

        let block = ordinal as usize / BLOCK;
        if self.directory.len() <= block {
            self.directory.resize(block + 1, None);
        }
        self.directory[block].get_or_insert_with(|| Box::new([NO_GROUP; BLOCK]))[ordinal as usize % BLOCK] =
            group.number;
    }

    /// Removes series that have left memory.
    pub(crate) fn remove(&mut self, gone: &RoaringBitmap) {
        if self.tenants.is_empty() {
            return;
        }
        let groups = self.tenants.values_mut().flat_map(|groups| groups.by_value.values_mut());
        groups.for_each(|group| group.series -= gone);
        self.unlist(gone);
    }

    fn unlist(&mut self, series: &RoaringBitmap) {
        for ordinal in series {
            let Some(block) = self.directory.get_mut(ordinal as usize / BLOCK) else { return };
            block.take_if(|numbers| {
                numbers[ordinal as usize % BLOCK] = NO_GROUP;
                **numbers == [NO_GROUP; BLOCK]
            });
        }
    }

    /// Counts the new samples of a series.
    #[inline]
    pub(crate) fn count(&mut self, ordinal: u32, samples: usize) {
        if let Some(Some(numbers)) = self.directory.get(ordinal as usize / BLOCK)
            && let Some(count) = self.samples.get_mut(numbers[ordinal as usize % BLOCK] as usize)
        {
            *count += samples as u64;
        }
    }

    /// The series of a group.
    pub(crate) fn series_of(&self, tenant: &TenantId, value: &str) -> Option<&RoaringBitmap> {
        Some(&self.tenants.get(tenant)?.by_value.get(value)?.series)
    }

    /// Reports the groups of a tenant, and resets their counts of samples. The `inactive` series do not count.
    pub(crate) fn take_usage(&mut self, tenant: &TenantId, inactive: &RoaringBitmap) -> Vec<GroupUsage> {
        let Some(groups) = self.tenants.get_mut(tenant) else { return Vec::new() };
        let usage = groups.by_value.iter().map(|(value, group)| GroupUsage {
            value: value.to_string(),
            series: group.series.difference_len(inactive),
            samples: std::mem::take(&mut self.samples[group.number as usize]),
        });
        let usage = usage.collect();

        let ended = groups.by_value.extract_if(|_, group| group.series.is_empty());
        self.unused_numbers.extend(ended.map(|(_, group)| group.number));
        usage
    }
}
