//! What series add to a total, and to its change. A total is a sum of values, or that sum divided by a sum of weights.

use saturn_model::Labels;

use super::timeline::Change;

/// The part that a series plays in a total.
#[derive(Clone, Copy)]
pub(super) enum Role {
    /// A value with this factor, in a total without weights.
    Summand(f64),
    /// A value with this factor.
    Dividend(f64),
    /// A weight with this factor.
    Divisor(f64),
    /// A value with the weight 1.
    Averaged,
    /// The value 1 if it exceeds this bound, with the weight 1. Extremes do not add up, but these values do.
    Above(f64),
    /// Only a part of the population.
    Bystander,
}

/// The mean value and weight in a period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Amounts {
    pub(super) value: f64,
    pub(super) weight: f64,
}

/// The amounts of some series before and during a change.
#[derive(Clone, Debug)]
pub(super) struct Contribution {
    pub(super) labels: Labels,
    pub(super) before: Amounts,
    pub(super) after: Amounts,
    /// Their weight, or else their earlier value.
    pub(super) size: f64,
}

impl Amounts {
    /// The mean amounts of a series at some steps.
    fn of(values: &[f64], steps: impl ExactSizeIterator<Item = usize>, role: Role) -> Self {
        let length = steps.len() as f64;
        let present = Vec::from_iter(steps.map(|step| values[step]).filter(|value| !value.is_nan()));
        let mean = present.iter().sum::<f64>() / length;
        let presence = present.len() as f64 / length;
        match role {
            Role::Summand(factor) | Role::Dividend(factor) => Self { value: factor * mean, weight: 0.0 },
            Role::Divisor(factor) => Self { value: 0.0, weight: factor * mean },
            Role::Averaged => Self { value: mean, weight: presence },
            Role::Above(bound) => {
                let above = present.iter().filter(|value| **value > bound).count();
                Self { value: above as f64 / length, weight: presence }
            }
            Role::Bystander => Self::default(),
        }
    }

    fn add(&mut self, other: Self) {
        self.value += other.value;
        self.weight += other.weight;
    }

    pub(super) fn is_empty(self) -> bool {
        self.value == 0.0 && self.weight == 0.0
    }
}

impl Contribution {
    /// The contribution of a series with these values at the steps of the timeline.
    pub(super) fn new(labels: Labels, values: &[f64], role: Role, change: &Change) -> Self {
        let before = Amounts::of(values, change.baseline.iter().copied(), role);
        let after = Amounts::of(values, change.window.clone(), role);
        let size = match role {
            Role::Summand(_) => before.value.abs(),
            Role::Bystander => Amounts::of(values, change.window.clone(), Role::Averaged).weight,
            _ => (before.weight + after.weight).abs(),
        };
        Self { labels, before, after, size }
    }

    pub(super) fn sum<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let none = Amounts::default();
        let mut sum = Self { labels: Labels::empty(), before: none, after: none, size: 0.0 };
        for part in parts {
            sum.before.add(part.before);
            sum.after.add(part.after);
            sum.size += part.size;
        }
        sum
    }

    /// Whether the series add nothing in either period.
    pub(super) fn is_empty(&self) -> bool {
        self.before.is_empty() && self.after.is_empty()
    }

    /// The growth of the values beyond what the weights account for. It adds up to that of the total, also if series
    /// appear or traffic moves between them.
    pub(super) fn excess(&self, total: &Self) -> f64 {
        let usual = if total.before.weight == 0.0 { 0.0 } else { total.before.value / total.before.weight };
        self.after.value - self.before.value - usual * (self.after.weight - self.before.weight)
    }

    /// The fraction of the total's change.
    pub(super) fn explained(&self, total: &Self) -> f64 {
        self.excess(total) / total.excess(total)
    }
}
