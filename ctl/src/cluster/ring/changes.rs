//! Commands that change the member list. Each shows its plan, asks for confirmation, and reports what it
//! started.

use std::collections::BTreeMap;

use clap::Args;
use saturn_promql::format_duration;
use saturn_proto::report::PlanReport;

use super::waiting::{WaitArgs, WaitGoal, wait_until};
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, confirm, print, print_error, print_stderr};
use crate::terminal::table::{format_table, pluralize};

/// Maximum number of pairs of nodes that a plan shows.
const PLAN_ROWS_MAX: usize = 40;

/// A change of the member list.
#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(super) enum MembershipChange {
    Drain(String),
    Undrain(String),
    Replace {
        old: String,
        new: String,
    },
    Forget(String),
    Replication(u8),
    /// Each item lists the nodes of a cell.
    Cells(Vec<String>),
    Shards(u16),
    Pause,
    Resume,
}

#[derive(Args)]
pub(crate) struct ChangeOptions {
    /// Do not ask for confirmation. Required if there is no terminal.
    #[arg(long)]
    yes: bool,
    /// Apply the change even if it would lose data or a quorum. Without this flag, the command lists the
    /// losses and stops.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    waiting: WaitArgs,
}

impl MembershipChange {
    /// The name of the change in the API.
    fn action(&self) -> &'static str {
        self.into()
    }

    fn starts_moves(&self) -> bool {
        !matches!(self, Self::Pause)
    }

    fn parameters(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Drain(node) | Self::Undrain(node) | Self::Forget(node) => vec![("node", node.clone())],
            Self::Replace { old, new } => vec![("old", old.clone()), ("new", new.clone())],
            Self::Replication(factor) => vec![("factor", factor.to_string())],
            Self::Cells(cells) => cells.iter().map(|cell| ("cell", cell.clone())).collect(),
            Self::Shards(count) => vec![("count", count.to_string())],
            Self::Pause | Self::Resume => Vec::new(),
        }
    }

    fn prompt(&self) -> String {
        match self {
            Self::Drain(node) => format!("Move all shards off {node}?"),
            Self::Undrain(node) => format!("Give {node} its share of the shards again?"),
            Self::Replace { old, new } if old == new => {
                format!("Accept the new data directory of {new} in place of the lost one?")
            }
            Self::Replace { old, new } => format!("Replace {old} with {new}?"),
            Self::Forget(node) => format!("Remove {node} from the cluster?"),
            Self::Replication(factor) => format!("Store {} of each sample?", pluralize(factor, "replica")),
            Self::Cells(_) => "Form these cells?".to_owned(),
            Self::Shards(count) => format!("Grow to {count} shards? This cannot be undone."),
            Self::Pause => "Pause rebalancing?".to_owned(),
            Self::Resume => "Resume rebalancing?".to_owned(),
        }
    }

    /// The message for a change that the cluster has accepted, before its moves have run.
    fn accepted_message(&self) -> String {
        match self {
            Self::Drain(node) => format!("{node} is draining."),
            Self::Undrain(node) => format!("{node} accepts shards again."),
            Self::Replace { old, new } if old == new => {
                format!("The cluster accepts the new data directory of {new}.")
            }
            Self::Replace { old, new } => format!("{new} takes over the shards of {old}."),
            Self::Forget(node) => format!("{node} is no longer a member."),
            Self::Replication(factor) => {
                format!("The cluster now stores {} of each sample.", pluralize(factor, "replica"))
            }
            Self::Cells(_) => "The nodes are grouped into cells.".to_owned(),
            Self::Shards(count) => format!("The cluster is growing to {count} shards."),
            Self::Pause => "Rebalancing is paused.".to_owned(),
            Self::Resume => "Rebalancing has resumed.".to_owned(),
        }
    }
}

pub(super) async fn show_plan(
    api: &ApiClient,
    change: Option<MembershipChange>,
    output: Output,
) -> anyhow::Result<Exit> {
    output.print(&plan(api, change.as_ref()).await?, |plan| {
        describe_change(change.as_ref(), plan) + &describe(plan)
    })?;
    Ok(Exit::Success)
}

async fn plan(api: &ApiClient, change: Option<&MembershipChange>) -> anyhow::Result<PlanReport> {
    let mut parameters = Vec::new();
    if let Some(change) = change {
        parameters.push(("action", change.action().to_owned()));
        parameters.extend(change.parameters());
    }
    api.report_with("/api/v1/status/ring/plan", None, &parameters).await
}

/// Shows the plan, asks for confirmation, applies the change, and waits if requested.
pub(super) async fn apply(
    api: &ApiClient,
    change: &MembershipChange,
    options: &ChangeOptions,
    output: Output,
) -> anyhow::Result<Exit> {
    let planned = plan(api, Some(change)).await?;
    if change.starts_moves() {
        print_stderr(&(describe_change(Some(change), &planned) + &describe(&planned)));
    }
    if !planned.losses.is_empty() && !options.force {
        print_error("nothing was changed because of the losses listed above; pass --force to accept them");
        return Ok(Exit::Refused);
    }
    if !options.yes && !confirm(&change.prompt())? {
        return Ok(Exit::Refused);
    }
    let mut form = change.parameters();
    if options.force {
        form.push(("force", "true".to_owned()));
    }
    let accepted: PlanReport =
        api.admin_post(&format!("/api/v1/admin/ring/{}", change.action()), &form).await?;
    if options.waiting.wait {
        print_stderr(&format!("{}\n", change.accepted_message()));
        let goal = match change {
            MembershipChange::Shards(count) => WaitGoal::Shards(*count),
            MembershipChange::Pause => WaitGoal::NoMoves,
            _ => WaitGoal::Placed,
        };
        return wait_until(goal, api, &options.waiting, output).await;
    }
    match output {
        Output::Json => output.print(&accepted, describe)?,
        Output::Table | Output::Csv => print(&outcome(change, &accepted))?,
    };
    Ok(Exit::Success)
}

