//! Merges the latest catalogue of the bucket into a shard's index. This is the first step of every restore.
//!
//! The index may be empty, older than the catalogue, or have gone its own way while another cluster owned the archive.
//! The result has every object of the catalogue that the index has not replaced itself. The deletions of each side
//! apply to the samples of the other.

use std::collections::{BTreeSet, HashSet};

use saturn_model::{Selection, TimestampMs};
use saturn_ring::{ArchiveDeletion, ArchiveIndex, ArchivedObject, TimeRanges};
use uuid::Uuid;

use crate::index::{ArchiveSpan, DAY_MS, StoreWrite, sample_objects, with_objects, writes_between};

/// The inputs of a merge.
#[derive(Debug)]
pub struct Merge<'a> {
    /// The group's index, with the deletions of the shard's record. It includes those of [`unknown_deletions`].
    pub own: &'a ArchiveIndex,
    /// The index in the catalogue.
    pub theirs: &'a ArchiveIndex,
    /// The names of the shard's objects in the bucket.
    pub present: &'a HashSet<String>,
    /// The number of the shard's last deletion.
    pub deleted_through: u64,
    /// The highest revision in the bucket.
    pub highest: u64,
    /// See [`ArchiveCatalogue::revision_base`](saturn_ring::ArchiveCatalogue::revision_base).
    pub revision_base: u64,
    /// The current time.
    pub now_ms: i64,
}

/// The result of a merge.
#[derive(Debug, Default)]
pub struct Merged {
    /// The new index.
    pub index: ArchiveIndex,
    /// The writes that store it, in order.
    pub writes: Vec<StoreWrite>,
    /// The times of the objects that the group did not know.
    pub adopted: TimeRanges,
    /// The group's objects that have made way for others with different samples. The nodes must import them, so that the
    /// next upload has the samples of both.
    pub displaced: ArchiveIndex,
}

/// A deletion without the times after it, if any are left. Those samples were written later.
fn until_it_was_made(deletion: &ArchiveDeletion) -> Option<ArchiveDeletion> {
    let made = TimestampMs(deletion.at_ms.unwrap_or(i64::MAX));
    let limited = deletion
        .selections
        .iter()
        .map(|selection| Selection { end: selection.end.min(made), ..selection.clone() });
    let selections: Vec<Selection> = limited.filter(|selection| selection.start <= selection.end).collect();
    (!selections.is_empty()).then(|| ArchiveDeletion { selections, ..deletion.clone() })
}

/// Whether an index has a deletion. One without an id is recognized only within a cluster.
pub fn knows(index: &ArchiveIndex, deletion: &ArchiveDeletion) -> bool {
    index.deletions.values().any(|known| match known.id.zip(deletion.id) {
        Some((known, id)) => known == id,
        None => known.number == deletion.number && known.selections == deletion.selections,
    })
}

/// The deletions of a catalogue that a shard has not made, up to their time. It must make them before the merge.
pub fn unknown_deletions(own: &ArchiveIndex, theirs: &ArchiveIndex) -> Vec<ArchiveDeletion> {
    let unknown = theirs.deletions.values().filter(|deletion| deletion.id.is_some() && !knows(own, deletion));
    unknown.filter_map(until_it_was_made).collect()
}

/// The deletions of a shard that the writer of a catalogue cannot have made, up to their time.
///
/// It has made those that had reached the bucket, even if it has forgotten them, and those that its operator has
/// repeated. Applying them again would remove the samples that it has received since.
pub fn unseen_deletions(own: &ArchiveIndex, theirs: &ArchiveIndex) -> Vec<ArchiveDeletion> {
    let was_listed =
        |deletion: &ArchiveDeletion| deletion.revision.is_some_and(|revision| revision <= own.listed);
    let unlisted =
        own.deletions.values().filter(|deletion| !was_listed(deletion) && !knows(theirs, deletion));

    let without_repeated = |mut deletion: ArchiveDeletion| {
        let later = theirs.deletions.values().filter(|later| later.at_ms > deletion.at_ms);
        let repeated: Vec<&Selection> = later.flat_map(|later| &later.selections).collect();
        deletion.selections.retain(|selection| !repeated.iter().any(|repeated| covers(repeated, selection)));
        (!deletion.selections.is_empty()).then_some(deletion)
    };
    unlisted.filter_map(until_it_was_made).filter_map(without_repeated).collect()
}

fn covers(outer: &Selection, inner: &Selection) -> bool {
    let has_series =
        outer.tenant == inner.tenant && outer.matchers.iter().all(|matcher| inner.matchers.contains(matcher));
    has_series && outer.start <= inner.start && inner.end <= outer.end
}

fn day_of(span: ArchiveSpan) -> i64 {
    span.start.0.div_euclid(DAY_MS)
}

