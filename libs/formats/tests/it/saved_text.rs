//! Tests that text bodies decode to the same points in all the forms in which editors and shells save them.

use std::sync::Arc;

use saturn_formats::decoders::{ExpositionFormat, IngestFormat, Points, Statsd, StatsdDialect};
use saturn_model::MemoryPool;

/// The format of each body, where `None` is StatsD. Each has `Köln` in its second line.
fn bodies() -> Vec<(Option<IngestFormat>, &'static str)> {
    let influx = IngestFormat::Influx { precision_ns: None, database: Default::default() };
    vec![
        (Some(influx), "kettle,room=hall degrees=90 1700000000\n kettle,town=Köln degrees=80\n"),
        (Some(IngestFormat::Text(ExpositionFormat::Classic)), "orders 5\norders{town=\"Köln\"} 6\n"),
        (Some(IngestFormat::Push(ExpositionFormat::Classic, Vec::new())), "a 5\nb{town=\"Köln\"} 6\n"),
        (Some(IngestFormat::Graphite), "shop.orders 5 1700000000\nshop.orders;town=Köln 6\n"),
        (None, "orders:5|g\n orders:6|g|#town:Köln\n"),
        (
            Some(IngestFormat::Json),
            "{\"metrics\": [{\"name\": \"a\", \"value\": 5},\n {\"name\": \"a\", \"value\": 6, \"tags\": \
             {\"town\": \"Köln\"}}]}\n",
        ),
        (
            Some(IngestFormat::Datadog),
            "{\"series\": [{\"metric\": \"a\", \"points\": [[1700000000, 5]],\n \"tags\": [\"town:Köln\"]}]}\n",
        ),
    ]
}

/// Returns the sorted points, or the first error.
fn decode(format: Option<&IngestFormat>, body: &[u8]) -> Result<Vec<String>, String> {
    let memory = MemoryPool::unlimited().empty_reservation();
    let mut points = Points::new(Arc::default(), 1_700_000_000_000, (1 << 20, memory));
    let mut statsd = Statsd::new(StatsdDialect::Dogstatsd, 1 << 20);
    let result = match format {
        Some(format) => format.decode(body, &mut points),
        None => statsd.decode(body, &mut points).and_then(|()| statsd.flush(&mut points)),
    };
    result.map_err(|error| error.to_string())?;
    if let Some(message) = points.skipped.messages.first() {
        return Err(message.clone());
    }
    let mut lines: Vec<String> = points.iter().map(|point| format!("{point:?}")).collect();
    lines.sort();
    Ok(lines)
}

#[test]
fn saved_forms_give_the_same_points() {
    for (format, text) in bodies() {
        let expected = decode(format.as_ref(), text.as_bytes()).expect(text);
        assert!(expected.concat().contains("Köln"), "{expected:?}");
        let windows = format!("\u{feff}{}\r\n\r\n", text.replace('\n', "\r\n"));
        for body in [
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
            windows.into_bytes(),
            text.replace(' ', "\u{a0}").into_bytes(),
        ] {
            assert_eq!(decode(format.as_ref(), &body).as_ref(), Ok(&expected), "{format:?}: {body:?}");
        }
    }
}

#[test]
fn another_encoding_is_named() {
    for (format, text) in bodies() {
        let latin1: Vec<u8> = text.chars().map(|character| character as u8).collect();
        let error = decode(format.as_ref(), &latin1).expect_err(text);
        assert!(error.contains("invalid UTF-8"), "{error}");
        assert!(error.contains("line 2") || error.contains("K\u{fffd}ln"), "{error}");
    }
}

#[test]
fn a_no_break_space_in_a_valid_line_is_kept() {
    let points = decode(Some(&IngestFormat::Graphite), "disk;label=My\u{a0}Disk 5".as_bytes());
    assert!(points.expect("valid").concat().contains("My\\u{a0}Disk"));
}

#[test]
fn json_errors_do_not_name_rust_types() {
    for (body, expected) in
        [("5", "expected an object"), ("{\"metrics\": [5]}", "metrics[0]: expected an object")]
    {
        let error = decode(Some(&IngestFormat::Json), body.as_bytes()).expect_err(body);
        assert!(error.contains(expected), "{error}");
    }
}