fn outcome(change: &MembershipChange, accepted: &PlanReport) -> String {
    let mut text = change.accepted_message();
    if !accepted.moves.is_empty() && change.starts_moves() {
        let moves = pluralize(accepted.moves.len(), "shard");
        text += &format!(" {moves} will move in the background: saturnctl ring status --watch");
    }
    text + "\n"
}

/// The effects of a change other than moves.
fn describe_change(change: Option<&MembershipChange>, plan: &PlanReport) -> String {
    match (change, &plan.shards_from) {
        (Some(MembershipChange::Cells(_)), _) => {
            let rows: Vec<Vec<String>> = plan.cells.iter().map(|nodes| vec![nodes.join(", ")]).collect();
            format_table(&["NODES OF EACH CELL"], &rows) + "\n"
        }
        (Some(MembershipChange::Shards(count)), Some(from)) => format!(
            "Samples from {from} on will use {count} shards. Earlier samples stay where they are.\n\
             After that time, series that change their shard are in memory twice until they become idle.\n"
        ),
        _ => String::new(),
    }
}

fn describe(plan: &PlanReport) -> String {
    let mut pairs: BTreeMap<(&String, &String), usize> = BTreeMap::new();
    plan.moves.iter().for_each(|planned| *pairs.entry((&planned.from, &planned.to)).or_default() += 1);
    let rows: Vec<Vec<String>> = pairs
        .iter()
        .map(|((from, to), count)| vec![(*from).clone(), (*to).clone(), count.to_string()])
        .collect();
    let mut text = "No shards need to move.\n".to_owned();
    if !rows.is_empty() {
        text = format_table(&["FROM", "TO", "SHARDS"], &rows[..rows.len().min(PLAN_ROWS_MAX)]);
        if rows.len() > PLAN_ROWS_MAX {
            text += &format!("... and {} more rows, which -o json lists\n", rows.len() - PLAN_ROWS_MAX);
        }
        let size = match plan.bytes >> 20 {
            0 => "less than 1 MiB".to_owned(),
            size => format!("about {size} MiB"),
        };
        text += &format!("\n{} to move, {size}", pluralize(plan.moves.len(), "shard"));
        if let Some(seconds) = plan.seconds.filter(|seconds| *seconds >= 1.0) {
            let time = format_duration(1000 * seconds as i64);
            text += &format!(", at least {time} at the configured rate");
        }
        text += ".\n";
    }
    plan.risks.iter().for_each(|risk| text += &format!("Risk: {risk}.\n"));
    plan.losses.iter().for_each(|loss| text += &format!("Loss: {loss}.\n"));
    text
}

#[cfg(test)]
mod tests {
    use saturn_proto::report::PlannedMoveReport;

    use super::*;

    fn plan() -> PlanReport {
        let planned =
            |shard, to: &str| PlannedMoveReport { shard, slot: 0, from: "n1".into(), to: to.into() };
        PlanReport {
            moves: vec![planned(1, "n4"), planned(2, "n5"), planned(3, "n4")],
            cells: Vec::new(),
            shards_from: None,
            bytes: 5 << 20,
            seconds: Some(2.0),
            risks: vec!["something".into()],
            losses: Vec::new(),
        }
    }

    #[test]
    fn plan_is_summarized() {
        let text = describe(&plan());
        assert!(
            text.contains("n1    n4  2\nn1    n5  1\n\n3 shards to move, about 5 MiB, at least 2s at"),
            "{text}"
        );
        assert!(text.ends_with("Risk: something.\n"), "{text}");
    }

    #[test]
    fn long_plan_is_cut_short() {
        let planned = |shard| PlannedMoveReport { shard, slot: 0, from: format!("n{shard}"), to: "n".into() };
        let text = describe(&PlanReport { moves: (0..500).map(planned).collect(), ..plan() });
        assert!(
            text.lines().count() < 50
                && text.contains("460 more rows")
                && text.contains("500 shards to move")
        );
    }

    #[test]
    fn started_change_is_not_reported_as_done() {
        let drain = MembershipChange::Drain("n1".into());
        assert_eq!(
            outcome(&drain, &plan()),
            "n1 is draining. 3 shards will move in the background: saturnctl ring status --watch\n"
        );
        let nothing = PlanReport { moves: Vec::new(), ..plan() };
        assert_eq!(outcome(&drain, &nothing), "n1 is draining.\n");
        assert_eq!(outcome(&MembershipChange::Pause, &plan()), "Rebalancing is paused.\n");
    }
}
