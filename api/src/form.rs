//! Form bodies: their content type and size limit, and whether a handler has read one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;

use crate::error::ApiError;

/// Maximum size of a form body.
pub(crate) const FORM_BYTES_MAX: usize = 1 << 20;

/// Tells the audit log that the handler has read the body as parameters. Any other body may contain secrets.
#[derive(Clone, Default)]
pub(crate) struct FormUsed(Arc<AtomicBool>);

impl FormUsed {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Whether the content type is that of a form.
pub(crate) fn has_form(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|name| name.as_bytes().starts_with(b"application/x-www-form-urlencoded"))
}

pub(crate) async fn read_form(body: Body) -> Result<Bytes, ApiError> {
    let form = axum::body::to_bytes(body, FORM_BYTES_MAX).await;
    form.map_err(|e| ApiError::bad_data(format!("cannot read the form parameters: {e}")))
}
