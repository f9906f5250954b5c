//! Extracts a request body that users write or save in an editor.

use axum::extract::{FromRequest, Request};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;

use crate::error::ApiError;

/// A body in UTF-8 or UTF-16, with LF line endings and no byte order mark. Any other encoding is rejected with
/// the line of the first invalid byte.
#[derive(Debug)]
pub struct TextBody(pub String);

impl<S: Send + Sync> FromRequest<S> for TextBody {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let bytes = Bytes::from_request(request, state).await.map_err(|error| error.into_response())?;
        match saturn_model::text::decode(&bytes) {
            Ok(text) => Ok(Self(text.into_owned())),
            Err(error) => Err(ApiError::bad_data(format!("invalid request body: {error}")).into_response()),
        }
    }
}
