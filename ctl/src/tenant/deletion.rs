//! `saturnctl series delete` and `series deletions`: delete or erase series, and show how far each erasure is.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use saturn_proto::report::{ErasedCopyReport, ErasureReport, SeriesDeletionReport};

use super::path_of;
use crate::api::{ApiClient, TenantArg};
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, confirm, print_error, print_stderr};
use crate::terminal::progress::Progress;
use crate::terminal::table::{format_table, pluralize};
use crate::time::{self, Time};

const ERASURES: &str = "/api/v1/admin/erasures";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
pub(crate) enum DeletionCommand {
    /// Delete the samples of series, or erase the series from all files and backups. Shows them first.
    #[command(after_help = "\
Examples:
  saturnctl series delete 'requests_total{path=~\"/tmp/.*\"}' --start -2h
  saturnctl series delete '{customer=\"acme\"}' --tenant shop --erase --wait")]
    Delete(DeleteArgs),
    /// List the erasures, and when each copy of their series was removed.
    Deletions {
        /// List only those of this tenant.
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
}

#[derive(Args)]
pub(crate) struct DeleteArgs {
    /// Series selectors; quote them for the shell.
    #[arg(required = true, value_name = "SELECTOR")]
    selectors: Vec<String>,
    /// Keep the samples before this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    start: Option<Time>,
    /// Keep the samples after this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    end: Option<Time>,
    /// Also remove the series from all files, the alert history, the archive and the standby. No restore undoes this.
    #[arg(long, conflicts_with_all = ["start", "end"])]
    erase: bool,
    /// Wait until the erasure has reached every copy. Interrupting the command does not stop it.
    #[arg(long, requires = "erase")]
    wait: bool,
    /// Timeout for --wait, such as 30m or 2h.
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "1d", requires = "wait")]
    timeout: Duration,
    /// Show what would be deleted, and delete nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Required if there is no terminal.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    tenant: TenantArg,
}

impl DeleteArgs {
    fn form(&self) -> Vec<(&'static str, String)> {
        let now_ms = time::now_ms();
        let bound = |name, bound: Option<Time>| Some((name, time::unix_seconds(bound?.unix_ms(now_ms))));
        let selectors = self.selectors.iter().map(|selector| ("match[]", selector.clone()));
        let bounds = bound("start", self.start).into_iter().chain(bound("end", self.end));
        selectors.chain(bounds).chain([("erase", self.erase.to_string())]).collect()
    }
}

pub(crate) async fn run(api: &ApiClient, command: &DeletionCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        DeletionCommand::Delete(args) => delete(api, args, output).await,
        DeletionCommand::Deletions { tenant } => {
            output.print(&erasures(api, tenant.as_deref()).await?, |all| describe_erasures(all))?;
            Ok(Exit::Success)
        }
    }
}

async fn erasures(api: &ApiClient, tenant: Option<&str>) -> anyhow::Result<Vec<ErasureReport>> {
    api.admin_report(ERASURES, &Vec::from_iter(tenant.map(|name| ("tenant", name.to_owned())))).await
}

async fn delete(api: &ApiClient, args: &DeleteArgs, output: Output) -> anyhow::Result<Exit> {
    let tenant = match args.tenant.name() {
        Some(name) => name.to_owned(),
        None => api.as_operator().default_tenant().await?,
    };
    let (path, form) = (format!("{}/series/delete", path_of(&tenant)?), args.form());
    let preview: SeriesDeletionReport =
        api.admin_post(&path, &[&form[..], &[("dry_run", "true".to_owned())]].concat()).await?;
    if args.dry_run {
        output.print(&preview, |preview| describe_preview(&tenant, preview))?;
        return Ok(Exit::Success);
    }

    print_stderr(&describe_preview(&tenant, &preview));
    let prompt = if args.erase { "Erase these series from all copies?" } else { "Delete these samples?" };
    if !args.yes && !confirm(prompt)? {
        return Ok(Exit::Refused);
    }

    let mut report: SeriesDeletionReport = api.admin_post(&path, &form).await?;
    if let Some(erasure) = report.erasure.as_mut().filter(|_| args.wait) {
        wait(api, erasure, args.timeout).await?;
    }
    output.print(&report, |report| match &report.erasure {
        Some(erasure) => describe_erasures(std::slice::from_ref(erasure)),
        None => "deleted\n".to_owned(),
    })?;

    match report.erasure.filter(|erasure| erasure.finished.is_none()) {
        Some(_) if args.wait => {
            print_error("the erasure is not complete, and continues: see `saturnctl series deletions`");
            Ok(Exit::TimedOut)
        }
        Some(_) => {
            print_stderr("The erasure has begun. To follow it, run: saturnctl series deletions\n");
            Ok(Exit::Success)
        }
        None => Ok(Exit::Success),
    }
}

