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
    Spool::open(settings(path), Cipher::default(), Arc::default())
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
        Spool::open(Settings { max_age, ..settings(directory.path()) }, Cipher::default(), Arc::default())
            .counters
            .dropped,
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

/// Opens the spool `saturn` of a directory whose key is in the file `key`.
fn open_encrypted(directory: &Path) -> Spool {
    let key_file = saturn_encryption::SecretFile::read_or_create(directory.join("key")).expect("a key").path;
    let of_agent = Settings { encryption_key_file: Some(key_file), ..settings(directory) };
    let cipher = crate::encryption::open(&of_agent).expect("opened");
    Spool::open(settings(&directory.join("saturn")), cipher, Arc::default())
}

#[test]
fn an_interrupted_activation_loses_nothing_and_later_plain_files_are_rejected() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let spool = directory.path().join("saturn");
    fill(&mut open(&spool), 0..200);
    let first = spool.join("000000000001.rounds");
    let plain = std::fs::read(&first)?;

    // The crash leaves one segment plain, beside the beginning of its replacement.
    let key = saturn_encryption::SecretFile::read_or_create(directory.path().join("key"))?;
    let store = saturn_encryption::KeyStore::open(directory.path(), &key.secrets)?;
    encrypt_files(&spool, &Cipher::new(store.key()))?;
    std::fs::write(&first, &plain)?;
    std::fs::write(spool.join(segment::REWRITTEN), b"unfinished")?;
    assert_eq!(drain(&mut open_encrypted(directory.path())), Vec::from_iter(0..200));

    std::fs::write(&first, &plain)?;
    assert_eq!(open_encrypted(directory.path()).counters.waiting, 0);
    Ok(())
}

#[test]
fn an_encrypted_spool_is_thinned_and_loses_only_a_changed_record() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut spool = open_encrypted(directory.path());
    fill(&mut spool, 0..600);
    let SampleCounters { thinned, waiting, .. } = spool.counters;
    assert!(thinned > 0);

    let last = spool.segments.values().last().and_then(|segment| segment.path.clone()).expect("a file");
    let mut bytes = std::fs::read(&last)?;
    *bytes.last_mut().expect("a record") ^= 1;
    std::fs::write(last, bytes)?;
    let mut reopened = open_encrypted(directory.path());
    assert_eq!(reopened.counters.appended, waiting - 1);
    assert_eq!(drain(&mut reopened).last(), Some(&598));
    assert_eq!(reopened.counters.dropped, 0);
    Ok(())
}
