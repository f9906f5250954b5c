//! The total cost of each query, by hour, for the last day.

use std::collections::{HashMap, HashSet, VecDeque};

use saturn_proto::report::{QueryCost, QueryCostReport, QueryCostsReport};

const HOUR_MS: i64 = 3_600_000;
/// Number of hours that are kept before the current one.
const HOURS_MAX: i64 = 24;
/// Maximum number of queries of the current hour. At that number, the half that ranks lowest is discarded.
const CURRENT_MAX: usize = 2000;
/// Maximum number of queries of an earlier hour.
const EARLIER_MAX: usize = 400;

/// The tenants and the text.
type QueryKey = (Vec<String>, String);

/// The hours in which queries have ended, the oldest first.
#[derive(Default)]
pub(super) struct QueryCosts(VecDeque<Hour>);

struct Hour {
    /// Hours since the Unix epoch.
    number: i64,
    /// The values have no tenants and no text.
    queries: HashMap<QueryKey, QueryCostReport>,
    is_pruned: bool,
}

impl Hour {
    /// Keeps at most `count` queries: the most expensive ones by each measure.
    fn prune(&mut self, count: usize) {
        if self.queries.len() <= count {
            return;
        }

        let mut all = Vec::from_iter(self.queries.drain().enumerate());
        let (share, mut kept) = (count / QueryCost::ALL.len(), HashSet::new());
        for cost in QueryCost::ALL {
            all.select_nth_unstable_by(share, |(_, (_, a)), (_, (_, b))| cost.of(b).total_cmp(&cost.of(a)));
            kept.extend(all[..share].iter().map(|(index, _)| *index));
        }

        self.queries =
            all.into_iter().filter(|(index, _)| kept.contains(index)).map(|(_, query)| query).collect();
        self.is_pruned = true;
    }
}

impl QueryCosts {
    /// Adds one run of a query.
    pub(super) fn add(&mut self, mut run: QueryCostReport, now_ms: i64) {
        let hour = self.current(now_ms / HOUR_MS);
        let key = (std::mem::take(&mut run.tenants), std::mem::take(&mut run.query));
        if let Some(total) = hour.queries.get_mut(&key) {
            return total.add(&run);
        }

        if hour.queries.len() >= CURRENT_MAX {
            hour.prune(CURRENT_MAX / 2);
        }
        hour.queries.insert(key, run);
    }

    fn current(&mut self, number: i64) -> &mut Hour {
        if self.0.back().is_none_or(|last| last.number != number) {
            if let Some(last) = self.0.back_mut() {
                last.prune(EARLIER_MAX);
            }
            // The clock may have been set back.
            self.0.retain(|hour| (number - HOURS_MAX..number).contains(&hour.number));
            self.0.push_back(Hour { number, queries: HashMap::new(), is_pruned: false });
        }
        self.0.back_mut().expect("the current hour exists")
    }

    /// The totals since the beginning of the hour of `start_ms`, in no order.
    pub(super) fn since(&self, start_ms: i64, tenant: Option<&str>) -> QueryCostsReport {
        let mut report = QueryCostsReport::default();
        let mut totals: HashMap<&QueryKey, QueryCostReport> = HashMap::new();
        let is_wanted =
            |(tenants, _): &QueryKey| tenant.is_none_or(|wanted| tenants.iter().any(|own| own == wanted));
        for hour in self.0.iter().filter(|hour| hour.number >= start_ms / HOUR_MS) {
            report.is_approximate |= hour.is_pruned;
            for (key, cost) in hour.queries.iter().filter(|(key, _)| is_wanted(key)) {
                totals.entry(key).and_modify(|total| total.add(cost)).or_insert_with(|| cost.clone());
            }
        }

        for ((tenants, query), total) in totals {
            report.queries.push(QueryCostReport { tenants: tenants.clone(), query: query.clone(), ..total });
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(tenant: &str, query: &str, seconds: f64) -> QueryCostReport {
        let (tenants, query) = (vec![tenant.to_owned()], query.to_owned());
        QueryCostReport {
            tenants,
            query,
            count: 1,
            seconds,
            seconds_max: seconds,
            ..QueryCostReport::default()
        }
    }

    #[test]
    fn runs_add_up_by_tenant_and_text_for_a_day() {
        let mut costs = QueryCosts::default();
        for (tenant, seconds, hour) in [("a", 1.0, 0), ("a", 2.0, 1), ("a", 4.0, 1), ("b", 8.0, 1)] {
            costs.add(run(tenant, "up", seconds), hour * HOUR_MS);
        }
        let totals = |costs: &QueryCosts, start_ms| {
            let queries = costs.since(start_ms, Some("a")).queries;
            Vec::from_iter(queries.iter().map(|query| (query.count, query.seconds, query.seconds_max)))
        };
        assert_eq!(totals(&costs, 0), [(3, 7.0, 4.0)]);
        assert_eq!(totals(&costs, HOUR_MS + 1), [(2, 6.0, 4.0)]);
        assert!(!costs.since(0, None).is_approximate);

        costs.add(run("b", "up", 1.0), 25 * HOUR_MS);
        assert_eq!(totals(&costs, 0), [(2, 6.0, 4.0)]);
    }

    #[test]
    fn many_cheap_queries_displace_no_expensive_one() {
        let mut costs = QueryCosts::default();
        costs.add(run("a", "slow", 9.0), 0);
        costs.add(QueryCostReport { peak_samples: 9, ..run("a", "large", 0.0) }, 0);
        costs.add(QueryCostReport { samples: 9, ..run("a", "wide", 0.0) }, 0);
        costs.add(QueryCostReport { count: 9, ..run("a", "frequent", 0.0) }, 0);
        for at in 0..10_000 {
            costs.add(run("b", &format!("vector({at})"), 0.1), at * 400);
        }

        let all = costs.since(0, None);
        assert!(all.is_approximate && all.queries.len() <= CURRENT_MAX + EARLIER_MAX);
        assert_eq!(costs.since(0, Some("a")).queries.len(), 4);
    }
}
