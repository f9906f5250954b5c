//! Writes tables of measurements into the documentation, each between its own pair of markers.

use std::path::Path;

use anyhow::{Context as _, Result};

/// Replaces the table that `make NAME` wrote before.
pub fn write_table(file: &Path, name: &str, table: &str) -> Result<()> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    Ok(std::fs::write(file, replaced(&text, name, table)?)?)
}

fn replaced(text: &str, name: &str, table: &str) -> Result<String> {
    let begin = format!("<!-- table of make {name} -->\n");
    let end = "<!-- end of the table -->\n";
    let (before, rest) = text.split_once(&begin).context("the file has no mark where the table begins")?;
    let (_, after) = rest.split_once(end).context("the file has no mark where the table ends")?;
    Ok(format!("{before}{begin}\n{table}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_table_is_replaced() -> Result<()> {
        let table = |name: &str, text: &str| {
            format!("<!-- table of make {name} -->\n\n{text}\n<!-- end of the table -->\n")
        };
        let file = |b: &str| format!("x\n{}y\n{}z\n", table("a", "1\n"), table("b", b));
        assert_eq!(replaced(&file("2\n"), "b", "3\n")?, file("3\n"));
        assert!(replaced("x", "a", "1").is_err());
        Ok(())
    }
}
