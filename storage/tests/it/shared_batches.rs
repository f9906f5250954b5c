//! Tests batches whose series belong to different tenants.

use std::sync::Arc;

use saturn_model::{ShardBatch, ShardId, TimestampMs};
use saturn_storage::{Engine, StorageError};

use crate::support::LabelMode::{self, FingerprintsOnly, WithLabels};
use crate::support::{append, batch, everything, labels, open, tenant};

const SHARD: ShardId = ShardId(0);

/// The same series in each tenant, with one sample at the given time.
fn shared(samples: &[(&str, LabelMode, i64)]) -> ShardBatch {
    let series = labels(&[("__name__", "m")]);
    let mut all = ShardBatch::new(tenant("home"), SHARD);
    for (name, mode, time_ms) in samples {
        let mut own =
            Arc::unwrap_or_clone(batch(&tenant(name), SHARD, *mode, &[(&series, &[(*time_ms, 1.0)])]));
        if *name != "home" {
            own.series_tenants.push(std::mem::replace(&mut own.tenant, tenant("home")));
        }
        all.append(&own);
    }
    all
}

fn times(engine: &Engine, name: &str) -> Vec<i64> {
    let found = engine.select(SHARD, &everything(&tenant(name)), 10).expect("readable");
    found.into_iter().flat_map(|series| series.timestamps).collect()
}

#[test]
fn each_series_stays_in_its_tenant_after_a_replay() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());

    let new = shared(&[
        ("home", WithLabels, 1),
        ("b", WithLabels, 2),
        ("c", FingerprintsOnly, 3),
        ("a", WithLabels, 4),
    ]);
    assert_eq!(append(&engine, vec![new.into()]).unwrap()[0].unknown, [2]);
    let known =
        shared(&[("a", FingerprintsOnly, 5), ("c", FingerprintsOnly, 6), ("home", FingerprintsOnly, 7)]);
    assert_eq!(append(&engine, vec![known.into()]).unwrap()[0].unknown, [1]);

    drop(engine);
    let engine = open(dir.path());
    assert_eq!(["home", "a", "b", "c"].map(|name| times(&engine, name)), [&[1, 7][..], &[4, 5], &[2], &[]]);
}

#[test]
fn a_late_sample_changes_only_the_results_of_its_tenant() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    append(&engine, vec![shared(&[("a", WithLabels, 100), ("b", WithLabels, 100)]).into()]).unwrap();

    let (_, position) = engine.read_position();
    append(&engine, vec![shared(&[("a", FingerprintsOnly, 90), ("b", FingerprintsOnly, 10)]).into()])
        .unwrap();
    let changes = ["a", "b", "home"].map(|name| engine.changed_since(&tenant(name), position));
    assert_eq!(changes, [Some(TimestampMs(90)), Some(TimestampMs(10)), None]);
}

#[test]
fn a_tenant_cannot_append_to_the_series_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    append(&engine, vec![shared(&[("a", WithLabels, 1), ("b", WithLabels, 1)]).into()]).unwrap();

    for mode in [WithLabels, FingerprintsOnly] {
        let forged = ShardBatch { series_tenants: vec![tenant("b")], ..shared(&[("a", mode, 2)]) };
        assert!(matches!(append(&engine, vec![forged.into()]), Err(StorageError::Invalid { .. })));
    }
    assert_eq!(times(&engine, "a"), [1]);
}
