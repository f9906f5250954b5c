//! Dashboards in Grafana's formats. The API, `saturnctl` and the web UI all import them through this crate.
//!
//! 1. [`unwrap`] takes the dashboard out of a file and validates it. The server stores the result.
//! 2. [`convert`] turns any schema version into the current classic one, which the web UI renders. The server does
//!    this on each read, so stored dashboards stay as they were written and benefit from later improvements.
//!    It also converts MetricsQL to PromQL.
//! 3. [`report`] lists the options of the converted dashboard that `supported-options.txt` lacks.
//!
//! [`queries_of`] lists the queries of a dashboard, and [`LinkTemplates`] builds the links from graphs to traces and logs.
//!
//! The code is pure, and accepts any JSON without a panic.

mod envelope;
mod json;
mod legacy;
mod lexer;
mod links;
mod metricsql;
mod panel_queries;
mod queries;
mod readers;
mod report;
mod resource;
mod rows;
mod shared_export;
mod sources;
mod supported;

use std::collections::HashSet;

use serde_json::Value;

pub use envelope::{is_resource, unwrap};
pub use links::{LINKS_BYTES_MAX, Link, LinkTemplates};
pub use panel_queries::{PanelQuery, QueryWindow, panel_queries};
pub use readers::{DashboardQuery, VARIABLE, queries_of};
pub use report::{Issue, Report, report};

use crate::json::{Allowance, visit_panels};

/// Maximum size of a dashboard's JSON. TiKV's public dashboard has 3 MB.
pub const DASHBOARD_BYTES_MAX: usize = 8 << 20;

/// The reason why a file cannot be imported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid dashboard: {0}")]
pub struct InvalidDashboard(String);

/// Converts the result of [`unwrap`] to the schema that the web UI renders. A second call changes nothing.
///
/// # Errors
/// If the dashboard would grow too large.
pub fn convert(mut dashboard: Value) -> Result<Value, InvalidDashboard> {
    let mut allowance = Allowance::new(DASHBOARD_BYTES_MAX);
    if resource::is_v2(&dashboard) {
        dashboard = resource::to_classic(dashboard, &mut allowance)?;
    }
    rows::to_grid(&mut dashboard);
    rows::remove_repeated_copies(&mut dashboard);
    shared_export::resolve(&mut dashboard, &mut allowance)?;
    legacy::migrate(&mut dashboard, &mut allowance)?;
    sources::mark_other_sources(&mut dashboard);
    metricsql::convert_queries(&mut dashboard, &mut allowance)?;
    assign_panel_ids(&mut dashboard);
    Ok(dashboard)
}

/// Gives a new id to each panel that has none, or that of an earlier panel.
fn assign_panel_ids(dashboard: &mut Value) {
    let (mut all, mut seen) = (HashSet::new(), HashSet::new());
    visit_panels(dashboard, &mut |panel| all.extend(panel["id"].as_u64()));
    let mut unused = (1_u64..).filter(|id| !all.contains(id));
    visit_panels(dashboard, &mut |panel| {
        if !panel["id"].as_u64().is_some_and(|id| seen.insert(id)) {
            panel["id"] = unused.next().into();
        }
    });
}
