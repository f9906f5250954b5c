//! Tests of each day's downsampled data: it is created and removed with the day, and survives crashes and
//! corruption.

use super::*;

/// The numbers of the tier segments.
fn tier_numbers(engine: &Engine) -> Vec<u64> {
    let shard = engine.store().existing_shard(ShardId(1)).expect("known");
    shard.tier_segments().iter().map(|tier_data| tier_data.segment.key.segment).collect()
}

#[test]
fn downsampled_data_is_created_and_removed_with_its_day() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), Some(Duration::from_secs(30 * 24 * 3600)));
    let minutes = (0..24 * 60).map(|t| (1, i64::from(t) * 60_000, f64::from(t)));
    append(&engine, &minutes.collect::<Vec<_>>());
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(23 * HOUR)).expect("merged");
    assert_eq!(tier_numbers(&engine), [0; 0], "the day is not over");
    engine.maintain(TimestampMs(26 * HOUR)).expect("merged");
    let first = tier_numbers(&engine);
    assert_eq!(first.len(), 2);

    let ends =
        QueryWindows { first_ms: 0, last_ms: 24 * HOUR, step_ms: HOUR, range_ms: 300_000, aggregate: None };
    let read = |engine: &Engine| {
        let selection = Selection { windows: Some(ends), ..everything() };
        let series = engine.select(ShardId(1), &selection, 10).expect("selected").swap_remove(0);
        (series.timestamps.len(), series.omitted.counts.iter().sum::<u32>())
    };
    let (few, left_out) = read(&engine);
    assert_eq!((few < 250, few + left_out as usize), (true, 24 * 60));
    // A late sample moves from memory to disk, and into its day once more have arrived.
    append(&engine, &[(1, 5 * HOUR + 7, 1.0)]);
    assert_eq!(read(&engine), (24 * 60 + 1, 0));
    engine.flush().expect("flushed");
    assert_eq!(read(&engine), (24 * 60 + 1, 0));
    append(&engine, &[(1, 26 * HOUR, 1.0)]);
    append(&engine, &Vec::from_iter((0..100).map(|time| (1, i64::from(time) * 60_000, f64::from(time)))));
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(26 * HOUR)).expect("merged");
    let (few, left_out) = read(&engine);
    assert_eq!((few < 260, few + left_out as usize), (true, 24 * 60 + 2));
    assert!(tier_numbers(&engine).iter().all(|number| !first.contains(number)), "they were made anew");

    // Deleted samples are hidden at once, and the remaining samples are downsampled again.
    let (start, end) = (TimestampMs(0), TimestampMs(2 * HOUR));
    engine.delete_series(&Selection { start, end, ..everything() }).expect("deleted");
    assert_eq!(read(&engine), (22 * 60 + 1, 0));
    engine.clean_tombstones().expect("merged");
    let (few, left_out) = read(&engine);
    assert_eq!((few < 250, few + left_out as usize), (true, 22 * 60 + 1));

    drop(engine);
    let engine = open(dir.path(), Some(Duration::from_secs(30 * 24 * 3600)));
    assert_eq!(read(&engine), (few, left_out), "after a start");
    engine.maintain(TimestampMs(FAR)).expect("expired");
    assert_eq!((tier_numbers(&engine), engine.store().rocks.tables()), (vec![], 0));
}

