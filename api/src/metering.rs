//! The step that bounds a request: it reads the body within a size limit, and runs the handler with a work
//! budget, off the async threads unless the request is certain to be cheap.

use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::request::Parts;
use axum::response::Response;
use futures::StreamExt as _;
use saturn_cluster::NodeState;
use saturn_formats::decoders::isolation::LABEL_POLICY_HEADER;
use saturn_model::work::{self, WorkBudget};
use saturn_model::{Limits, TenantId, is_simple_regex};

use crate::auth::tenant::ResolvedTenants;
use crate::body::{BodyError, read_body};
use crate::error::ApiError;
use crate::form::has_form;
use crate::work_pool::WorkPool;

/// The largest parameters, and the most regular expressions in them, of a simple request.
const SIMPLE_BYTES_MAX: usize = 4 << 10;
const SIMPLE_REGEXES_MAX: usize = 16;

/// The account of requests that have no tenant.
static NO_TENANT: LazyLock<TenantId> = LazyLock::new(|| TenantId::new("(cluster)").expect("a valid name"));

/// The settings of this step for one group of routes.
pub(crate) struct Metering {
    pub(crate) pool: WorkPool,
    pub(crate) state: NodeState,
    pub(crate) body_bytes_max: usize,
    /// Whether the request is charged to its tenant.
    pub(crate) is_of_tenant: bool,
    /// Whether the routes change rules or settings. Like forms, they reject a large body with 400, not 413.
    pub(crate) is_administration: bool,
    /// Whether the handlers do little work themselves if the parameters are simple.
    pub(crate) is_light: bool,
}

impl Metering {
    pub(crate) async fn apply<F: Future<Output = Response> + Send + 'static>(
        &self,
        (parts, body): (Parts, Body),
        next: impl FnOnce(Request) -> F,
    ) -> Result<Response, ApiError> {
        let tenants = parts.extensions.get::<ResolvedTenants>().filter(|_| self.is_of_tenant);
        // With several tenants, the first one pays.
        let (tenant, limits) = match tenants.and_then(|tenants| tenants.iter().next()) {
            Some(tenant) => (tenant.id.clone(), tenant.limits.work()),
            None => (NO_TENANT.clone(), Limits::default().work()),
        };
        let (body, arrived) = match read_body(body, self.body_bytes_max, &self.pool.share(&tenant)).await {
            Err(error @ BodyError::TooLarge { .. }) if self.is_administration || has_form(&parts.headers) => {
                return Err(ApiError::bad_data(error.to_string()));
            }
            read => read?,
        };
        let budget = self.pool.budget(&tenant, limits);
        drop(arrived);
        // An extractor makes a copy.
        budget.enter(|| work::reserve_bytes(2 * body.len()))?;
        let is_inline = self.is_light && is_simple_request(&parts, &body);
        let mut request = Request::from_parts(parts, Body::from(body));
        DefaultBodyLimit::disable().apply(&mut request);
        let handling = Box::pin(Arc::clone(&budget).scope(next(request)));
        let response = if is_inline { handling.await } else { self.pool.run(&tenant, handling).await };
        match budget.exceeded() {
            None => Ok(holding(response, budget)),
            Some(error) => {
                if let Some(setting) = error.setting() {
                    self.state.record_blocked(setting, &format!("requests of tenant {tenant}"));
                }
                Err(error.into())
            }
        }
    }
}

/// Keeps the memory of a request reserved until its response is sent.
fn holding(response: Response, budget: Arc<WorkBudget>) -> Response {
    if !budget.holds_memory() {
        return response;
    }
    response.map(|body| Body::from_stream(body.into_data_stream().inspect(move |_| _ = &budget)))
}

fn is_simple_request(parts: &Parts, body: &[u8]) -> bool {
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    let pairs = form_urlencoded::parse(query).chain(form_urlencoded::parse(body));
    let may_have_regex = |form: &[u8]| {
        form.contains(&b'~') || form.array_windows().any(|code| matches!(code, b"%7E" | b"%7e"))
    };
    query.len() + body.len() <= SIMPLE_BYTES_MAX
        && (body.is_empty() || has_form(&parts.headers))
        && !parts.headers.contains_key(LABEL_POLICY_HEADER)
        && (!may_have_regex(query) && !may_have_regex(body) || is_simple(pairs.map(|(_, value)| value)))
}

/// Whether PromQL in these parameters is certain to be parsed and compiled within a few milliseconds. That
/// saves the typical dashboard query several switches between threads.
pub fn is_simple(values: impl Iterator<Item = impl AsRef<str>>) -> bool {
    let (mut bytes, mut regexes) = (0, 0);
    for value in values {
        bytes += value.as_ref().len();
        for operand in value.as_ref().split('~').skip(1) {
            regexes += 1;
            if regexes > SIMPLE_REGEXES_MAX || !starts_with_simple_regex(operand) {
                return false;
            }
        }
    }
    bytes <= SIMPLE_BYTES_MAX
}

/// Whether the text begins with a quoted [simple pattern](is_simple_regex). Any other escape than that of a backslash
/// leaves one that is not simple.
fn starts_with_simple_regex(text: &str) -> bool {
    let quoted = text.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
    quoted.is_some_and(|(pattern, _)| is_simple_regex(&pattern.replace(r"\\", r"\")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_regular_expressions_are_simple() {
        for query in ["rate(up[5m])", r#"up{a=~"5[0-4].?",b!~"(x\\.y:9100|z)"}[5m]"#] {
            assert!(is_simple([query].iter()), "{query}");
        }
        for query in [
            r#"{a=~"\\pL"}"#,
            r#"{a=~"a{999}"}"#,
            r#"{a=~"a\x7b9\x7d"}"#,
            r#"{a=~"(?i)a"}"#,
            "{a=~`a`}",
            r#"{a=~"a\"{9}"}"#,
        ] {
            assert!(!is_simple([query].iter()), "{query}");
        }
    }
}
