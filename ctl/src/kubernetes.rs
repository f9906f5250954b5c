//! `saturnctl kubernetes`: the tasks that the Helm chart runs in pods.
//!
//! `zone` runs before each node starts, `prepare` before each install, upgrade and rollback, and `controller` all
//! the time. The last two read the file `release.yml` that the chart renders.

mod claims;
mod client;
mod controller;
mod prepare;
mod release;
mod rolling_update;
mod scaling;
mod workload;
mod zone;

use std::path::PathBuf;

use clap::Subcommand;

use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use release::Release;

#[derive(Subcommand)]
pub(crate) enum KubernetesCommand {
    /// Write the zone of a Kubernetes node to a file, or its name if there are too few zones.
    Zone(zone::ZoneArgs),
    /// Validate a release, create its missing Secrets, and drain the nodes that it removes.
    Prepare {
        /// The release file of the chart.
        #[arg(value_name = "FILE")]
        release: PathBuf,
    },
    /// Restart and remove the pods of a release, expand their volumes, and apply declarations and rules.
    Controller {
        /// The release file of the chart.
        #[arg(value_name = "FILE")]
        release: PathBuf,
    },
}

pub(crate) async fn run(
    connect: &dyn Fn() -> anyhow::Result<ApiClient>,
    command: &KubernetesCommand,
) -> anyhow::Result<Exit> {
    match command {
        KubernetesCommand::Zone(args) => zone::run(args).await?,
        KubernetesCommand::Prepare { release } => prepare::run(connect(), &Release::read(release)?).await?,
        KubernetesCommand::Controller { release } => {
            controller::run(connect, &Release::read(release)?).await?
        }
    }
    Ok(Exit::Success)
}
