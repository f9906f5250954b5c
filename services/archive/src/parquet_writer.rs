//! Writes Parquet files for external tools such as DuckDB, Spark and pandas.
//!
//! Each row belongs to one series and timestamp. Its columns are `time`, `metric`, `labels` (a map without
//! the metric name), and numeric values.

use std::io::Write;
use std::sync::Arc;

use parquet::basic::{Compression, ZstdLevel};
use parquet::data_type::{ByteArray, ByteArrayType, DoubleType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use crate::error::ArchiveError;

/// The number of rows per Parquet row group, a size that suits readers.
const GROUP_ROWS: usize = 128 * 1024;

/// Writer of one Parquet file.
pub struct ParquetWriter<W: Write + Send> {
    file: SerializedFileWriter<W>,
    rows: RowGroupBuffer,
}

#[derive(Default)]
struct RowGroupBuffer {
    times: Vec<i64>,
    metrics: Vec<ByteArray>,
    label_names: Vec<ByteArray>,
    label_values: Vec<ByteArray>,
    /// Parquet definition and repetition levels, one per label or per row without labels: `defined` is 1 if
    /// there is a label, and `repeated` is 1 if it is not the first of its row.
    defined: Vec<i16>,
    repeated: Vec<i16>,
    numbers: Vec<Vec<f64>>,
    /// The values of the text column, and for each row 1 if it has one.
    texts: Vec<ByteArray>,
    has_text: Vec<i16>,
}

fn failed(error: ParquetError) -> ArchiveError {
    ArchiveError::Unavailable { doing: "write a Parquet file".into(), source: error.into() }
}

impl<W: Write + Send> ParquetWriter<W> {
    /// Starts a file. `numbers` are the names of the numeric columns.
    ///
    /// # Errors
    /// If writing fails.
    pub fn new(out: W, numbers: &[&str]) -> Result<Self, ArchiveError> {
        Self::with_text(out, numbers, None)
    }

    /// Like [`Self::new`]. `text` is the name of a last column, whose values are optional.
    ///
    /// # Errors
    /// If writing fails.
    pub fn with_text(out: W, numbers: &[&str], text: Option<&str>) -> Result<Self, ArchiveError> {
        let mut columns: String = numbers.iter().map(|name| format!("required double {name};\n")).collect();
        columns.extend(text.map(|name| format!("optional binary {name} (STRING);")));
        let schema = format!(
            "message table {{
                required int64 time (TIMESTAMP(MILLIS, true));
                required binary metric (STRING);
                required group labels (MAP) {{
                    repeated group key_value {{ required binary key (STRING); required binary value (STRING); }}
                }}
                {columns}
            }}"
        );
        let schema = Arc::new(parse_message_type(&schema).map_err(failed)?);
        let compression = Compression::ZSTD(ZstdLevel::default());
        let properties = Arc::new(WriterProperties::builder().set_compression(compression).build());
        let file = SerializedFileWriter::new(out, schema, properties).map_err(failed)?;
        Ok(Self {
            file,
            rows: RowGroupBuffer { numbers: vec![Vec::new(); numbers.len()], ..RowGroupBuffer::default() },
        })
    }

    /// Sets the text column of the next row.
    pub fn set_text(&mut self, text: &str) {
        self.rows.texts.push(text.into());
        self.rows.has_text.push(1);
    }

    /// Adds a row. `labels` excludes the metric name, and `numbers` has one value per numeric column.
    ///
    /// # Errors
    /// If writing fails.
    pub fn push<'l>(
        &mut self,
        time_ms: i64,
        metric: &str,
        labels: impl Iterator<Item = (&'l str, &'l str)>,
        numbers: &[f64],
    ) -> Result<(), ArchiveError> {
        let rows = &mut self.rows;
        rows.times.push(time_ms);
        rows.has_text.resize(rows.times.len(), 0);
        rows.metrics.push(metric.into());
        let first = rows.defined.len();
        for (name, value) in labels {
            rows.repeated.push(i16::from(rows.defined.len() > first));
            rows.defined.push(1);
            rows.label_names.push(name.into());
            rows.label_values.push(value.into());
        }
        if rows.defined.len() == first {
            rows.repeated.push(0);
            rows.defined.push(0);
        }
        for (column, number) in rows.numbers.iter_mut().zip(numbers) {
            column.push(*number);
        }
        if rows.times.len() >= GROUP_ROWS { self.write_group() } else { Ok(()) }
    }

    fn write_group(&mut self) -> Result<(), ArchiveError> {
        let rows = &mut self.rows;
        let mut group = self.file.next_row_group().map_err(failed)?;
        let mut column = 0;
        while let Some(mut writer) = group.next_column().map_err(failed)? {
            let levels = (Some(rows.defined.as_slice()), Some(rows.repeated.as_slice()));
            let written = match column {
                0 => writer.typed::<Int64Type>().write_batch(&rows.times, None, None),
                1 => writer.typed::<ByteArrayType>().write_batch(&rows.metrics, None, None),
                2 => writer.typed::<ByteArrayType>().write_batch(&rows.label_names, levels.0, levels.1),
                3 => writer.typed::<ByteArrayType>().write_batch(&rows.label_values, levels.0, levels.1),
                last if last == 4 + rows.numbers.len() => {
                    writer.typed::<ByteArrayType>().write_batch(&rows.texts, Some(&rows.has_text), None)
                }
                number => writer.typed::<DoubleType>().write_batch(&rows.numbers[number - 4], None, None),
            };
            written.map_err(failed)?;
            writer.close().map_err(failed)?;
            column += 1;
        }
        group.close().map_err(failed)?;
        let numbers = vec![Vec::new(); rows.numbers.len()];
        *rows = RowGroupBuffer { numbers, ..RowGroupBuffer::default() };
        Ok(())
    }

    /// Completes the file.
    ///
    /// # Errors
    /// If writing fails.
    pub fn finish(mut self) -> Result<W, ArchiveError> {
        if !self.rows.times.is_empty() {
            self.write_group()?;
        }
        self.file.into_inner().map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use parquet::file::reader::{FileReader as _, SerializedFileReader};

    use super::*;

    #[test]
    fn rows_round_trip() {
        let mut table = ParquetWriter::new(Vec::new(), &["count", "max"]).expect("begun");
        for (at, labels) in [&[("a", "1"), ("b", "é")][..], &[], &[("c", "3")]].into_iter().enumerate() {
            let number = f64::from(u8::try_from(at).expect("small"));
            table.push(at as i64, "m", labels.iter().copied(), &[number, -number]).expect("pushed");
        }
        let file =
            SerializedFileReader::new(bytes::Bytes::from(table.finish().expect("finished"))).expect("a file");
        let rows: Vec<String> =
            file.get_row_iter(None).expect("rows").map(|row| row.expect("a row").to_string()).collect();
        assert!(
            rows[0].contains(r#"metric: "m", labels: {"a" -> "1", "b" -> "é"}, count: 0"#),
            "{}",
            rows[0]
        );
        assert!(rows[1].contains("labels: {}, count: 1.0, max: -1E0"), "{}", rows[1]);
        assert!(rows[2].contains(r#"labels: {"c" -> "3"}"#), "{}", rows[2]);
    }
}
