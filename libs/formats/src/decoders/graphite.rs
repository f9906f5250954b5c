//! Decoder for Graphite's plaintext protocol: `path[;tag=value...] value [seconds]`.

use super::points::{DecodeError, Point, Points};
use super::tags::Tags;
use super::timestamps::probably_seconds_to_ms;

pub(super) fn decode(body: &[u8], points: &mut Points) -> Result<(), DecodeError> {
    let mut tags = Tags::default();
    points.each_line(body, |line, points| {
        let mut words = line.split_ascii_whitespace();
        let [path, value, time, None] = std::array::from_fn(|_| words.next()) else {
            return Err("too many fields: expected name, value and timestamp".into());
        };
        let mut parts = path.unwrap_or_default().split(';');
        let name = parts.next().filter(|name| !name.is_empty()).ok_or("missing metric name")?;
        let value: f64 = value.ok_or("missing value")?.parse().map_err(|_| "invalid number")?;
        let seconds = time
            .map_or(Ok(0.0), str::parse)
            .ok()
            .filter(|time: &f64| time.is_finite())
            .ok_or("invalid timestamp")?;
        // collectd sends NaN as the first value of each counter.
        if value.is_nan() {
            points.skipped.ignored += 1;
            return Ok(());
        }
        tags.truncate(0);
        tags.push_name(&points.settings, name);
        for tag in parts.filter(|tag| !tag.is_empty()) {
            match tag.split_once('=') {
                Some((key, value)) => tags.push_tag(&points.settings, key, value),
                None => {
                    points.notes.warnings.add(format!("ignored the tag `{tag:.100}`: expected NAME=VALUE"))
                }
            }
        }
        let time_ms =
            if seconds > 0.0 { probably_seconds_to_ms(seconds, points.now_ms) } else { points.now_ms };
        points.push(&mut tags, Point::float(time_ms, value))
    })
}
