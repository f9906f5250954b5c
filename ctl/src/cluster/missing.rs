//! `saturnctl shard missing` and `accept-loss`: the time ranges that replicas lack.

use clap::Args;
use saturn_proto::report::{MissingRangeReport, MissingState};

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, confirm, print_stderr};
use crate::terminal::table::{format_table, pluralize};
use crate::time::rfc3339;

#[derive(Args)]
pub(crate) struct AcceptLossArgs {
    /// Accept only the losses of this shard.
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u16>,
    /// Also give up ranges that are being fetched, or that wait for a node or the archive.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn fetch(api: &ApiClient) -> anyhow::Result<Vec<MissingRangeReport>> {
    api.report("/api/v1/status/shards/missing").await
}

pub(crate) async fn list(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let ranges = fetch(api).await?;
    output.print(&ranges[..], |ranges| {
        if ranges.is_empty() { "No replica lacks samples.\n".to_owned() } else { table(ranges) }
    })?;
    Ok(if ranges.iter().any(|range| range.state == MissingState::NoSource) {
        Exit::Problem
    } else {
        Exit::Success
    })
}

pub(crate) async fn accept_loss(
    api: &ApiClient,
    args: &AcceptLossArgs,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut ranges = fetch(api).await?;
    ranges.retain(|range| args.shard.is_none_or(|shard| shard == range.shard));
    let all = ranges.len();
    ranges.retain(|range| args.force || range.state == MissingState::NoSource);

    if ranges.is_empty() && all > 0 {
        print_stderr(&format!(
            "{} may still be filled: see `saturnctl shard missing`, or use --force.\n",
            pluralize(all, "missing range")
        ));
        return Ok(Exit::Refused);
    }
    if !ranges.is_empty() {
        print_stderr(&format!(
            "{}\nQueries of these ranges will succeed without the samples that are missing.\n",
            table(&ranges)
        ));
        if !args.yes && !confirm("Accept the loss?")? {
            return Ok(Exit::Refused);
        }
    }

    let mut form = vec![("force", args.force.to_string())];
    form.extend(args.shard.map(|shard| ("shard", shard.to_string())));
    let accepted: Vec<MissingRangeReport> = api.admin_post("/api/v1/admin/shards/accept_loss", &form).await?;
    output.print(&accepted[..], |accepted| {
        format!("Accepted the loss of {}.\n", pluralize(accepted.len(), "range"))
    })?;
    Ok(Exit::Success)
}

/// The state of a range with its progress or its reason.
pub(crate) fn describe_state(range: &MissingRangeReport) -> String {
    let reason = range.reason.as_deref().unwrap_or_default();
    match (range.state, range.windows_left) {
        (MissingState::Fetching, Some(windows)) => format!("fetching, {} left", pluralize(windows, "window")),
        (MissingState::Fetching, None) => "fetching".to_owned(),
        (MissingState::Waiting, _) => format!("waiting: {reason}"),
        (MissingState::NoSource, _) => format!("no source: {reason}"),
    }
}

fn table(ranges: &[MissingRangeReport]) -> String {
    let time = |time_ms: Option<i64>| time_ms.map_or("-".to_owned(), rfc3339);
    let row = |range: &MissingRangeReport| {
        let MissingRangeReport { shard, node, start_ms, end_ms, cause, .. } = range;
        vec![
            shard.to_string(),
            node.clone(),
            time(*start_ms),
            time(*end_ms),
            cause.replace('_', " "),
            describe_state(range),
        ]
    };
    format_table(&["SHARD", "NODE", "FROM", "TO", "CAUSE", "STATE"], &Vec::from_iter(ranges.iter().map(row)))
}
