//! Removes erased label values from the records of earlier deletions. These keep their effect.

use saturn_model::{Matcher, Selection};

use super::regions::Replication;

/// Replaces each list of values that has one which an erasure names by its digests. Returns whether there was any.
pub fn conceal_erased(selections: &mut [Selection], erasures: &[Selection]) -> bool {
    let mut has_changed = false;
    for Selection { tenant, matchers, .. } in selections {
        let erased = || {
            erasures.iter().filter(|erasure| erasure.tenant == *tenant).flat_map(|erasure| &erasure.matchers)
        };
        let is_erased =
            |value: &String| erased().any(|erased| erased.is_concealed() && erased.matches(value));
        let names_erased =
            |matcher: &&mut Matcher| matcher.literal_values().into_iter().flatten().any(is_erased);
        for matcher in matchers.iter_mut().filter(names_erased) {
            if let Some(concealed) = matcher.concealed().filter(Matcher::is_concealed) {
                (*matcher, has_changed) = (concealed, true);
            }
        }
    }
    has_changed
}

impl Replication {
    /// The same state after [`conceal_erased`].
    #[must_use]
    pub fn concealing(&self, erasures: &[Selection]) -> Self {
        let mut next = self.clone();
        let unshared = next.order.unshared_deletions.iter_mut().map(|deletion| &mut deletion.selections);
        for selections in next.recent_deletions.iter_mut().chain(unshared) {
            conceal_erased(selections, erasures);
        }
        next
    }
}
