//! `saturnctl rules backfill`: has the cluster evaluate stored recording rules over a past range.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use clap::{ArgGroup, Args};
use reqwest::Method;
use saturn_ruler::aggregation::AGGREGATION_NAMESPACE;
use saturn_ruler::rules::{backfill_order, parse_rule_file};
use saturn_ruler::slo::SLO_NAMESPACE;
use serde::{Deserialize, Serialize};

use super::live::{as_rule_file, path};
use crate::api::{ApiClient, ApiError, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::progress::Progress;
use crate::terminal::table::pluralize;
use crate::time::{DefaultRange, RangeArgs, rfc3339, unix_seconds};

/// How long a request is retried while the cluster is unavailable or limits the rate.
const RETRY_TIME: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(group = ArgGroup::new("from").args(["last", "start"]).required(true))]
pub(crate) struct BackfillArgs {
    /// Rule namespace, as shown by `saturnctl rules ls`.
    namespace: String,
    /// Name of the rule group. Defaults to all groups of the namespace.
    group: Option<String>,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    tenant: TenantArg,
}

/// The response to one request.
#[derive(Deserialize)]
struct BackfillStep {
    evaluations: u64,
    samples: u64,
    #[serde(default)]
    kept: u64,
    /// The start of the next request, in Unix seconds.
    next: Option<f64>,
}

/// One rule by its position, or all rules of a group.
struct Part {
    group: String,
    rule: Option<usize>,
}

/// The totals of one group.
#[derive(Serialize)]
struct BackfilledGroup {
    namespace: String,
    group: String,
    evaluations: u64,
    samples: u64,
}

pub(super) async fn run(api: &ApiClient, args: &BackfillArgs, output: Output) -> anyhow::Result<Exit> {
    let (start, end) = args.range.bounds_ms(&DefaultRange::LAST_HOUR)?;
    let parts = match &args.group {
        Some(name) => vec![Part { group: name.clone(), rule: None }],
        None => ordered_parts(api, args).await?,
    };

    let mut done: Vec<BackfilledGroup> = Vec::new();
    for part in parts {
        if args.namespace == SLO_NAMESPACE {
            // The first ratios read the events of a whole period.
            let before = (start - longest_period_ms(api, args, &part.group).await?).max(0)..=start;
            backfill_part(api, args, &part, before, true).await?;
        }
        let totals = backfill_part(api, args, &part, start..=end, false).await?;
        match done.iter_mut().find(|earlier| earlier.group == totals.group) {
            Some(earlier) => earlier.samples += totals.samples,
            None => done.push(totals),
        }
    }
    output.print(&done, |done| {
        let line = |BackfilledGroup { namespace, group, evaluations, samples }: &BackfilledGroup| {
            format!(
                "{namespace}/{group}: {}, {}\n",
                pluralize(evaluations, "evaluation"),
                pluralize(samples, "sample")
            )
        };
        done.iter().map(line).collect()
    })?;
    Ok(Exit::Success)
}

/// The namespace's recording rules, in the order of their dependencies.
async fn ordered_parts(api: &ApiClient, args: &BackfillArgs) -> anyhow::Result<Vec<Part>> {
    let text = api
        .request_plain((Method::GET, &path(&args.namespace, None)?), args.tenant.name(), String::new())
        .await?;
    let mut file = parse_rule_file(&as_rule_file(&text))
        .map_err(|errors| anyhow!("cannot read the stored rules: {errors:?}"))?;
    file.groups.retain(|group| group.recording_rules().next().is_some());
    ensure!(!file.groups.is_empty(), "namespace {} has no recording rules", args.namespace);

    // Generated groups are recomputed when their input changes, so they need no order.
    if [AGGREGATION_NAMESPACE, SLO_NAMESPACE].contains(&args.namespace.as_str()) {
        return Ok(file.groups.into_iter().map(|group| Part { group: group.name, rule: None }).collect());
    }
    let ordered = backfill_order(&file.groups)
        .map_err(|cycle| anyhow!("{cycle}: move them into one group, or backfill one group at a time"))?;
    Ok(ordered.into_iter().map(|part| Part { group: part.group.name.clone(), rule: part.rule }).collect())
}

/// The length of an SLO's period, which for a calendar varies by up to a day and an hour.
async fn longest_period_ms(api: &ApiClient, args: &BackfillArgs, id: &str) -> anyhow::Result<i64> {
    let (service, name) = id.split_once('/').unwrap_or((id, ""));
    let filter = [("service", service.to_owned()), ("name", name.to_owned())];
    let slo = api.get("/api/v1/slos", args.tenant.name(), &filter).await?.data["slos"][0].take();
    let margin_seconds = if slo["periodStart"].is_null() { 0 } else { 25 * 3600 };
    Ok((slo["periodSeconds"].as_i64().unwrap_or(0) + margin_seconds) * 1000)
}

async fn backfill_part(
    api: &ApiClient,
    args: &BackfillArgs,
    Part { group, rule }: &Part,
    range: RangeInclusive<i64>,
    only_events: bool,
) -> anyhow::Result<BackfilledGroup> {
    let (name, mut progress) = (format!("{}/{group}", args.namespace), Progress::start());
    let mut totals = BackfilledGroup {
        namespace: args.namespace.clone(),
        group: group.clone(),
        evaluations: 0,
        samples: 0,
    };
    let mut kept = 0;
    let (mut next, mut succeeded) = (Some(*range.start()), Instant::now());
    while let Some(start) = next {
        let [done, all] =
            [start, *range.end()].map(|time| usize::try_from((time - range.start()) / 1000).unwrap_or(0));
        progress.show(
            done,
            all,
            &format!("{name}: at {}, {}", rfc3339(start), pluralize(totals.samples, "sample")),
        );
        let mut form = vec![
            ("namespace", totals.namespace.clone()),
            ("group", totals.group.clone()),
            ("start", unix_seconds(start)),
            ("end", unix_seconds(*range.end())),
        ];
        form.extend(rule.map(|position| ("rule", position.to_string())));
        form.extend(only_events.then(|| ("events", "true".to_owned())));
        let response = match api.query("/api/v1/alerting/backfill", args.tenant.name(), &form).await {
            Err(error)
                if error.downcast_ref().is_some_and(ApiError::is_temporary)
                    && succeeded.elapsed() < RETRY_TIME =>
            {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            response => {
                response.with_context(|| format!("cannot backfill {name} from {}", rfc3339(start)))?
            }
        };
        let step: BackfillStep = serde_json::from_value(response.data)?;
        totals.evaluations += step.evaluations;
        totals.samples += step.samples;
        kept += step.kept;
        (next, succeeded) = (step.next.map(|seconds| (seconds * 1000.0).round() as i64), Instant::now());
    }
    progress.clear();
    if kept > 0 {
        print_stderr(&format!(
            "warning: {name}: kept {} for which some input is missing; delete those that are wrong, and repeat the backfill\n",
            pluralize(kept, "earlier result")
        ));
    }
    Ok(totals)
}
