//! Draws graphs in the terminal with braille characters. A letter at the end of each line identifies its
//! series, so no colours are needed.

use std::fmt::Write as _;

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The height of the graph in rows.
const HEIGHT: usize = 14;
/// The default width, if the terminal's is unknown.
const WIDTH: usize = 100;
/// The columns and rows of dots in one braille character.
const DOTS: (usize, usize) = (2, 4);
/// The width of the axis labels beside the graph.
const MARGIN: usize = 9;
/// Maximum number of series that are drawn, one per letter.
const DRAWN_MAX: usize = 26;
/// The bits of braille characters, by column and row.
const BITS: [[u32; 4]; 2] = [[0x01, 0x02, 0x04, 0x40], [0x08, 0x10, 0x20, 0x80]];
const BLANK: u32 = 0x2800;

/// A line of the graph.
pub(crate) struct Line {
    pub(crate) name: String,
    /// Unix seconds and values, in order.
    pub(crate) points: Vec<(f64, f64)>,
}

/// The width of the terminal in columns.
fn terminal_width() -> usize {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok();
    size.map(|size| usize::from(size.ws_col)).filter(|width| *width > 40).unwrap_or(WIDTH)
}

/// Draws the lines with a legend below. Returns `None` if there is nothing to draw.
pub(crate) fn draw(lines: &[Line]) -> Option<String> {
    draw_in(lines, terminal_width(), &TimeZone::system())
}

fn draw_in(lines: &[Line], width: usize, zone: &TimeZone) -> Option<String> {
    let finite = |line: &Line| -> Vec<(f64, f64)> {
        line.points.iter().copied().filter(|(_, value)| value.is_finite()).collect()
    };
    let drawn: Vec<Vec<(f64, f64)>> = lines.iter().take(DRAWN_MAX).map(finite).collect();
    let all = || drawn.iter().flatten();
    let times = bounds(all().map(|(time, _)| *time))?;
    let mut values = bounds(all().map(|(_, value)| *value))?;
    if values.0 == values.1 {
        values = if values.0 == 0.0 { (0.0, 1.0) } else { (values.0.min(0.0), values.1.max(0.0)) };
    } else if values.0 > 0.0 && values.0 < values.1 * 0.6 {
        values.0 = 0.0;
    }
    let columns = width.saturating_sub(MARGIN + 3).max(20);
    let size = (columns * DOTS.0, HEIGHT * DOTS.1);
    let mut cells = vec![vec![0_u32; columns]; HEIGHT];
    let mut letters: Vec<String> = vec![String::new(); HEIGHT];
    let scale = |part: f64, (low, high): (f64, f64), dots: usize| {
        let share = (part - low) / (high - low).max(f64::MIN_POSITIVE);
        (share * (dots - 1) as f64).round().clamp(0.0, (dots - 1) as f64) as usize
    };
    for (line, letter) in drawn.iter().zip('a'..='z') {
        let dot = |(time, value): (f64, f64)| {
            (scale(time, times, size.0), size.1 - 1 - scale(value, values, size.1))
        };
        let dots: Vec<(usize, usize)> = line.iter().copied().map(dot).collect();
        for pair in dots.windows(2) {
            draw_line(pair[0], pair[1], |x, y| cells[y / DOTS.1][x / DOTS.0] |= BITS[x % DOTS.0][y % DOTS.1]);
        }
        if let Some((x, y)) = dots.last() {
            cells[y / DOTS.1][x / DOTS.0] |= BITS[x % DOTS.0][y % DOTS.1];
            letters[y / DOTS.1].push(letter);
        }
    }
    let mut text = String::new();
    for (row, (cells, letters)) in cells.iter().zip(&letters).enumerate() {
        let value = values.1 - (values.1 - values.0) * row as f64 / (HEIGHT - 1) as f64;
        let label = if row % 4 == 0 || row == HEIGHT - 1 { format_short(value) } else { String::new() };
        let dots: String = cells.iter().filter_map(|bits| char::from_u32(BLANK + bits)).collect();
        // Writing to a string does not fail.
        let _ =
            writeln!(text, "{label:>MARGIN$} {}", format!("{dots}{letters}").trim_end_matches('\u{2800}'));
    }
    let (first, last) = (format_time(times.0, zone), format_time(times.1, zone));
    let _ = writeln!(text, "{:MARGIN$} {first}{last:>1$}\n", "", columns - first.len());
    for (line, letter) in lines.iter().zip('a'..='z') {
        let now = line.points.last().map_or_else(String::new, |(_, value)| format_short(*value));
        let _ = writeln!(text, "{now:>MARGIN$} {letter} {}", line.name);
    }
    if lines.len() > DRAWN_MAX {
        let _ = writeln!(
            text,
            "{:MARGIN$} and {} more series: use topk(10, ...) to show the largest",
            "",
            lines.len() - DRAWN_MAX
        );
    }
    Some(text)
}

