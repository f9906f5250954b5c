//! Tests of the spool under restarts, overflow and disk failure.

use std::path::Path;

use proptest::prelude::*;
use saturn_formats::collection::DictionaryEntry;
use saturn_model::Labels;

use super::*;
use crate::config::units::{ByteSize, ConfigDuration};

const BYTES_MAX: usize = 128 << 10;

fn settings(path: &Path) -> Settings {
    Settings { path: path.to_owned(), max_bytes: ByteSize(BYTES_MAX), ..Settings::default() }
}

fn open(path: &Path) -> Spool {
    Spool::open(settings(path), Arc::default())
}

/// Appends a collection whose series changes every 50 ms.
fn append(spool: &mut Spool, time_ms: i64) -> Lease {
    let labels = Labels::from_pairs([("__name__", &format!("m{}", time_ms / 50)[..])]).expect("valid");
    spool
        .append(&Collection::new(
            1,
            Dictionary::new(vec![DictionaryEntry::new(labels)]).into(),
            time_ms,
            vec![1.0],
        ))
        .expect("room")
}

fn fill(spool: &mut Spool, times: std::ops::Range<i64>) {
    for time_ms in times {
        let lease = append(spool, time_ms);
        spool.requeue(&[lease]);
    }
}

fn drain(spool: &mut Spool) -> Vec<i64> {
    let (leases, collections) = spool.lease_oldest(usize::MAX);
    spool.acknowledge(&leases, 0);
    let SampleCounters { appended: taken, sent, rejected: refused, thinned, dropped, waiting } =
        spool.counters;
    assert_eq!((taken, waiting), (sent + refused + thinned + dropped, 0));
    collections.iter().map(|collection| collection.time_ms).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn each_collection_is_delivered_once_despite_crashes(steps in prop::collection::vec(0..12_u8, 0..300)) {
        let directory = tempfile::tempdir()?;
        let (mut spool, mut delivered) = (open(directory.path()), Vec::new());
        for (time_ms, step) in (0..).zip(&steps) {
            let lease = append(&mut spool, time_ms);
            match step {
                0 => spool = open(directory.path()),
                1 => {
                    let (leases, collections) = spool.lease_oldest(3);
                    spool.acknowledge(&leases, 0);
                    delivered.extend(collections.iter().map(|collection| collection.time_ms));
                }
                2..6 => {
                    spool.acknowledge(&[lease], 0);
                    delivered.push(time_ms);
                }
                _ => spool.requeue(&[lease]),
            }
        }
        delivered.extend(drain(&mut open(directory.path())));
        delivered.sort_unstable();
        prop_assert_eq!(delivered, (0..steps.len() as i64).collect::<Vec<_>>());
        prop_assert!(open(directory.path()).bytes() < 100);
    }
}

#[test]
fn a_full_spool_thins_before_it_drops() {
    let directory = tempfile::tempdir().expect("folder");
    let mut spool = open(directory.path());
    fill(&mut spool, 0..700);
    let times = drain(&mut spool);
    assert!(times.starts_with(&[0, 4, 8]) && times.ends_with(&[697, 698, 699]), "{times:?}");
    assert_eq!(spool.counters.dropped, 0);
    fill(&mut spool, 700..3000);
    assert!(spool.bytes() <= BYTES_MAX && spool.counters.dropped > 0);
    assert!(drain(&mut spool).windows(2).all(|pair| pair[1] - pair[0] <= 4));
}

#[test]
fn expired_collections_are_dropped() {
    let directory = tempfile::tempdir().expect("folder");
    fill(&mut open(directory.path()), 0..3);
    let max_age = ConfigDuration(std::time::Duration::from_millis(10));
    std::thread::sleep(3 * max_age.0);
    assert_eq!(
        Spool::open(Settings { max_age, ..settings(directory.path()) }, Arc::default()).counters.dropped,
        3
    );
}

#[test]
fn collections_wait_in_memory_until_the_disk_recovers() {
    let directory = tempfile::tempdir().expect("folder");
    let path = directory.path().join("spool");
    std::fs::write(&path, "in the way").expect("written");
    let mut spool = open(&path);
    fill(&mut spool, 0..60);
    assert!(!spool.is_on_disk() && spool.health.problems()[0].contains("buffered in memory"));
    std::fs::remove_file(path).expect("removed");
    fill(&mut spool, 60..120);
    assert!(spool.is_on_disk() && spool.health.problems().is_empty());
    assert_eq!(drain(&mut spool), (0..120).collect::<Vec<_>>());
}
