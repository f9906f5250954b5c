//! `saturnctl flush` and `saturnctl compact`: storage maintenance of a running node, without waiting for its timers.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::api::{ApiClient, NodeArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::time::duration;

#[derive(Args)]
#[command(after_help = "The node needs --web.enable-admin-api.")]
pub(crate) struct MaintenanceArgs {
    /// Stop waiting after this time. The node continues its work.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1h")]
    timeout: Duration,
    #[command(flatten)]
    node: NodeArg,
}

/// Runs a maintenance operation. `operation` is the last part of the endpoint's path.
pub(crate) async fn run(
    api: &ApiClient,
    operation: &str,
    args: &MaintenanceArgs,
    output: Output,
) -> anyhow::Result<Exit> {
    let api = args.node.select(api);
    api.trigger(&format!("/api/v1/admin/tsdb/{operation}"), args.timeout).await?;
    let report = json!({"operation": operation, "address": api.address()});
    output.print(&report, |_| format!("{}: {operation} done.\n", api.node()))?;
    Ok(Exit::Success)
}
