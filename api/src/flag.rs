//! Parses boolean parameters. Clients spell them in many ways, such as Python's `True`.

use crate::error::ApiError;

/// Parses the value of the parameter `name`. An empty one is false.
pub(crate) fn parse_flag(name: &str, text: &str) -> Result<bool, ApiError> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "y" | "on" => Ok(true),
        "false" | "f" | "0" | "no" | "n" | "off" | "" => Ok(false),
        _ => Err(ApiError::parameter(name, &format!("expected true or false, found {text:?}"))),
    }
}
