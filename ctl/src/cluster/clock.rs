//! `saturnctl clock confirm`: tells every member that its clock is correct.

use clap::Subcommand;
use saturn_proto::report::{MemberReport, RingReport};

use crate::api::ApiClient;
use crate::cluster::ring;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_error};

#[derive(Subcommand)]
pub(crate) enum ClockCommand {
    /// Confirm that the clocks of all nodes are correct after a clock jump. This resumes retention.
    Confirm,
}

/// A member that accepted the confirmation, and the time on its clock.
#[derive(serde::Serialize)]
#[serde(rename = "Confirmed")]
struct ConfirmedClock {
    node: String,
    time: String,
}

pub(crate) async fn run(api: &ApiClient, command: &ClockCommand, output: Output) -> anyhow::Result<Exit> {
    let ClockCommand::Confirm = command;
    let report: RingReport = api.report(ring::STATUS).await?;
    let mut confirmed = Vec::new();
    for member in &report.members {
        match confirm(api, member).await {
            Ok(time) => confirmed.push(ConfirmedClock { node: member.id.clone(), time }),
            Err(e) => print_error(&format!("cannot confirm the clock of {}: {e:#}", member.id)),
        }
    }
    let exit = if confirmed.len() == report.members.len() { Exit::Success } else { Exit::Incomplete };
    output
        .print(&confirmed, |all| all.iter().map(|one| format!("{}: {}\n", one.node, one.time)).collect())?;
    Ok(exit)
}

async fn confirm(api: &ApiClient, member: &MemberReport) -> anyhow::Result<String> {
    api.on_member(member, async |api| api.admin_post("/api/v1/admin/clock/confirm", &[]).await).await
}
