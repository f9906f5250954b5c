//! Text formatting for the terminal: aligned tables, and counts with plural nouns.

use std::fmt::Display;

/// Formats `rows` below `header`. Each column is as wide as its widest cell, and columns are two spaces
/// apart.
pub(crate) fn format_table(header: &[&str], rows: &[Vec<String>]) -> String {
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
    for row in rows {
        text.push_str(&line(&mut row.iter().map(String::as_str)));
    }
    text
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
    fn columns_line_up() {
        let rows = vec![vec!["n1".into(), "alive".into()], vec!["node-22".into(), "down".into()]];
        assert_eq!(format_table(&["ID", "STATE"], &rows), "ID       STATE\nn1       alive\nnode-22  down\n");
    }
}
