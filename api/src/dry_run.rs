//! Rejects `dry_run` in changes that have no dry run, so that they are not carried out by mistake.

use axum::extract::Request;

use crate::error::ApiError;
use crate::flag::parse_flag;
use crate::form::{has_form, read_form};
use crate::parameters::DRY_RUN;

/// The parts of an endpoint's requests in which `dry_run` is rejected.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DryRunCheck {
    /// The endpoint has a dry run, or changes nothing.
    None,
    /// The body is not a form, even if its content type says so, as that of `curl` does by default.
    Url,
    UrlAndForm,
}

pub(crate) async fn reject_in_url(request: Request) -> Result<Request, ApiError> {
    reject_encoded(request.uri().query().unwrap_or_default().as_bytes())?;
    Ok(request)
}

pub(crate) async fn reject_in_url_or_form(request: Request) -> Result<Request, ApiError> {
    let request = reject_in_url(request).await?;
    if !has_form(request.headers()) {
        return Ok(request);
    }

    let (parts, body) = request.into_parts();
    let form = read_form(body).await?;
    reject_encoded(&form)?;
    Ok(Request::from_parts(parts, form.into()))
}

fn reject_encoded(parameters: &[u8]) -> Result<(), ApiError> {
    let dry_run = form_urlencoded::parse(parameters).find(|(name, _)| name == DRY_RUN.name);
    dry_run.map_or(Ok(()), |(_, value)| reject(&value))
}

/// Fails if this value of `dry_run` asks for a dry run.
pub(crate) fn reject(value: &str) -> Result<(), ApiError> {
    if parse_flag(DRY_RUN.name, value)? {
        return Err(ApiError::parameter(
            DRY_RUN.name,
            "this request has no dry run, and nothing was changed",
        ));
    }
    Ok(())
}
