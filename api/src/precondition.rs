//! Conditional writes with `If-Match` and `If-None-Match`, so that an editor cannot overwrite a change that it has not seen.

use axum::extract::FromRequestParts;
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::error::ApiError;

/// The state in which a write expects its document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Precondition {
    /// The write is unconditional.
    #[default]
    None,
    /// `If-None-Match: *`
    Absent,
    /// `If-Match`, with its entity tags in quotes, or with `*`.
    OneOf(Vec<String>),
}

/// The `ETag` of a document, with its quotes.
pub fn entity_tag(text: &str) -> String {
    let hash = hex::encode(&Sha256::digest(text)[..16]);
    format!("\"{hash}\"")
}

impl Precondition {
    /// Whether the write is unconditional.
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// Whether the write may proceed. `current` is the entity tag of the document, if it exists.
    pub fn holds(&self, current: Option<&str>) -> bool {
        match self {
            Self::None => true,
            Self::Absent => current.is_none(),
            Self::OneOf(tags) => {
                current.is_some_and(|current| tags.iter().any(|tag| tag == "*" || tag == current))
            }
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Precondition {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        match (parts.headers.get(IF_MATCH), parts.headers.get(IF_NONE_MATCH)) {
            (None, None) => Ok(Self::None),
            (None, Some(value)) if value == "*" => Ok(Self::Absent),
            (Some(value), None) => {
                // A proxy that compresses responses marks their tags as weak.
                let tag = |text: &str| text.trim().trim_start_matches("W/").to_owned();
                Ok(Self::OneOf(String::from_utf8_lossy(value.as_bytes()).split(',').map(tag).collect()))
            }
            _ => Err(ApiError::bad_data("a conditional write takes either If-Match or If-None-Match: *")),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::extract::Request;

    use super::*;

    async fn read(name: &str, value: &str) -> Result<Precondition, ApiError> {
        let (mut parts, ()) = Request::builder().header(name, value).body(()).unwrap().into_parts();
        Precondition::from_request_parts(&mut parts, &()).await
    }

    #[tokio::test]
    async fn a_write_needs_the_expected_state() {
        let [old, new] = ["old", "new"].map(entity_tag);
        let states = [None, Some(old.as_str()), Some(new.as_str())];
        for (name, value, expected) in [
            ("accept", "*", [true, true, true]),
            ("if-none-match", "*", [true, false, false]),
            ("if-match", "*", [false, true, true]),
            ("if-match", &format!("\"other\", W/{old}"), [false, true, false]),
        ] {
            let precondition = read(name, value).await.unwrap();
            assert_eq!(states.map(|current| precondition.holds(current)), expected, "{name}: {value}");
        }
        assert!(read("if-none-match", &old).await.is_err());
    }
}
