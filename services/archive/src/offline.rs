//! Limits the requests for objects that are known to be offline. A thaw takes hours, restores and rules ask again all the
//! while, and stores charge for refused requests too.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A client asks for offline objects about once in this time, whatever their number.
const PAUSE_PER_OBJECT: Duration = Duration::from_millis(10);

/// The objects that the store has reported as offline, each with the time of that.
#[derive(Debug, Default)]
pub(crate) struct OfflineObjects(Mutex<HashMap<String, Instant>>);

impl OfflineObjects {
    /// Whether it is too early to ask for an object again.
    pub(crate) fn is_recent(&self, name: &str, now: Instant) -> bool {
        let objects = self.0.lock();
        let pause = PAUSE_PER_OBJECT.saturating_mul(u32::try_from(objects.len()).unwrap_or(u32::MAX));
        objects.get(name).is_some_and(|refused_at| now - *refused_at < pause)
    }

    pub(crate) fn insert(&self, name: &str, now: Instant) {
        self.0.lock().insert(name.to_owned(), now);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.0.lock().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_number_of_objects() {
        let (objects, began) = (OfflineObjects::default(), Instant::now());
        let is_skipped_after = |seconds| objects.is_recent("0", began + Duration::from_secs(seconds));
        objects.insert("0", began);
        assert!(!is_skipped_after(1));

        (1..6000).for_each(|number| objects.insert(&number.to_string(), began));
        assert_eq!([59, 60].map(is_skipped_after), [true, false]);
        objects.remove("0");
        assert!(!is_skipped_after(0));
    }
}
