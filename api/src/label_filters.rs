//! Label filters that restrict a request to some series of its tenants, whatever its selectors say.

use saturn_model::Matcher;

/// A series is visible if it passes all matchers of at least one alternative. The default lets all series pass.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LabelFilters {
    alternatives: Vec<Vec<Matcher>>,
}

impl Default for LabelFilters {
    fn default() -> Self {
        Self { alternatives: vec![Vec::new()] }
    }
}

impl LabelFilters {
    /// The most alternatives of a request. Each one is a separate read.
    pub const ALTERNATIVES_MAX: usize = 100;

    /// Also requires a series to pass one of `selectors`. Returns `None` if that gives too many alternatives.
    #[must_use]
    pub fn and_any(&self, selectors: &[Vec<Matcher>]) -> Option<Self> {
        (self.alternatives.len() * selectors.len() <= Self::ALTERNATIVES_MAX).then(|| Self {
            alternatives: selectors.iter().flat_map(|selector| self.apply(selector)).collect(),
        })
    }

    /// Whether all series pass.
    pub fn is_unrestricted(&self) -> bool {
        self.alternatives.iter().any(Vec::is_empty)
    }

    /// The selectors that together match the visible series of `selector`. A series may match several of them.
    pub fn apply(&self, selector: &[Matcher]) -> impl Iterator<Item = Vec<Matcher>> {
        self.alternatives.iter().map(move |filter| [selector, filter].concat())
    }

    /// Approximate memory size of the filters.
    pub fn bytes(&self) -> usize {
        let bytes = |matcher: &Matcher| size_of::<Matcher>() + matcher.name().len() + matcher.value().len();
        self.alternatives.iter().flatten().map(bytes).sum()
    }
}
