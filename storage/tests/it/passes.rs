//! Tests appends of many small batches, which share passes.

use saturn_model::ShardId;

use crate::support::LabelMode::{self, FingerprintsOnly, WithLabels};
use crate::support::{append, batch, everything, labels, open, tenant};

#[test]
fn each_batch_of_a_pass_has_its_own_outcome_and_survives_a_replay() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let team = tenant("team");
    let one = |shard: u16, mode: LabelMode, sample: (i64, f64)| {
        let series = labels(&[("__name__", "m"), ("shard", &shard.to_string())]);
        batch(&team, ShardId(shard), mode, &[(&series, &[sample])])
    };
    append(&engine, [0, 1, 2].map(|shard| one(shard, WithLabels, (1, 5.0))).into()).unwrap();

    let batches = vec![
        one(2, FingerprintsOnly, (2, 5.0)),
        one(3, FingerprintsOnly, (2, 5.0)),
        one(1, FingerprintsOnly, (1, 4.0)),
        // A second batch for a shard, and one with labels, each end a pass.
        one(2, FingerprintsOnly, (3, 5.0)),
        one(3, WithLabels, (3, 5.0)),
        one(3, FingerprintsOnly, (4, 5.0)),
        one(0, FingerprintsOnly, (4, 5.0)),
    ];
    let outcomes = append(&engine, batches).unwrap();
    let counts = Vec::from_iter(outcomes.iter().map(|outcome| [outcome.unknown.len(), outcome.lost.len()]));
    assert_eq!(counts, [[0, 0], [1, 0], [0, 1], [0, 0], [0, 0], [0, 0], [0, 0]]);

    drop(engine);
    let engine = open(dir.path());
    let times = |shard| engine.select(ShardId(shard), &everything(&team), 10).unwrap().remove(0).timestamps;
    assert_eq!([0, 1, 2, 3].map(times), [&[1, 4][..], &[1], &[1, 2, 3], &[3, 4]]);
}
