//! Describes types to users, in place of the Rust names in serde's errors.

/// Translates serde's description of a type. Other descriptions are returned unchanged. `mapping` is the term
/// of the format for keys with values.
pub(crate) fn describe_type<'a>(name: &'a str, mapping: &'a str) -> &'a str {
    match name {
        "map" | "a map" => mapping,
        "sequence" | "a sequence" => "a list",
        "a boolean" => "true or false",
        "a borrowed string" => "a string",
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" | "u128" | "usize" => "a non-negative integer",
        "i8" | "i16" | "i32" | "i64" | "i128" | "isize" => "an integer",
        "f32" | "f64" => "a number",
        "unit value" | "Option value" => "no value",
        _ if name.starts_with("a nonzero u") => "a positive integer",
        _ if name.starts_with("struct ") => mapping,
        _ if name.starts_with("enum ") => "a single value",
        _ => name,
    }
}
