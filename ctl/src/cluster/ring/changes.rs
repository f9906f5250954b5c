//! Commands that change the member list. Each shows its plan, asks for confirmation, and reports what it
//! started.

use clap::Args;
use saturn_promql::format_duration;
use saturn_proto::report::PlanReport;

use super::waiting::{Goal, Waiting, until};
use crate::api::Api;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, complain, is_confirmed, print, tell};
use crate::terminal::table::{counted, layout};

/// A change of the member list.
pub(super) enum Change {
    Drain(String),
    Undrain(String),
    Replace { old: String, new: String },
    Forget(String),
    Replication(u8),
    Pause,
    Resume,
}

#[derive(Args)]
pub(crate) struct How {
    /// Do not ask for confirmation. Needed where there is no terminal.
    #[arg(long)]
    yes: bool,
    /// Make the change although data or a quorum would be lost. Without it, the refusal says what.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    waiting: Waiting,
}

impl Change {
    /// The name of the change in the API.
    fn action(&self) -> &'static str {
        match self {
            Self::Drain(_) => "drain",
            Self::Undrain(_) => "undrain",
            Self::Replace { .. } => "replace",
            Self::Forget(_) => "forget",
            Self::Replication(_) => "replication",
            Self::Pause => "pause",
            Self::Resume => "resume",
        }
    }

    fn starts_moves(&self) -> bool {
        !matches!(self, Self::Pause)
    }

    fn parameters(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Drain(node) | Self::Undrain(node) | Self::Forget(node) => vec![("node", node.clone())],
            Self::Replace { old, new } => vec![("old", old.clone()), ("new", new.clone())],
            Self::Replication(factor) => vec![("factor", factor.to_string())],
            Self::Pause | Self::Resume => Vec::new(),
        }
    }

    fn question(&self) -> String {
        match self {
            Self::Drain(node) => format!("Move all shards away from {node}?"),
            Self::Undrain(node) => format!("Give {node} its share of the shards again?"),
            Self::Replace { old, new } if old == new => {
                format!("Accept the new data directory of {new} in place of the lost one?")
            }
            Self::Replace { old, new } => format!("Replace {old} with {new}?"),
            Self::Forget(node) => format!("Remove {node} from the cluster?"),
            Self::Replication(factor) => format!("Keep {} of each sample?", counted(factor, "replica")),
            Self::Pause => "Pause rebalancing?".to_owned(),
            Self::Resume => "Resume rebalancing?".to_owned(),
        }
    }

    /// The message for a change that the cluster has accepted, before its moves have run.
    fn accepted(&self) -> String {
        match self {
            Self::Drain(node) => format!("{node} is draining."),
            Self::Undrain(node) => format!("{node} takes shards again."),
            Self::Replace { old, new } if old == new => {
                format!("The cluster accepts the new data directory of {new}.")
            }
            Self::Replace { old, new } => format!("{new} takes over the shards of {old}."),
            Self::Forget(node) => format!("{node} is no longer a member."),
            Self::Replication(factor) => {
                format!("The cluster keeps {} of each sample.", counted(factor, "replica"))
            }
            Self::Pause => "Rebalancing is paused.".to_owned(),
            Self::Resume => "Rebalancing is resumed.".to_owned(),
        }
    }
}

pub(super) async fn show_plan(api: &Api, change: Option<Change>, output: Output) -> anyhow::Result<Exit> {
    output.print(&plan(api, change.as_ref()).await?, describe)?;
    Ok(Exit::Success)
}

async fn plan(api: &Api, change: Option<&Change>) -> anyhow::Result<PlanReport> {
    let mut parameters = Vec::new();
    if let Some(change) = change {
        parameters.push(("action", change.action().to_owned()));
        parameters.extend(change.parameters());
    }
    api.report_of("/api/v1/status/ring/plan", None, &parameters).await
}

/// Shows the plan, asks for confirmation, applies the change, and waits if requested.
pub(super) async fn make(api: &Api, change: &Change, how: &How, output: Output) -> anyhow::Result<Exit> {
    let planned = plan(api, Some(change)).await?;
    if change.starts_moves() {
        tell(&describe(&planned));
    }
    if !planned.losses.is_empty() && !how.force {
        complain("nothing was changed, because of the losses above; --force accepts them");
        return Ok(Exit::Refused);
    }
    if !how.yes && !is_confirmed(&change.question())? {
        return Ok(Exit::Refused);
    }
    let mut form = change.parameters();
    if how.force {
        form.push(("force", "true".to_owned()));
    }
    let accepted: PlanReport = api.operate(&format!("/api/v1/admin/ring/{}", change.action()), &form).await?;
    if how.waiting.wait {
        tell(&format!("{}\n", change.accepted()));
        let goal = if change.starts_moves() { Goal::Placed } else { Goal::Still };
        return until(goal, api, &how.waiting, output).await;
    }
    match output {
        Output::Json => output.print(&accepted, describe)?,
        Output::Table => print(&outcome(change, &accepted))?,
    };
    Ok(Exit::Success)
}

fn outcome(change: &Change, accepted: &PlanReport) -> String {
    let mut text = change.accepted();
    if !accepted.moves.is_empty() && change.starts_moves() {
        let moves = counted(accepted.moves.len(), "shard");
        text += &format!(" {moves} will move in the background: saturnctl ring status --watch");
    }
    text + "\n"
}

fn describe(plan: &PlanReport) -> String {
    let mut pairs: Vec<(String, String, usize)> = Vec::new();
    for planned in &plan.moves {
        match pairs.iter_mut().find(|(from, to, _)| *from == planned.from && *to == planned.to) {
            Some((_, _, count)) => *count += 1,
            None => pairs.push((planned.from.clone(), planned.to.clone(), 1)),
        }
    }
    pairs.sort();
    let rows: Vec<Vec<String>> =
        pairs.into_iter().map(|(from, to, count)| vec![from, to, count.to_string()]).collect();
    let mut text = "No shards have to move.\n".to_owned();
    if !rows.is_empty() {
        text = layout(&["FROM", "TO", "SHARDS"], &rows);
        let size = match plan.bytes >> 20 {
            0 => "less than 1 MiB".to_owned(),
            size => format!("about {size} MiB"),
        };
        text += &format!("\n{} to move, {size}", counted(plan.moves.len(), "shard"));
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
            bytes: 5 << 20,
            seconds: Some(2.0),
            risks: vec!["something".into()],
            losses: Vec::new(),
        }
    }

    #[test]
    fn a_plan_is_summed_up() {
        let text = describe(&plan());
        assert!(
            text.contains("n1    n4  2\nn1    n5  1\n\n3 shards to move, about 5 MiB, at least 2s at"),
            "{text}"
        );
        assert!(text.ends_with("Risk: something.\n"), "{text}");
    }

    #[test]
    fn what_only_began_is_not_called_done() {
        let drain = Change::Drain("n1".into());
        assert_eq!(
            outcome(&drain, &plan()),
            "n1 is draining. 3 shards will move in the background: saturnctl ring status --watch\n"
        );
        let nothing = PlanReport { moves: Vec::new(), ..plan() };
        assert_eq!(outcome(&drain, &nothing), "n1 is draining.\n");
        assert_eq!(outcome(&Change::Pause, &plan()), "Rebalancing is paused.\n");
    }
}
