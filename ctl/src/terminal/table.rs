//! Text formatting for the terminal: aligned tables, and counts with plural nouns.

use std::fmt::Display;

use super::escape;

/// Longer cells are cut. JSON output has the whole text.
const CELL_CHARS_MAX: usize = 500;

/// Whether a table shows only the beginning of this cell.
pub(crate) fn is_cut(text: &str) -> bool {
    text.chars().count() > CELL_CHARS_MAX
}

fn format_cell(text: &str) -> String {
    let cut = text.char_indices().nth(CELL_CHARS_MAX).map(|(end, _)| format!("{}...", &text[..end]));
    escape::line(cut.as_deref().unwrap_or(text))
}

/// Formats `rows` below `header`. Each column is as wide as its widest cell, and columns are two spaces
/// apart.
pub(crate) fn format_table(header: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| format_cell(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.max().unwrap_or(0).max(header[column].chars().count())
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<String> = cells.zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        padded.join("  ").trim_end().to_owned() + "\n"
    };
    let mut text = line(&mut header.iter().copied());
    for row in &rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
}

/// Formats a sample value such as `1.5789e-01` with up to six significant digits, or all digits of a whole number.
pub(crate) fn format_number(text: &str) -> String {
    let Some(number) = text.parse::<f64>().ok().filter(|number| number.is_finite()) else {
        return text.to_owned();
    };
    let rounded: f64 = format!("{number:.5e}").parse().unwrap_or(number);
    match number.abs() {
        0.0 | 1e-6..1e5 => rounded.to_string(),
        1e5..1e15 => format!("{number:.0}"),
        _ => format!("{rounded:e}"),
    }
}

/// Formats a count with its noun: `1 shard`, `2 shards`.
pub(crate) fn pluralize(count: impl Display, noun: &str) -> String {
    let text = count.to_string();
    let plural = if text == "1" { "" } else { "s" };
    format!("{text} {noun}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        let texts = ["7e+00", "1.5789473684210525e-01", "-1.2345678e+07", "1e-09", "0e+00", "+Inf", ""];
        assert_eq!(texts.map(format_number), ["7", "0.157895", "-12345678", "1e-9", "0", "+Inf", ""]);
    }

    #[test]
    fn cells_stay_on_one_line_and_long_ones_are_cut() {
        let table = format_table(&["A", "B"], &[vec!["x\ny".into(), "ö".repeat(70_000)]]);
        assert_eq!(table, format!("A     B\nx\\ny  {}...\n", "ö".repeat(CELL_CHARS_MAX)));
    }

    #[test]
    fn columns_line_up() {
        let rows = vec![vec!["n1".into(), "alive".into()], vec!["node-22".into(), "down".into()]];
        assert_eq!(format_table(&["ID", "STATE"], &rows), "ID       STATE\nn1       alive\nnode-22  down\n");
    }
}
