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
