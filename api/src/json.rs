//! Parses JSON bodies into trees within the work budget.

use saturn_formats::json::{JsonError, outside_strings};
use saturn_model::text::replace_no_break_spaces;
use saturn_model::work;
use serde_json::Value;

/// Memory of a non-empty object or array, and of each of its members, besides their strings.
const OBJECT_BYTES: usize = 640;
const ARRAY_BYTES: usize = 128;
const MEMBER_BYTES: usize = 128;

/// Parses a JSON document. Its tree can be a hundred times larger than the text, so it is charged first.
///
/// # Errors
///
/// If the text is not valid JSON, or the work budget is exceeded.
pub fn parse_json(text: &str) -> Result<Value, JsonError> {
    let size = |byte| match byte {
        b'{' => OBJECT_BYTES,
        b'[' => ARRAY_BYTES,
        b',' => MEMBER_BYTES,
        _ => 0,
    };
    let bytes = text.len() + outside_strings(text).map(size).sum::<usize>();
    work::charge_bytes(bytes).map_err(<serde_json::Error as serde::de::Error>::custom)?;
    Ok(serde_json::from_str(&replace_no_break_spaces(text))?)
}
