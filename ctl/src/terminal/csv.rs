//! Prints reports as CSV for spreadsheets.

use super::output;

/// A row of a report: its text columns, and then its numbers.
pub(crate) struct CsvRow {
    pub(crate) texts: Vec<String>,
    pub(crate) numbers: Vec<Option<f64>>,
}

pub(crate) fn print(header: &[&str], rows: impl IntoIterator<Item = CsvRow>) -> anyhow::Result<()> {
    output::print_file(&format(header, rows)?)
}

fn format(header: &[&str], rows: impl IntoIterator<Item = CsvRow>) -> anyhow::Result<String> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(header)?;
    for CsvRow { texts, numbers } in rows {
        let numbers =
            numbers.into_iter().map(|number| number.map(|number| number.to_string()).unwrap_or_default());
        writer.write_record(texts.into_iter().map(as_text).chain(numbers))?;
    }
    Ok(String::from_utf8(writer.into_inner()?)?)
}

/// Without an apostrophe, a spreadsheet would run the text as a formula, or read `007` as 7 and `1/2` as a date.
fn as_text(text: String) -> String {
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']);
    let is_number = text.trim().parse().is_ok_and(f64::is_finite);
    let is_date_or_share = text.contains(char::is_numeric) && !text.contains(char::is_alphabetic);
    let is_boolean = ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_formula || is_number || is_date_or_share || is_boolean { format!("'{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_texts_and_numbers_numbers() -> anyhow::Result<()> {
        let texts = ["=1+1", " @x", "007", "a,\"b\"", "inf"].map(str::to_owned).into();
        let row = CsvRow { texts, numbers: vec![Some(-1.5), None] };
        let text = format(&["a", "b", "c", "d", "e", "f", "g"], [row])?;
        assert_eq!(text, "a,b,c,d,e,f,g\n'=1+1,' @x,'007,\"a,\"\"b\"\"\",inf,-1.5,\n");
        for text in ["1/2", "2026-12", "12:30", "5%", "TRUE"] {
            assert_eq!(as_text(text.to_owned()), format!("'{text}"));
        }
        Ok(())
    }
}
