//! Tests the deployment files: host packages, the Helm chart, alert rules and dashboards.

mod apiserver;
pub(crate) mod chart;
mod forecasts;
mod host;
mod install;
pub(crate) mod monitoring;
pub(crate) mod packages;
pub(crate) mod pods;
