//! The routes of the HTTP API, for tests that visit all of them.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

/// `make reference` generates this document from the routes, and a test of the server fails if they differ.
const DOCUMENT: &str = "../docs/reference/openapi.json";

/// One method of an endpoint.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) method: String,
    /// The path, with its parameters in braces.
    pub(crate) path: String,
    /// The required scope, as the document describes it.
    pub(crate) scope: String,
}

impl Route {
    /// The path with `value` for each parameter.
    pub(crate) fn path_with(&self, value: &str) -> String {
        let parts = self.path.split('/').map(|part| if part.starts_with('{') { value } else { part });
        parts.collect::<Vec<_>>().join("/")
    }

    /// Whether the route needs more than a key for one tenant.
    pub(crate) fn is_for_all_tenants(&self) -> bool {
        self.scope.contains("all tenants")
    }
}

pub(crate) fn document() -> Result<Value> {
    Ok(serde_json::from_str(&std::fs::read_to_string(DOCUMENT)?)?)
}

pub(crate) fn all() -> Result<Vec<Route>> {
    let mut routes = Vec::new();
    for (path, item) in document()?["paths"].as_object().context("paths")? {
        for (method, operation) in item.as_object().context("operations")? {
            let scope = operation["x-saturn-scope"].as_str().context("a scope")?.replace('`', "");
            routes.push(Route { method: method.to_uppercase(), path: path.clone(), scope });
        }
    }
    ensure!(routes.len() > 200, "only {routes:?}");
    Ok(routes)
}