/// Updates the report until the erasure has finished or the time is up.
async fn wait(api: &ApiClient, erasure: &mut ErasureReport, timeout: Duration) -> anyhow::Result<()> {
    let (started, mut progress) = (Instant::now(), Progress::start());
    while erasure.finished.is_none() && started.elapsed() < timeout {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = match erasures(api, Some(&erasure.tenant)).await {
            Ok(all) => {
                let found = all.into_iter().find(|listed| listed.id == erasure.id);
                *erasure = found.context("the cluster no longer lists the erasure")?;
                let next = erasure.copies.iter().find(|copy| copy.finished.is_none());
                next.map(|copy| format!("{}: {}", copy.name, describe_copy(copy))).unwrap_or_default()
            }
            // The erasure outlasts restarts and changes of leader.
            Err(error) => format!("{error:#}"),
        };
        let done = erasure.copies.iter().filter(|copy| copy.finished.is_some()).count();
        progress.show(done, erasure.copies.len(), &escape::line(&state));
    }
    progress.clear();
    Ok(())
}

fn describe_preview(tenant: &str, preview: &SeriesDeletionReport) -> String {
    let count: u64 = preview.series.values().sum();
    let at_least = if preview.is_truncated { "at least " } else { "" };
    let metrics = pluralize(preview.series.len(), "metric");
    let mut text = format!("tenant {tenant}: {at_least}{count} series of {metrics} on the nodes\n");
    if count > 0 {
        let rows = preview.series.iter().map(|(metric, count)| vec![metric.clone(), count.to_string()]);
        text += &format!("\n{}\nFor example:\n", format_table(&["METRIC", "SERIES"], &Vec::from_iter(rows)));
        for labels in &preview.examples {
            let pairs = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value:?}")));
            text += &format!("  {{{}}}\n", escape::line(&pairs.join(", ")));
        }
    }

    let active = (preview.active_series > 0).then(|| {
        let active = preview.active_series;
        format!(
            "{active} series have recent samples: stop or drop them first, because later samples are kept"
        )
    });
    text + &String::from_iter(active.iter().chain(&preview.notes).map(|note| format!("note: {note}\n")))
}

fn describe_copy(copy: &ErasedCopyReport) -> String {
    match (&copy.finished, &copy.waiting_for) {
        (Some(time), _) => format!("done at {time}"),
        (None, Some(reason)) => format!("waiting: {reason}"),
        (None, None) => "waiting".to_owned(),
    }
}

fn describe_erasures(erasures: &[ErasureReport]) -> String {
    let describe = |erasure: &ErasureReport| {
        let ErasureReport { id, tenant, by, requested, .. } = erasure;
        let state = erasure
            .finished
            .as_ref()
            .map_or_else(|| "in progress".to_owned(), |time| format!("complete at {time}"));
        let head = format!("erasure {id} in tenant {tenant}, requested by {by} at {requested}: {state}");
        let copies = erasure.copies.iter().map(|copy| format!("  {}: {}", copy.name, describe_copy(copy)));
        let lines = [head].into_iter().chain(erasure.selectors.iter().cloned()).chain(copies);
        String::from_iter(lines.map(|line| escape::line(&line) + "\n"))
    };
    if erasures.is_empty() {
        return "no erasures\n".to_owned();
    }
    Vec::from_iter(erasures.iter().map(describe)).join("\n")
}
