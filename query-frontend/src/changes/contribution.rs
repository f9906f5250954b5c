//! What series add to a total, and to its change. A total is a sum of values, or that sum divided by a sum of weights.

use saturn_model::Labels;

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
}

impl Amounts {
    fn add(&mut self, other: Self) {
        self.value += other.value;
        self.weight += other.weight;
    }

    pub(super) fn is_empty(self) -> bool {
        self.value == 0.0 && self.weight == 0.0
    }
}

impl Contribution {
    pub(super) fn sum<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self { labels: Labels::empty(), before: Amounts::default(), after: Amounts::default() };
        for part in parts {
            sum.before.add(part.before);
            sum.after.add(part.after);
        }
        sum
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

    /// The fraction of the total's weight, or else of its earlier value. `None` if the total had neither.
    pub(super) fn share(&self, total: &Self) -> Option<f64> {
        let weight = total.before.weight + total.after.weight;
        if weight != 0.0 {
            return Some((self.before.weight + self.after.weight) / weight);
        }
        (total.before.value != 0.0).then(|| self.before.value / total.before.value)
    }
}
