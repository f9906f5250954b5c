//! Tests that a past day is not rewritten for each flush of a backfill.

use super::*;

fn due_spans(engine: &Engine, busy: &BusyWindows) -> Vec<Span> {
    let planned = plan(engine.store(), CompactionTrigger::Due { now_ms: FAR, busy });
    planned.iter().map(|planned| planned.scope.span).collect()
}

fn backfill(engine: &Engine, times: Range<i64>) {
    append(engine, &Vec::from_iter(times.map(|time| (1, time, 1.0))));
    engine.flush().expect("flushed");
}

#[test]
fn a_day_is_compacted_once_it_is_quiet_or_has_doubled() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), None);
    backfill(&engine, 0..100);
    engine.maintain(TimestampMs(FAR)).expect("compacted");

    backfill(&engine, 100..150);
    assert_eq!(due_spans(&engine, &engine.store().written_windows.busy()), []);
    assert_eq!(due_spans(&engine, &BusyWindows::default()), [Span::Day]);

    backfill(&engine, 150..200);
    assert_eq!(due_spans(&engine, &engine.store().written_windows.busy()), [Span::Day]);
}

#[test]
fn one_plan_has_all_due_days() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), None);
    append(&engine, &Vec::from_iter((0..30).map(|day| (1, day * 24 * HOUR, 1.0))));
    engine.flush().expect("flushed");

    assert_eq!(due_spans(&engine, &BusyWindows::default()), [Span::Day; 30]);
}

#[test]
fn a_backfill_of_most_of_a_day_is_flushed_as_one_segment() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let engine = open(dir.path(), None);
    let flushed_spans = |series, times: &[i64]| {
        append(&engine, &Vec::from_iter(times.iter().map(|time| (series, *time, 1.0))));
        let before = segments(&engine);
        engine.flush().expect("flushed");
        let mut added = segments(&engine).to_vec();
        added.retain(|segment| !before.contains(segment));
        Vec::from_iter(added.iter().map(|segment| segment.span))
    };

    let minutes = Vec::from_iter((0..26 * 60).map(|minute| minute * 60_000));
    assert_eq!(flushed_spans(1, &minutes), [Span::Day, Span::Window]);
    assert_eq!(due_spans(&engine, &BusyWindows::default()), [Span::Day; 2]);
    engine.maintain(TimestampMs(FAR)).expect("compacted");
    assert_eq!(times(&engine), minutes);

    // A few late samples are no reason to compact the day again.
    let late = Vec::from_iter((0..12).map(|window| window * 2 * HOUR + 1));
    assert_eq!(flushed_spans(1, &late), [Span::Window; 12]);
    assert!(!due_spans(&engine, &BusyWindows::default()).contains(&Span::Day));
}

#[test]
fn a_flush_writes_complete_days_like_a_compaction() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [together, apart] = ["together", "apart"].map(|name| open(&dir.path().join(name), None));
    for day in 0..3 {
        let minutes = day * 1440..(day + 1) * 1440;
        let sample =
            |minute: i64| [1, 2].map(|series| (series, minute * 60_000, f64::from(minute.to_le_bytes()[0])));
        let samples = Vec::from_iter(minutes.flat_map(sample));
        append(&together, &samples);
        append(&apart, &samples);
        apart.flush().expect("flushed");
    }
    together.flush().expect("flushed");
    assert_eq!(due_spans(&together, &BusyWindows::default()), [Span::Day; 2], "the first and the last day");

    drop(together);
    let together = open(&dir.path().join("together"), None);
    apart.maintain(TimestampMs(4 * 24 * HOUR)).expect("compacted");
    let second_day = |engine: &Engine| {
        let tiers = engine.store().shard(ShardId(1)).tier_segments();
        let all = segments(engine)
            .iter()
            .chain(tiers.iter().map(|tier| &tier.segment))
            .cloned()
            .collect::<Vec<_>>();
        let of_day = all.iter().filter(|segment| segment.key.window.start() == 24 * HOUR);
        Vec::from_iter(of_day.map(|segment| engine.store().rocks.pages(segment.key)))
    };
    assert_eq!(second_day(&together).len(), 3);
    assert_eq!(second_day(&together), second_day(&apart));
}
