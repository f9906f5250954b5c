//! `ring recover`: forms a new cluster from the nodes that survived the loss of a majority.

use std::time::{Duration, Instant};

use anyhow::bail;
use reqwest::Method;
use saturn_proto::report::{RecoveryReport, RingReport};

use super::STATUS;
use crate::api::ApiClient;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, confirm, print_stderr};
use crate::terminal::table::pluralize;

const PATH: &str = "/api/v1/admin/recover";
/// How long the surviving nodes may take to restart.
const RESTART_WITHIN: Duration = Duration::from_secs(600);

pub(super) async fn run(api: &ApiClient, dry_run: bool, yes: bool, output: Output) -> anyhow::Result<Exit> {
    let plan: RecoveryReport = api.admin_post(PATH, &[("dry_run", "true".to_owned())]).await?;
    if dry_run {
        output.print(&plan, describe)?;
        return Ok(Exit::Success);
    }
    print_stderr(&describe(&plan));
    if !yes && !confirm(&format!("Are the disks of {} permanently lost?", plan.lost.join(", ")))? {
        return Ok(Exit::Refused);
    }
    let done: RecoveryReport = api.admin_post(PATH, &[("lost", plan.lost.join(","))]).await?;
    print_stderr("The surviving nodes are restarting.\n");
    let started = Instant::now();
    while !is_recovered(api, &done).await {
        if started.elapsed() > RESTART_WITHIN {
            bail!("the new cluster is not ready yet: check the logs of {}", done.survivors.join(", "));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    output.print(&done, next_steps)?;
    Ok(Exit::Success)
}

async fn is_recovered(api: &ApiClient, done: &RecoveryReport) -> bool {
    let ring = api.report::<RingReport>(STATUS).await;
    ring.is_ok_and(|ring| ring.cluster.is_some_and(|cluster| cluster != done.former_cluster))
        && api.request_plain((Method::GET, "/-/ready"), None, String::new()).await.is_ok()
}

fn describe(plan: &RecoveryReport) -> String {
    let mut text = format!(
        "Survivors: {}\nLost: {}\n\nThe survivors restart as a new cluster with {} of each sample. They keep their samples, rules, silences, \
         dashboards, tenants and keys.\nThe lost nodes must never start with their old data directories again.\n",
        plan.survivors.join(", "),
        plan.lost.join(", "),
        pluralize(plan.replication_factor, "replica"),
    );
    plan.losses.iter().for_each(|loss| text += &format!("Loss: {loss}.\n"));
    text
}

fn next_steps(done: &RecoveryReport) -> String {
    let mut text = "The new cluster is ready.\n".to_owned();
    if done.replication_factor < done.former_replication_factor {
        text += &format!(
            "Start new nodes with empty data directories, then run: saturnctl ring replication {} --wait\n",
            done.former_replication_factor
        );
    }
    text + "If the cluster has an archive, resume archiving with: saturnctl archive restore\n"
}
