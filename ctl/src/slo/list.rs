//! `saturnctl slo ls`: the state of all SLOs now, or their attainment in a month.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::Args;
use saturn_promql::format_duration;
use serde::Deserialize;

use super::PATH;
use crate::api::{ApiClient, TenantArg};
use crate::month::{MonthArgs, OTHER_PERIOD};
use crate::terminal::csv::{self, CsvRow};
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::table::format_table;
use crate::time;

const INVALID_DATA: &str = "in the last hour, the errors are negative, exceed the total, have other labels than the total, or \
                            subtract a series that does not exist: run both queries to check them";
/// Stands for the series of an SLO that has had no events.
static NO_SERIES: SeriesStatus = SeriesStatus {
    firing: None,
    labels: BTreeMap::new(),
    attainment: None,
    budget_remaining: None,
    coverage: None,
    burn_rate: None,
};

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    month: MonthArgs,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SloStatus {
    service: String,
    name: String,
    objective: f64,
    period_seconds: i64,
    period_start: Option<i64>,
    #[serde(default)]
    state: String,
    series: Vec<SeriesStatus>,
    firing: Vec<String>,
    backfilled: Option<f64>,
    error: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SeriesStatus {
    firing: Option<Vec<String>>,
    labels: BTreeMap<String, String>,
    attainment: Option<f64>,
    budget_remaining: Option<f64>,
    coverage: Option<f64>,
    burn_rate: Option<f64>,
}

/// One series of an SLO.
struct Row<'a> {
    slo: &'a SloStatus,
    series: &'a SeriesStatus,
}

impl Row<'_> {
    fn labels(&self) -> String {
        Vec::from_iter(self.series.labels.iter().map(|(name, value)| format!("{name}={value:?}"))).join(", ")
    }

    /// The name, objective, attainment and remaining budget.
    fn cells(&self) -> [String; 4] {
        let Self { slo, series } = self;
        let id = format!("{}/{}", slo.service, slo.name);
        let labels = self.labels();
        [
            if labels.is_empty() { id } else { format!("{id}{{{labels}}}") },
            format!("{}%", (slo.objective * 1e10).round() / 1e8),
            number(series.attainment, |ratio| format!("{:.3}%", ratio * 100.0)),
            number(series.budget_remaining, |ratio| format!("{:.1}%", ratio * 100.0)),
        ]
    }

    fn cells_with_coverage(&self) -> Vec<String> {
        let coverage = number(self.series.coverage, |ratio| format!("{:.1}%", ratio * 100.0));
        self.cells().into_iter().chain([coverage]).collect()
    }

    fn cells_with_state(&self) -> Vec<String> {
        let Self { slo, series } = self;
        let [name, objective, attainment, budget] = self.cells();
        let period =
            format_duration(slo.period_seconds * 1000) + slo.period_start.map_or("", |_| " (calendar)");
        let burn_rate = number(series.burn_rate, |rate| format!("{rate:.1}"));
        let state = state(slo, series.firing.as_ref().unwrap_or(&slo.firing));
        vec![name, objective, period, attainment, budget, burn_rate, state]
    }

    fn csv(self) -> CsvRow {
        let Self { slo, series } = self;
        CsvRow {
            texts: vec![slo.service.clone(), slo.name.clone(), self.labels()],
            numbers: vec![
                Some((slo.objective * 1e10).round() / 1e10),
                series.attainment,
                series.budget_remaining,
                series.coverage,
            ],
        }
    }
}

fn number(value: Option<f64>, format: fn(f64) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), format)
}

/// The state of a series of an SLO whose alerts of these severities fire.
fn state(slo: &SloStatus, firing: &[String]) -> String {
    match slo.backfilled {
        _ if slo.error.is_some() => "error".to_owned(),
        _ if slo.state == "invalid_data" => "invalid data".to_owned(),
        _ if !firing.is_empty() && slo.state != "no_data" => format!("firing: {}", firing.join(", ")),
        Some(done) if done < 1.0 => format!("backfilling, {:.0}%", done * 100.0),
        _ if slo.series.is_empty() => "no events".to_owned(),
        _ if slo.state == "no_data" => "no data".to_owned(),
        _ => "ok".to_owned(),
    }
}

fn rows(slos: &[SloStatus]) -> impl Iterator<Item = Row<'_>> {
    slos.iter().flat_map(|slo| {
        let all = slo.series.iter().chain(slo.series.is_empty().then_some(&NO_SERIES));
        all.map(move |series| Row { slo, series })
    })
}

fn problems(slos: &[SloStatus]) -> String {
    let of_slo = |slo: &SloStatus| {
        let invalid = (slo.state == "invalid_data").then(|| INVALID_DATA.to_owned());
        let all = invalid.into_iter().chain(slo.error.as_deref().map(escape::line));
        String::from_iter(all.map(|problem| format!("\n{}/{}: {problem}\n", slo.service, slo.name)))
    };
    slos.iter().map(of_slo).collect()
}

fn describe(slos: &[SloStatus], is_month: bool) -> String {
    let table = if is_month {
        let header = ["SLO", "OBJECTIVE", "ATTAINMENT", "BUDGET LEFT", "HOURS WITH DATA"];
        format_table(&header, &Vec::from_iter(rows(slos).map(|row| row.cells_with_coverage())))
    } else {
        let header = ["SLO", "OBJECTIVE", "PERIOD", "ATTAINMENT", "BUDGET LEFT", "BURN RATE (1H)", "STATE"];
        format_table(&header, &Vec::from_iter(rows(slos).map(|row| row.cells_with_state())))
    };
    table + &problems(slos)
}

pub(super) async fn run(api: &ApiClient, args: &ListArgs, output: Output) -> anyhow::Result<Exit> {
    let month = args.month.bounds_ms(time::now_ms())?;
    let range =
        month.map(|(start, end)| [("since", time::unix_seconds(start)), ("time", time::unix_seconds(end))]);
    let parameters = Vec::from_iter(range.into_iter().flatten());
    let json = api.get(PATH, args.tenant.name(), &parameters).await?.data["slos"].take();
    let slos: Vec<SloStatus> = serde_json::from_value(json.clone())?;
    if let Some((start_ms, _)) = month {
        ensure!(slos.iter().all(|slo| slo.period_start == Some(start_ms / 1000)), OTHER_PERIOD);
    }

    if output == Output::Csv {
        let header = ["service", "slo", "labels", "objective", "attainment", "budget_left", "coverage"];
        csv::print(&header, rows(&slos).map(Row::csv))?;
        print_stderr(&problems(&slos));
    } else {
        output.print(&json, |_| describe(&slos, month.is_some()))?;
    }

    // A script must not take a failed query for a month without events.
    let lacks_figures = slos.iter().any(|slo| slo.error.is_some() && slo.series.is_empty());
    Ok(if month.is_some() && lacks_figures { Exit::Incomplete } else { Exit::Success })
}
