//! `saturnctl audit search`: searches the audit logs of all nodes.

use std::time::Duration;

use clap::Args;
use saturn_proto::audit::AuditEntry;
use saturn_proto::report::AuditSearchReport;

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::format_table;
use crate::time::{self, DefaultRange, RangeArgs};

const LAST_WEEK: DefaultRange = DefaultRange { length: Duration::from_hours(7 * 24), age: Duration::ZERO };

#[derive(Args)]
pub(crate) struct SearchArgs {
    /// Text in any field of the entry. Case does not matter.
    #[arg(value_name = "TEXT")]
    text: Option<String>,
    /// A part of the caller's name, such as a user name, or the name or ID of a key.
    #[arg(long, value_name = "TEXT")]
    actor: Option<String>,
    /// Show only entries about this tenant.
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// A part of the action, such as revoke, or of the method and path, such as /keys.
    #[arg(long, value_name = "TEXT")]
    action: Option<String>,
    /// A part of the name of the key, node, rule group or other object.
    #[arg(long, value_name = "TEXT")]
    object: Option<String>,
    #[command(flatten)]
    range: RangeArgs,
    /// Maximum number of entries to show.
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

pub(super) async fn run(api: &ApiClient, args: &SearchArgs, output: Output) -> anyhow::Result<Exit> {
    let (start_ms, end_ms) = args.range.bounds_ms(&LAST_WEEK)?;
    let mut parameters = vec![("start", time::unix_seconds(start_ms)), ("limit", args.limit.to_string())];
    // The clocks of the nodes may be ahead of this one.
    if !args.range.is_relative() {
        parameters.push(("end", time::unix_seconds(end_ms)));
    }
    let terms = [
        ("text", &args.text),
        ("actor", &args.actor),
        ("tenant", &args.tenant),
        ("action", &args.action),
        ("object", &args.object),
    ];
    parameters.extend(terms.into_iter().filter_map(|(name, term)| Some((name, term.clone()?))));

    let response = api.as_operator().get("/api/v1/admin/audit", None, &parameters).await?;
    output.print_response(response, describe)
}

fn describe(report: &AuditSearchReport) -> String {
    if report.entries.is_empty() {
        return "No entry matches.\n".to_owned();
    }

    let row = |entry: &AuditEntry| {
        let AuditEntry { time, node, who, key_name, from, what, action, object, tenant, with, status } =
            entry.clone();
        let time = time.split_once('.').map_or_else(|| time.clone(), |(seconds, _)| format!("{seconds}Z"));
        let status = if status == 0 { "-".to_owned() } else { status.to_string() };
        let actor = if key_name.is_empty() { who } else { format!("{key_name} ({who})") };
        let (action, details) =
            if action.is_empty() { (what, with) } else { (action, format!("{what} {with}")) };
        vec![time, node, actor, from, status, tenant, action, object, details]
    };
    let header = ["TIME", "NODE", "ACTOR", "ADDRESS", "STATUS", "TENANT", "ACTION", "OBJECT", "DETAILS"];
    format_table(&header, &Vec::from_iter(report.entries.iter().map(row)))
}
