//! Form bodies: their content type and size limit, and whether a handler has read one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;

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