fn bounds(numbers: impl Iterator<Item = f64>) -> Option<(f64, f64)> {
    numbers.fold(None, |found, number| {
        let (low, high) = found.unwrap_or((number, number));
        Some((low.min(number), high.max(number)))
    })
}

/// Calls `dot` for every dot on the straight line between two dots.
fn draw_line(from: (usize, usize), to: (usize, usize), mut dot: impl FnMut(usize, usize)) {
    let steps = from.0.abs_diff(to.0).max(from.1.abs_diff(to.1)).max(1);
    let between = |a: usize, b: usize, step: usize| {
        (a as f64 + (b as f64 - a as f64) * step as f64 / steps as f64).round() as usize
    };
    (0..=steps).for_each(|step| dot(between(from.0, to.0, step), between(from.1, to.1, step)));
}

fn format_time(seconds: f64, zone: &TimeZone) -> String {
    let time = Timestamp::from_second(seconds as i64).unwrap_or_default();
    time.to_zoned_datetime(zone.clone()).strftime("%m-%d %H:%M:%S").to_string()
}

/// Formats a number compactly, such as `1.5k`.
fn format_short(value: f64) -> String {
    let size = value.abs();
    let steps = [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")];
    let (unit, suffix) = steps.into_iter().find(|(unit, _)| size >= *unit).unwrap_or((1.0, ""));
    let scaled = value / unit;
    let decimals = match scaled.abs() {
        0.0 => 0,
        scaled if scaled >= 100.0 => 0,
        scaled if scaled >= 10.0 => 1,
        scaled if scaled >= 0.01 => 3,
        _ => return format!("{value:.1e}"),
    };
    let text = format!("{scaled:.decimals$}");
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_letters_and_values() {
        let line = |name: &str, value: fn(f64) -> f64| Line {
            name: name.into(),
            points: (0..100).map(|step| (f64::from(step) * 60.0, value(f64::from(step)))).collect(),
        };
        let lines = [line("up", |step| step * 20.0), line("down", |step| 1980.0 - step * 20.0)];
        let text = draw_in(&lines, 60, &TimeZone::UTC).expect("there are points");
        let rows: Vec<&str> = text.lines().collect();
        assert!(rows[0].starts_with("    1.98k ") && rows[0].ends_with('a'), "{text}");
        assert!(rows[HEIGHT - 1].starts_with("        0 ") && rows[HEIGHT - 1].ends_with('b'), "{text}");
        assert!(
            rows[HEIGHT].contains("01-01 00:00:00") && rows[HEIGHT].ends_with("01-01 01:39:00"),
            "{text}"
        );
        assert!(rows[HEIGHT + 2].ends_with("1.98k a up") && rows[HEIGHT + 3].ends_with("0 b down"), "{text}");
        assert!(rows.iter().all(|row| row.chars().count() <= 60), "{text}");
    }

    #[test]
    fn unusual_values_do_not_cause_failures() {
        let line = |points: &[(f64, f64)]| [Line { name: "x".into(), points: points.to_vec() }];
        assert!(draw(&line(&[])).is_none());
        assert!(draw(&line(&[(1.0, f64::NAN)])).is_none());
        for points in [
            &[(1.0, 5.0)][..],
            &[(1.0, 0.0), (2.0, 0.0)],
            &[(1.0, -3.0), (2.0, f64::INFINITY)],
            &[(1.0, 1e300), (2.0, -1e300)],
        ] {
            assert!(draw(&line(points)).is_some(), "{points:?}");
        }
    }

    #[test]
    fn numbers_are_short() {
        let texts = [0.0, 1.0, 0.25, 1500.0, 2e6, 99.95, 123.4, 0.0001].map(format_short);
        assert_eq!(texts, ["0", "1", "0.25", "1.5k", "2M", "100", "123", "1.0e-4"]);
    }
}
