//! A total, and the series from which it is computed.

use std::collections::BTreeSet;

use saturn_api::ApiError;
use saturn_model::{METRIC_NAME, MatchOp, Matcher, SeriesColumns};
use saturn_promql::ast::Expr;
use saturn_promql::format_value;

use super::contribution::{Contribution, Role};
use super::reader::Reader;
use super::terms::{Term, sum_query};
use super::timeline::Change;
use crate::restriction::restrict;

/// A total, with the expressions that return its series.
#[derive(Clone, Debug)]
pub(super) enum Measure {
    Sum(Vec<Term>),
    Ratio(Vec<Term>, Vec<Term>),
    Mean(Expr),
    /// The value of one of the series.
    Rank(Rank, Expr),
    /// A quantile of classic or native histograms.
    Quantile(f64, Expr),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Rank {
    Highest,
    Lowest,
    Quantile(f64),
}

impl Measure {
    pub(super) fn is_sum(&self) -> bool {
        matches!(self, Self::Sum(_))
    }

    /// For a total of native histograms, that of their numbers of observations.
    pub(super) fn of_observations(&self) -> Option<Self> {
        let [series] = self.series()[..] else { return None };
        Some(Self::Sum(vec![Term::sum_of(&format!("histogram_count({series})"))?]))
    }

    pub(super) fn total_query(&self) -> String {
        self.query(Expr::to_string)
    }

    /// The query for the total. `write` writes each expression for series, and may filter it.
    pub(super) fn query(&self, write: impl Fn(&Expr) -> String) -> String {
        let is_plain = |terms: &[Term]| matches!(terms, [only] if only.factor == 1.0);
        match self {
            Self::Sum(terms) if is_plain(terms) => terms[0].query(write),
            Self::Sum(terms) => sum_query(terms, write),
            Self::Ratio(part, whole) => {
                let dividend = sum_query(part, &write);
                let dividend = if is_plain(part) { dividend } else { format!("({dividend})") };
                if is_plain(whole) {
                    return format!("{dividend} / {}", whole[0].query(write));
                }
                format!("{dividend} / ({})", sum_query(whole, write))
            }
            Self::Mean(all) => format!("avg({})", write(all)),
            Self::Rank(Rank::Highest, all) => format!("max({})", write(all)),
            Self::Rank(Rank::Lowest, all) => format!("min({})", write(all)),
            Self::Rank(Rank::Quantile(rank), all) => {
                format!("quantile({}, {})", format_value(*rank), write(all))
            }
            Self::Quantile(rank, all) => {
                format!("histogram_quantile({}, sum by (le) ({}))", format_value(*rank), write(all))
            }
        }
    }

    /// The expressions that return the series.
    pub(super) fn series(&self) -> Vec<&Expr> {
        match self {
            Self::Sum(terms) => terms.iter().map(|term| &term.series).collect(),
            Self::Ratio(part, whole) => part.iter().chain(whole).map(|term| &term.series).collect(),
            Self::Mean(all) | Self::Rank(_, all) | Self::Quantile(_, all) => vec![all],
        }
    }

    /// The labels that tell the terms apart. They define the total, so they explain nothing.
    pub(super) fn distinguishing_labels(&self) -> BTreeSet<&str> {
        let of_term = |series| Vec::from_iter(Expr::selectors(series).into_iter().flatten());
        let matchers = Vec::from_iter(self.series().into_iter().map(of_term));
        let differs = |matcher: &&Matcher| matchers.iter().any(|term| !term.contains(matcher));
        let names = matchers.iter().flatten().copied().filter(differs).map(Matcher::name);
        names.filter(|name| *name != METRIC_NAME).collect()
    }

    /// The contribution of each series to the total before and during the change.
    pub(super) async fn contributions(
        &self,
        reader: &Reader<'_>,
        change: &Change,
    ) -> Result<Vec<Contribution>, ApiError> {
        let of_terms = |terms: &[Term], role: fn(f64) -> Role| {
            Vec::from_iter(terms.iter().map(|term| (term.amounts_query(), role(term.factor))))
        };
        let queries = match self {
            Self::Sum(terms) => of_terms(terms, Role::Summand),
            Self::Ratio(part, whole) => {
                [of_terms(part, Role::Dividend), of_terms(whole, Role::Divisor)].concat()
            }
            Self::Mean(all) => vec![(all.to_string(), Role::Averaged)],
            Self::Rank(_, all) => vec![(all.to_string(), Role::Above(change.before.midpoint(change.after)))],
            Self::Quantile(_, all) => {
                let [slow, total] = slow_observations(reader, all, change).await?;
                vec![(slow, Role::Dividend(1.0)), (total, Role::Divisor(1.0))]
            }
        };

        let mut contributions = Vec::new();
        for (query, role) in queries {
            contributions.extend(reader.contributions(&query, role, change).await?);
        }
        Ok(contributions)
    }
}

/// Quantiles do not add up, but observations above a bound do. Returns the queries for those and for all observations.
async fn slow_observations(
    reader: &Reader<'_>,
    histograms: &Expr,
    change: &Change,
) -> Result<[String; 2], ApiError> {
    let bounds = |all: &[SeriesColumns]| -> Vec<String> {
        all.iter().filter_map(|series| Some(series.labels.get("le")?.to_owned())).collect()
    };
    let bounds = reader.range(&format!("group by (le) ({histograms})"), bounds).await?;
    if bounds.is_empty() {
        let bound = format_value(change.before.midpoint(change.after));
        let total = format!("histogram_count({histograms})");
        return Ok([format!("{total} * histogram_fraction({bound}, +Inf, {histograms})"), total]);
    }

    let number = |text: &str| text.parse().unwrap_or(f64::NAN);
    let finite =
        Vec::from_iter(bounds.iter().map(|text| number(text)).filter(|bound: &f64| bound.is_finite()));
    let lowest = finite.iter().copied().fold(f64::INFINITY, f64::min);
    let bound =
        finite.into_iter().filter(|bound| *bound < change.before.max(change.after)).fold(lowest, f64::max);

    // Clients write the same bound as `1` or as `1.0`.
    let bucket = |bound: f64| {
        let spellings = bounds.iter().filter(|text| number(text) == bound);
        let pattern =
            Vec::from_iter(spellings.map(|text| text.replace('.', r"\.").replace('+', r"\+"))).join("|");
        let matcher = Matcher::new("le", MatchOp::Regex, &pattern)
            .map_err(|error| ApiError::execution(error.to_string()))?;
        let mut bucket = histograms.clone();
        restrict(&mut bucket, &matcher);
        Ok::<_, ApiError>(format!("sum without (le) ({bucket})"))
    };
    let total = bucket(f64::INFINITY)?;
    Ok([format!("{total} - {}", bucket(bound)?), total])
}
