//! The routes of the HTTP API, for tests that visit all of them.

use anyhow::{Context as _, Result, ensure};

/// `make reference` generates this page from the router, and a test of the server fails if they differ.
const ENDPOINTS_DOC: &str = "../docs/reference/endpoints.md";

/// One method of an endpoint.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) method: String,
    /// The path, with its parameters in braces.
    pub(crate) path: String,
    /// The required scope, as the page describes it.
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

pub(crate) fn all() -> Result<Vec<Route>> {
    let mut routes = Vec::new();
    for row in std::fs::read_to_string(ENDPOINTS_DOC)?.lines().filter(|line| line.starts_with("| `/")) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let [path, methods, scope] = cells[1..].first_chunk().context("three columns")?;
        routes.extend(methods.split(", ").map(|method| Route {
            method: method.to_owned(),
            path: path.trim_matches('`').to_owned(),
            scope: scope.replace('`', ""),
        }));
    }
    ensure!(routes.len() > 200, "only {routes:?}");
    Ok(routes)
}