/// An engine that crashes during a compaction of days or tiers resumes after the next startup, with the same
/// result.
#[test]
fn downsampled_data_survives_a_crash_at_each_step() {
    let windows =
        QueryWindows { first_ms: 0, last_ms: 72 * HOUR, step_ms: HOUR, range_ms: 300_000, aggregate: None };
    let read = |engine: &Engine, windows| {
        let series = engine.select(ShardId(1), &Selection { windows, ..everything() }, 10).expect("selected");
        let of = |series: &SeriesColumns| (series.digest(i64::MIN), series.len());
        series.iter().map(of).collect::<Vec<_>>()
    };
    let samples: Vec<_> = (0..3 * 24 * 60)
        .flat_map(|t| [1, 2].map(|series| (series, i64::from(t) * 60_000, f64::from(t % 700))))
        .collect();
    let steps =
        crate::FAILPOINTS.iter().filter(|step| step.starts_with("merge: ") || step.starts_with("join: "));
    let mut ends = Vec::new();
    for step in steps {
        let dir = tempfile::tempdir().expect("temporary directory");
        let (node, after) = (dir.path().join("node"), dir.path().join("after"));
        let (from, to) = (node.clone(), after.clone());
        let held = open_with_hook(&node, step, move |_| copy_dir(&from, &to));
        let engine = held.get().expect("open");
        append(engine, &samples);
        engine.flush().expect("flushed");
        let all = read(engine, None);
        engine.maintain(TimestampMs(FAR)).expect("merged");
        let again = open(&after, None);
        assert_eq!(read(&again, None), all, "{step}");
        again.maintain(TimestampMs(FAR)).expect("merged");
        assert_eq!(read(&again, None), all, "{step}");
        assert_eq!(read(&again, Some(windows)), read(engine, Some(windows)), "{step}");
        assert_eq!(
            again.store().rocks.tables(),
            engine.store().rocks.tables(),
            "{step}: no file is left over"
        );
        ends.push((read(&again, Some(windows)), again.store().rocks.tables()));
    }
    assert!(ends.iter().all(|end| *end == ends[0]), "{ends:?}");
    assert_eq!(ends[0].1, 3 + Tier::STANDARD.len(), "three days, and what is kept of all of them");
}

#[test]
fn corrupt_downsampled_data_is_rebuilt() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), None);
    append(&engine, &(0..24 * 60).map(|t| (1, i64::from(t) * 60_000, f64::from(t * t))).collect::<Vec<_>>());
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(FAR)).expect("merged");
    let number = tier_numbers(&engine)[0];
    let files = engine.store().rocks.data_files().expect("listed");
    let file = files.iter().find(|file| file.segment.1 == number).expect("there");
    let path = dir.path().join("rocks").join(&file.name);
    drop(engine);
    let mut bytes = fs::read(&path).expect("read");
    bytes[40] ^= 1;
    fs::write(&path, bytes).expect("written");

    let engine = open(dir.path(), None);
    let windows =
        QueryWindows { first_ms: 0, last_ms: 24 * HOUR, step_ms: HOUR, range_ms: 300_000, aggregate: None };
    let selection = Selection { windows: Some(windows), ..everything() };
    let read = || engine.select(ShardId(1), &selection, 10).expect("selected")[0].timestamps.len();
    assert_eq!(read(), 24 * 60, "all samples are read instead");
    assert_eq!(engine.scrub().expect("scrubbed").corruptions.len(), 1);
    let record = &mut |loss| panic!("{loss:?}");
    engine
        .salvage_segments(&mut crate::Salvage { keep_in: dir.path().join("kept"), record })
        .expect("salvaged");
    assert!(!tier_numbers(&engine).contains(&number));
    assert!(engine.scrub().expect("scrubbed").is_clean());
    assert!(read() < 250);
}

#[test]
fn a_truncated_file_of_downsampled_data_is_rebuilt_while_the_engine_runs() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), None);
    append(&engine, &(0..24 * 60).map(|t| (1, i64::from(t) * 60_000, f64::from(t * t))).collect::<Vec<_>>());
    engine.flush().expect("flushed");
    engine.maintain(TimestampMs(FAR)).expect("merged");

    let shard = engine.store().existing_shard(ShardId(1)).expect("known");
    let damaged = shard.tier_segments()[0].segment.key;
    let files = engine.store().rocks.data_files().expect("listed");
    let file = files.iter().find(|file| file.holds(damaged)).expect("there");
    fs::write(dir.path().join("rocks").join(&file.name), b"short").expect("written");
    engine.store().rocks.suspects.add_segment(damaged);

    let record = &mut |loss| panic!("{loss:?}");
    let salvage = &mut crate::Salvage { keep_in: dir.path().join("kept"), record };
    engine.salvage_segments(salvage).expect("salvaged");
    assert!(!tier_numbers(&engine).contains(&damaged.segment));

    engine.maintain(TimestampMs(FAR)).expect("removes the file");
    assert!(engine.scrub().expect("scrubbed").is_clean());
}
