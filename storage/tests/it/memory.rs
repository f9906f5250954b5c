//! Tests that new series are admitted by their size, and that the tenant which fills a node is the one that is rejected.

use std::time::UNIX_EPOCH;

use prometheus_client::registry::Registry;
use saturn_model::ShardId;
use saturn_storage::{Engine, EngineOptions, SeriesLimit, SeriesLoad};

use crate::support::{LabelMode, append, batch, labels, tenant};

const VALUE_BYTES: usize = 8000;
/// Room for slightly fewer than 1000 series.
const BYTES_MAX: u64 = 8_000_000;

fn write(engine: &Engine, name: &str, number: usize) -> Option<SeriesLimit> {
    let labels = labels(&[("__name__", "m"), ("text", &format!("{number:0VALUE_BYTES$}"))]);
    // Old samples would be a backfill, which has a lower limit.
    let now_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis().try_into().expect("fits");
    let batch = batch(&tenant(name), ShardId(0), LabelMode::WithLabels, &[(&labels, &[(now_ms, 1.0)])]);
    append(engine, vec![batch]).expect("appended")[0].rejected.first().map(|(_, limit)| *limit)
}

#[test]
fn a_flood_stops_neither_its_existing_series_nor_a_larger_tenant() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = EngineOptions {
        series_memory: SeriesLoad { bytes: BYTES_MAX, ..SeriesLoad::UNLIMITED },
        reserve_bytes: 0,
        ..EngineOptions::without_maintenance(dir.path())
    };
    let engine = Engine::open(options, &mut Registry::default()).expect("opened");
    assert!((0..600).all(|number| write(&engine, "steady", number).is_none()));

    let admitted = (0..1000).take_while(|number| write(&engine, "flood", *number).is_none()).count();
    assert!((370..400).contains(&admitted), "{admitted}");
    assert_eq!(write(&engine, "flood", admitted), Some(SeriesLimit::Memory));
    assert_eq!(write(&engine, "flood", 0), None);
    assert!((600..620).all(|number| write(&engine, "steady", number).is_none()));
    assert_eq!(write(&engine, "new", 0), None);
}
