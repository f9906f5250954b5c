//! `saturnctl apply`: makes the cluster match files.
//!
//! `apply/declared.rs` reads and validates the files without a server. `apply/plan.rs` compares them with the
//! cluster, and only then is anything changed. The cluster keeps an inventory of the objects that were applied
//! (`apply/inventory.rs`), and only those are pruned (`apply/pruning.rs`).

pub(crate) mod declared;
pub(crate) mod inventory;
pub(crate) mod plan;
pub(crate) mod pruning;
mod settings;
mod tenant_folders;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{bail, ensure};
use clap::Args;
use saturn_ruler::rules::{RuleGroup, parse_group};

use crate::alerting::alerts::secret_files::MissingSecrets;
use crate::alerting::rules::{options::GroupOptions, other_writers};
use crate::api::{ApiClient, TenantArg};
use crate::documents::{self, InputFile};
use crate::tenant::expiry;
use crate::terminal::exit::Exit;
use crate::terminal::output::{self, Output, confirm, print_stderr};
use crate::terminal::table::pluralize;
use declared::{Declared, ReadOptions};
use inventory::Object;
use plan::{Consent, Plan, PlanOptions};
use pruning::Prune;

#[derive(Args)]
#[command(after_help = "\
Reads cluster settings, rule files, SLOs, Alertmanager configurations and dashboards, also in Kubernetes manifests.
Files below tenants/NAME/ belong to that tenant.

Examples:
  saturnctl apply monitoring/ --prune --dry-run
  kubectl get prometheusrules -A -o yaml | saturnctl apply - --tenant infra")]
pub(crate) struct ApplyArgs {
    /// File, folder, or - for standard input.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Show the changes as a diff, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run, exit with 3 if the cluster differs from the files.
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Only validate the files. Needs no server.
    #[arg(long, conflicts_with_all = ["dry_run", "prune"])]
    check: bool,
    /// Delete the objects that were applied under the same --name and are no longer in the files. Without --name,
    /// only those of the tenants that the files mention.
    #[arg(long)]
    prune: bool,
    /// Name of this set of files, for --prune. Defaults to `default`, or `tenant-NAME` if a tenant is set.
    #[arg(long, value_name = "NAME", value_parser = inventory::parse_name)]
    name: Option<String>,
    /// Skip broken links and unreadable parts of Kubernetes manifests. Parts that look like Saturn's still stop --prune.
    #[arg(long)]
    skip_unreadable: bool,
    /// Read the SLOs of Pyrra too.
    #[arg(long)]
    pyrra: bool,
    /// Allow a lower replication factor.
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation if stored samples would expire. Required if there is no terminal.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    groups: GroupOptions,
    #[command(flatten)]
    tenant: TenantArg,
}

impl ApplyArgs {
    fn pruning(&self, declared: &Declared, files: &[InputFile], tenant: Option<&str>) -> Prune {
        if !self.prune {
            return Prune::Nothing;
        }
        if self.name.is_some() {
            return Prune::All;
        }

        let mut mentions = declared.mentions.clone();
        mentions.documents.extend(tenant.map(str::to_owned));
        // The settings of a tenant may be declared outside its folder.
        if tenant.is_none() && files.iter().all(|file| tenant_folders::of_argument(file, files).is_some()) {
            mentions.settings = None;
        }
        Prune::Mentioned(mentions)
    }
}

/// Checks that no file goes to `tenant` although it is in the folder of another.
fn check_folders(files: &[InputFile], tenant: &str, is_selected: bool) -> anyhow::Result<()> {
    let goes_to_tenant =
        |file: &&InputFile| is_selected || tenant_folders::of_argument(file, files).is_none();
    let mut folders =
        files.iter().filter(goes_to_tenant).filter_map(|file| tenant_folders::around_argument(file, files));
    if let Some(folder) = folders.find(|folder| folder != tenant) {
        bail!(
            "the files below tenants/{folder}/ would be applied to tenant {tenant}: pass --tenant to select one of them"
        );
    }
    Ok(())
}

/// If a path into `tenants/NAME/` was applied to the default tenant, a command without `--tenant` must not move its objects.
async fn check_no_move(api: &ApiClient, files: &[InputFile], plan: &Plan) -> anyhow::Result<()> {
    // Credentials for several tenants have no default.
    if files.iter().any(|file| tenant_folders::of_argument(file, files).is_some())
        && let Ok(default) = api.default_tenant().await
        && let Some(object) = plan.moved_from(&default)
    {
        bail!("the {object} was applied to tenant {default} before: pass --tenant to select one of them");
    }
    Ok(())
}

