//! `saturnctl ring`: shows and changes the members of the cluster and the shards that they hold.

mod changes;
pub(crate) mod quorum;
mod recover;
mod status;
mod waiting;

use clap::{ArgGroup, Args, Subcommand};
use saturn_proto::report::{HistoryEntry, OwnersReport};

use crate::api::{ApiClient, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::format_table;
use changes::{ChangeOptions, MembershipChange};
pub(crate) use status::cell_advice;
use waiting::WaitArgs;

/// The API path of the ring's status.
pub(crate) const STATUS: &str = "/api/v1/status/ring";

#[derive(Subcommand)]
pub(crate) enum RingCommand {
    /// Show the nodes with their health and shard counts, and the shard moves in progress.
    Status {
        /// Refresh until interrupted. If the output is not a terminal, print the status whenever it changes.
        #[arg(long)]
        watch: bool,
    },
    /// Show which nodes hold a series.
    Owners {
        /// The series with all of its labels, such as 'up{job="node",instance="a:9100"}'.
        series: String,
        #[command(flatten)]
        tenant: TenantArg,
    },
    /// Check that every shard keeps its quorum if these nodes stop together. Exits with 3 if not.
    CanStop {
        /// IDs of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
    },
    /// Show the pending shard moves, or the moves that a change would cause. Changes nothing.
    Plan {
        #[command(subcommand)]
        change: Option<PlannedChange>,
    },
    /// Check that a new node has joined. With --wait, wait until it holds its share of the shards.
    #[command(
        after_help = "A node registers itself when it starts with --cluster.join and the cluster secret."
    )]
    Join {
        /// ID of the node.
        node: String,
        #[command(flatten)]
        waiting: WaitArgs,
    },
    /// Move all shards off a node, for example before you remove it.
    Drain {
        /// ID of the node.
        node: String,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Cancel or undo `ring drain`, so that the node receives its share of the shards again.
    Undrain {
        /// ID of the node.
        node: String,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Move all shards from one node to another. The old node may be down.
    #[command(after_help = "\
The new node must already be a member.

A node that lost its disk rejoins automatically with an empty data directory. If other replicas are
also missing, it waits and logs the reason. To admit it anyway, run `saturnctl ring replace NODE NODE`,
which needs a majority of the nodes to be up.")]
    Replace {
        /// ID of the node to remove.
        old: String,
        /// ID of the replacement node.
        new: String,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Change the replication factor to 1, 3 or 5. Shards are converted one at a time.
    Replication {
        /// New replication factor.
        factor: u8,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Group the nodes into cells, so that fewer pairs of failed nodes can stop a shard.
    #[command(after_help = "\
A cell has just enough nodes to hold all replicas of a shard in different zones. Converting a cluster moves most of
its data. Complete cells stay as they are, and nodes that join later form cells automatically.")]
    Cells {
        #[command(flatten)]
        cells: CellArgs,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Increase the number of shards. New samples use them from a coming midnight on, and no data moves.
    Shards {
        /// New number of shards: a multiple of the current one, up to 4096.
        count: u16,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Remove a drained node from the cluster.
    Forget {
        /// ID of the node.
        node: String,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Form a new cluster from the surviving nodes after a majority of the disks is permanently lost.
    #[command(after_help = "\
The surviving nodes keep their samples, rules, silences, dashboards, tenants and keys. The command first
lists the data that may be missing. If a lost node can still start with its data, start it instead.")]
    Recover {
        /// Only list the surviving nodes, the lost nodes and the data that may be missing.
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
        /// Do not ask for confirmation. Required if there is no terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Pause or resume shard rebalancing.
    #[command(group = ArgGroup::new("action").required(true).args(["pause", "resume"]))]
    Rebalance {
        /// Let moves in progress finish, and start no new ones.
        #[arg(long)]
        pause: bool,
        /// Resume rebalancing.
        #[arg(long)]
        resume: bool,
        #[command(flatten)]
        how: ChangeOptions,
    },
    /// Show the history of membership and tenant setting changes, oldest first.
    History,
}

#[derive(Args)]
pub(crate) struct CellArgs {
    /// IDs of the nodes of one cell, separated by commas. Repeatable. The other nodes are grouped automatically.
    #[arg(long = "cell", value_name = "TEXT")]
    listed: Vec<String>,
}

/// A change to preview.
#[derive(Subcommand)]
pub(crate) enum PlannedChange {
    /// Show what `ring drain` would move.
    Drain {
        /// ID of the node.
        node: String,
    },
    /// Show what `ring undrain` would move.
    Undrain {
        /// ID of the node.
        node: String,
    },
    /// Show what `ring replace` would move.
    Replace {
        /// ID of the node to remove.
        old: String,
        /// ID of the replacement node.
        new: String,
    },
    /// Show what `ring replication` would move.
    Replication {
        /// New replication factor.
        factor: u8,
    },
    /// Show the cells that `ring cells` would form, and what it would move.
    Cells {
        #[command(flatten)]
        cells: CellArgs,
    },
    /// Show from when `ring shards` would take effect.
    Shards {
        /// New number of shards.
        count: u16,
    },
    /// Show what `ring forget` would do.
    Forget {
        /// ID of the node.
        node: String,
    },
}

impl From<PlannedChange> for MembershipChange {
    fn from(planned: PlannedChange) -> Self {
        match planned {
            PlannedChange::Drain { node } => Self::Drain(node),
            PlannedChange::Undrain { node } => Self::Undrain(node),
            PlannedChange::Replace { old, new } => Self::Replace { old, new },
            PlannedChange::Replication { factor } => Self::Replication(factor),
            PlannedChange::Cells { cells } => Self::Cells(cells.listed),
            PlannedChange::Shards { count } => Self::Shards(count),
            PlannedChange::Forget { node } => Self::Forget(node),
        }
    }
}

pub(crate) async fn run(api: &ApiClient, command: RingCommand, output: Output) -> anyhow::Result<Exit> {
    let (change, options) = match command {
        RingCommand::Status { watch: false } => return status::show(api, output).await,
        RingCommand::Status { watch: true } => return status::watch(api, output).await,
        RingCommand::Owners { series, tenant } => return owners(api, series, &tenant, output).await,
        RingCommand::CanStop { nodes } => return quorum::check(api, &nodes, output).await,
        RingCommand::Recover { dry_run, yes } => return recover::run(api, dry_run, yes, output).await,
        RingCommand::History => return history(api, output).await,
        RingCommand::Plan { change } => {
            return changes::show_plan(api, change.map(MembershipChange::from), output).await;
        }
        RingCommand::Join { node, waiting } => return waiting::join(api, &node, &waiting, output).await,
        RingCommand::Drain { node, how: options } => (MembershipChange::Drain(node), options),
        RingCommand::Undrain { node, how: options } => (MembershipChange::Undrain(node), options),
        RingCommand::Forget { node, how: options } => (MembershipChange::Forget(node), options),
        RingCommand::Replication { factor, how: options } => (MembershipChange::Replication(factor), options),
        RingCommand::Cells { cells, how: options } => (MembershipChange::Cells(cells.listed), options),
        RingCommand::Shards { count, how: options } => (MembershipChange::Shards(count), options),
        RingCommand::Replace { old, new, how: options } => (MembershipChange::Replace { old, new }, options),
        RingCommand::Rebalance { pause: true, how: options, .. } => (MembershipChange::Pause, options),
        RingCommand::Rebalance { pause: false, how: options, .. } => (MembershipChange::Resume, options),
    };
    changes::apply(api, &change, &options, output).await
}

async fn owners(api: &ApiClient, series: String, tenant: &TenantArg, output: Output) -> anyhow::Result<Exit> {
    let path = "/api/v1/status/ring/owners";
    let report: OwnersReport = api.report_with(path, tenant.name(), &[("match[]", series)]).await?;
    output.print(&report, describe_owners)?;
    Ok(Exit::Success)
}

fn describe_owners(report: &OwnersReport) -> String {
    let row = |owner: &saturn_proto::report::OwnerReport| {
        [&owner.node, &owner.zone, &owner.state, &owner.role].map(String::clone).to_vec()
    };
    let rows: Vec<Vec<String>> = report.owners.iter().map(row).collect();
    let OwnersReport { series, tenant, shard, epoch, .. } = report;
    let table = format_table(&["NODE", "ZONE", "HEALTH", "ROLE"], &rows);
    format!("{series} of tenant {tenant} belongs to shard {shard} (epoch {epoch})\n\n{table}")
}

async fn history(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let entries: Vec<HistoryEntry> = api.report("/api/v1/status/ring/history").await?;
    output.print(&entries, |entries| describe_history(entries, "VERSION"))?;
    Ok(Exit::Success)
}

/// Formats history entries as a table. `version` is the header of the column with the entry's number.
pub(crate) fn describe_history(entries: &[HistoryEntry], version: &str) -> String {
    let row = |entry: &HistoryEntry| vec![entry.at.clone(), entry.version.to_string(), entry.what.clone()];
    format_table(&["TIME", version, "CHANGE"], &entries.iter().map(row).collect::<Vec<_>>())
}