impl Merge<'_> {
    /// Computes the result.
    pub fn run(&self) -> Merged {
        let Self { own, theirs, .. } = *self;
        let days = self.days_from_catalogue();
        let is_taken = |key: &str| match ArchiveSpan::of_key(key) {
            Some(span) => days.contains(&day_of(span)),
            None => !own.objects.contains_key(key),
        };

        let mut merged = Merged { index: own.clone(), ..Merged::default() };
        merged.index.objects.retain(|key, _| !is_taken(key));
        let mut adopted = ArchiveIndex::default();
        for (key, object) in theirs.objects.iter().filter(|(key, _)| is_taken(key)) {
            let known = own.objects.get(key).filter(|known| known.name == object.name);
            let new = ArchivedObject { deleted_through: self.deleted_through, ..object.clone() };
            merged.index.objects.insert(key.clone(), known.unwrap_or(&new).clone());
            if known.is_none() {
                adopted.objects.insert(key.clone(), object.clone());
            }
        }

        merged.adopted = sample_objects(&adopted).map(|(span, _)| span.range()).collect();
        merged.displaced = self.displaced(&merged.index);
        self.merge_replaced(&mut merged.index);
        self.merge_deletions(&mut merged.index, &adopted);

        merged.index.listed = self.highest;
        merged.index.changed = own.revision().max(self.highest).max(self.revision_base) + 1;
        merged.writes = writes_between(own, &merged.index);
        merged
    }

    /// The days in which the catalogue has changes that the group does not know. A day's objects stay together, because
    /// its windows and its whole object overlap.
    fn days_from_catalogue(&self) -> BTreeSet<i64> {
        let Self { own, theirs, .. } = *self;
        let is_known = |span: ArchiveSpan, object: &ArchivedObject| {
            own.replaced.contains_key(&object.name)
                || own.objects.get(&span.key()).is_some_and(|own| own.name == object.name)
        };
        let added = sample_objects(theirs).filter(|(span, object)| !is_known(*span, object));
        let removed = sample_objects(own).filter(|(_, object)| theirs.replaced.contains_key(&object.name));
        added.chain(removed).map(|(span, _)| day_of(span)).collect()
    }

    fn displaced(&self, merged: &ArchiveIndex) -> ArchiveIndex {
        let is_displaced = |key: &String, object: &ArchivedObject| {
            merged.objects.get(key).is_none_or(|kept| kept.name != object.name)
                && !self.theirs.replaced.contains_key(&object.name)
                && self.present.contains(&object.name)
        };
        let mut displaced = ArchiveIndex { objects: self.own.objects.clone(), ..ArchiveIndex::default() };
        displaced.objects.retain(|key, object| is_displaced(key, object));

        let deletions = self
            .own
            .deletions
            .iter()
            .map(|(key, deletion)| (key.clone(), with_objects(&displaced, deletion)));
        displaced.deletions = deletions.filter(|(_, deletion)| !deletion.is_finished()).collect();
        displaced
    }

    /// Keeps the other objects of both sides for a week, for restores of earlier states.
    fn merge_replaced(&self, merged: &mut ArchiveIndex) {
        merged.replaced.extend(self.theirs.replaced.clone());
        for object in self.own.objects.values().chain(self.theirs.objects.values()) {
            merged.replaced.entry(object.name.clone()).or_insert(self.now_ms);
        }
        for object in merged.objects.values() {
            merged.replaced.remove(&object.name);
        }
    }

    /// Adds the deletions that apply to the adopted objects. These entries have no number, because each cluster counts its
    /// own.
    fn merge_deletions(&self, merged: &mut ArchiveIndex, adopted: &ArchiveIndex) {
        let of_catalogue = self.theirs.deletions.values().map(|deletion| with_objects(adopted, deletion));
        let of_catalogue =
            of_catalogue.filter(|deletion| !deletion.is_finished() || !knows(self.own, deletion));

        let all = BTreeSet::from_iter(adopted.objects.values().map(|object| object.revision));
        let unseen = unseen_deletions(self.own, self.theirs).into_iter().map(|deletion| {
            with_objects(adopted, &ArchiveDeletion { objects: Some(all.clone()), revision: None, ..deletion })
        });

        for deletion in of_catalogue.chain(unseen.filter(|deletion| !deletion.is_finished())) {
            let key = format!("inherited-{}", Uuid::new_v4().simple());
            merged.deletions.insert(key, ArchiveDeletion { number: 0, ..deletion });
        }
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::TenantId;

    use super::*;
    use crate::index::pending_deletions;

    /// An index from its objects, as keys and names whose digits are the revision, and the names that it has replaced.
    fn index(objects: &[(&str, &str)], replaced: &[&str]) -> ArchiveIndex {
        let object = |name: &str| ArchivedObject {
            name: name.into(),
            revision: name[1..].parse().unwrap(),
            ..Default::default()
        };
        ArchiveIndex {
            objects: objects.iter().map(|(key, name)| ((*key).to_owned(), object(name))).collect(),
            replaced: replaced.iter().map(|name| ((*name).to_owned(), 1)).collect(),
            ..ArchiveIndex::default()
        }
    }

    fn merge(own: &ArchiveIndex, theirs: &ArchiveIndex) -> Merged {
        let present =
            &own.objects.values().chain(theirs.objects.values()).map(|object| object.name.clone()).collect();
        let highest = theirs.revision();
        Merge { own, theirs, present, deleted_through: 5, highest, revision_base: 1000, now_ms: 9 }.run()
    }

    fn names(index: &ArchiveIndex) -> Vec<&str> {
        index.objects.values().map(|object| object.name.as_str()).collect()
    }

    fn deletion(id: u128, number: u64, at_ms: i64) -> ArchiveDeletion {
        let selections = vec![Selection::whole_tenant(TenantId::new(&format!("t{id}")).unwrap())];
        ArchiveDeletion {
            number,
            selections,
            objects: Some([].into()),
            id: Some(Uuid::from_u128(id)),
            at_ms: Some(at_ms),
            revision: None,
        }
    }

    #[test]
    fn no_object_of_either_side_is_dropped_unless_the_other_has_replaced_it() {
        let own = [
            ("day/1970-01-01", "o1"),
            ("day/1970-01-02", "o7"),
            ("day/1970-01-03", "o3"),
            ("window/1970-01-04T02", "o8"),
            ("rows", "o4"),
        ];
        let theirs = [
            ("day/1970-01-01", "t11"),
            ("day/1970-01-02", "o2"),
            ("day/1970-01-04", "t12"),
            ("day/1970-01-05", "t13"),
            ("rows", "t14"),
        ];
        let (own, theirs) = (index(&own, &["o2"]), index(&theirs, &["o1", "o3", "o4"]));
        let merged = merge(&own, &theirs);

        assert_eq!(names(&merged.index), ["t11", "o7", "t12", "t13", "o4"]);
        assert_eq!(names(&merged.displaced), ["o8"]);
        assert_eq!(Vec::from_iter(merged.index.replaced.keys()), ["o1", "o2", "o3", "o8", "t14"]);
        assert_eq!(Vec::from_iter(merged.adopted), [0..DAY_MS, 3 * DAY_MS..5 * DAY_MS]);
        assert_eq!(merged.index.revision(), 1001);
        assert!(merge(&merged.index, &theirs).adopted.is_empty());
    }

    #[test]
    fn each_side_gets_the_deletions_of_the_other_up_to_their_time() {
        let mut own = index(&[], &[]);
        let mut theirs = index(&[("day/1970-01-01", "t11"), ("day/1970-01-03", "t12")], &[]);
        own.deletions =
            [("a".to_owned(), deletion(1, 3, 9 * DAY_MS)), ("b".to_owned(), deletion(2, 5, DAY_MS))].into();
        theirs.deletions =
            [("a".to_owned(), deletion(1, 0, 9 * DAY_MS)), ("c".to_owned(), deletion(3, 4, 77))].into();

        let unknown = unknown_deletions(&own, &theirs);
        assert_eq!(
            Vec::from_iter(unknown.iter().map(|deletion| (deletion.number, deletion.selections[0].end.0))),
            [(4, 77)]
        );

        let merged = merge(&own, &theirs).index;
        let pending =
            sample_objects(&merged).map(|(span, object)| pending_deletions(&merged, span, object).len());
        assert_eq!(Vec::from_iter(pending), [1, 0]);
    }

    #[test]
    fn a_deletion_that_the_other_side_has_forgotten_or_repeated_does_not_apply_again() {
        let made = ArchiveDeletion { revision: Some(7), ..deletion(1, 3, DAY_MS) };
        let own = |listed| ArchiveIndex {
            listed,
            deletions: [("a".to_owned(), made.clone())].into(),
            ..index(&[], &[])
        };
        let mut theirs = index(&[("day/1970-01-01", "t11")], &[]);
        assert_eq!([6, 7].map(|listed| unseen_deletions(&own(listed), &theirs).len()), [1, 0]);

        // The shard has made the deletions of the catalogue before the merge.
        for (at_ms, unseen) in [(DAY_MS - 1, 1), (DAY_MS + 1, 0)] {
            let other = ArchiveDeletion { id: Some(Uuid::max()), at_ms: Some(at_ms), ..made.clone() };
            let mut own = own(6);
            own.deletions.insert("b".to_owned(), other.clone());
            theirs.deletions.insert("b".to_owned(), other);
            assert_eq!(unseen_deletions(&own, &theirs).len(), unseen);
        }
    }
}