async fn warn_of_other_writers(api: &ApiClient, declared: &Declared) {
    let mut tenants = BTreeMap::<&str, Vec<RuleGroup>>::new();
    for (object, declaration) in &declared.objects {
        if let Object::RuleGroup(tenant, ..) = object {
            tenants.entry(tenant).or_default().extend(parse_group(&declaration.text));
        }
    }
    for (tenant, groups) in tenants {
        other_writers::warn(api, Some(tenant), &Vec::from_iter(&groups)).await;
    }
}

/// `has_tenant_flag` says that the tenant is on the command line, and not in a variable or profile.
pub(crate) async fn run(
    api: anyhow::Result<ApiClient>,
    args: &ApplyArgs,
    has_tenant_flag: bool,
    output: Output,
) -> anyhow::Result<Exit> {
    let input = documents::read_input(&args.files)?;
    let files = &input.files;
    // Otherwise a failed command before a pipe would prune everything.
    ensure!(
        files.iter().any(|file| !file.bytes.trim_ascii().is_empty()),
        "the input is empty: expected .yml, .yaml or .json files"
    );
    let profile_tenant = api.as_ref().ok().and_then(ApiClient::profile_tenant).map(str::to_owned);
    let tenant = args.tenant.name().or(profile_tenant.as_deref());
    let options = ReadOptions {
        tenant,
        skips_unreadable: args.skip_unreadable,
        accepts_pyrra: args.pyrra,
        groups: Some(&args.groups),
        missing_secrets: if args.check || args.dry_run { MissingSecrets::Skip } else { MissingSecrets::Fail },
    };
    let mut declared = Declared::read_with(&input, options)?;
    declared.skipped.iter().for_each(|what| print_stderr(&format!("skipped {what}\n")));
    for problem in &declared.unreadable {
        print_stderr(&format!("warning: cannot read {problem}\n"));
    }
    print_stderr(&declared.rule_warnings);
    if args.check {
        print_stderr(&format!(
            "{} valid\n",
            if files.len() == 1 { "1 file is".into() } else { format!("{} files are", files.len()) }
        ));
        return Ok(Exit::Success);
    }

    let api = api?;
    if declared.needs_tenant() || (args.prune && declared.mentions_unset_tenant()) {
        let is_selected = tenant.is_some();
        let tenant = match tenant {
            Some(tenant) => tenant.to_owned(),
            None => api.default_tenant().await?,
        };
        if !has_tenant_flag {
            check_folders(files, &tenant, is_selected)?;
        }
        declared.set_tenant(&tenant)?;
    }
    let name =
        args.name.clone().or_else(|| Some(format!("tenant-{}", tenant?))).unwrap_or_else(|| "default".into());
    let options = PlanOptions {
        name: &name,
        prune: args.pruning(&declared, files, tenant),
        takes_over: args.prune || args.name.is_some(),
        may_lower_replication: args.force,
    };
    let plan = Plan::new(&api, &declared, &options).await?;
    if tenant.is_none() {
        check_no_move(&api, files, &plan).await?;
    }
    plan.warnings.iter().for_each(|warning| print_stderr(&format!("warning: {warning}\n")));
    warn_of_other_writers(&api, &declared).await;
    carry_out(&api, plan, args, output).await
}

/// Shows or makes the changes.
async fn carry_out(
    api: &ApiClient,
    mut plan: Plan,
    args: &ApplyArgs,
    output: Output,
) -> anyhow::Result<Exit> {
    if let Some(refusal) = &plan.kept_replication {
        output::print_error(&format!("nothing was changed: {refusal}, or pass --force"));
        return Ok(Exit::Refused);
    }
    for line in &plan.expiring {
        print_stderr(&format!("{line}\n"));
    }
    if args.dry_run {
        output.print(&plan.changes, |changes| {
            let diffs: String = changes.iter().map(|change| format!("{change}\n{}", change.diff)).collect();
            format!("{diffs}{} to make, {} unchanged\n", pluralize(changes.len(), "change"), plan.unchanged)
        })?;
        let has_drift = args.exit_code && plan.errors.is_empty() && !plan.changes.is_empty();
        return Ok(if has_drift { Exit::Problem } else { report(&plan.errors) });
    }

    if args.yes {
        plan.consent = Consent::All;
    } else if !plan.expiring.is_empty() {
        if !confirm(expiry::PROMPT)? {
            return Ok(Exit::Refused);
        }
        plan.consent = Consent::Listed;
    }
    let mut done = Vec::new();
    let outcome = plan.execute(api, |change| done.push(change)).await;
    output.print(&done, |done| {
        let lines: String = done.iter().map(|change| format!("{change}\n")).collect();
        format!("{lines}{} made, {} unchanged\n", pluralize(done.len(), "change"), plan.unchanged)
    })?;
    Ok(report(&outcome?))
}

fn report(errors: &[String]) -> Exit {
    for error in errors {
        output::print_error(error);
    }
    if errors.is_empty() { Exit::Success } else { Exit::Failure }
}
