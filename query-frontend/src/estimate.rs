//! What a query is going to read: an estimate from the index, without a look at samples.
//!
//! People ask for it (`saturnctl query explain`). The frontend does, too, if memory is short: a query that does not fit beside others
//! waits until it runs alone.

use saturn_model::{Estimate, Matcher, TimestampMs};
use saturn_promql::ast::Expr;
use saturn_promql::{DataRequest, EvalParams, data_requests};

use crate::QueryError;
use crate::fetch::selections;
use crate::frontend::{Frontend, QueryRequest, SeriesSource, params, parse};

/// While so little of the memory is taken, nobody estimates: a part of all.
const FREE_PART: usize = 4;

/// What a query is going to read.
#[derive(Clone, Debug)]
pub struct Plan {
    /// One for each selector and tenant.
    pub reads: Vec<PlannedRead>,
    /// How long it is going to take, in seconds, at the pace of the latest queries. `None`: there were none.
    pub seconds: Option<f64>,
}

/// What a selector is going to read.
#[derive(Clone, Debug)]
pub struct PlannedRead {
    /// As PromQL writes it.
    pub selector: String,
    /// The first and the last time of its samples.
    pub range: (TimestampMs, TimestampMs),
    /// How much that is.
    pub estimate: Estimate,
    /// What the query holds of it. Nothing of a selector that is aggregated while it is read.
    pub bytes: u64,
}

impl<S: SeriesSource> Frontend<S> {
    /// Estimates what a query is going to read.
    ///
    /// # Errors
    /// If the query is wrong, or this node has no data to judge by.
    pub async fn explain(&self, request: &QueryRequest) -> Result<Plan, QueryError> {
        let (params, expr) = (params(request)?, parse(request)?);
        let _turn = self.turn(&request.asker).await?;
        let reads = self.plan(request, (&expr, &params)).await.ok_or_else(|| {
            QueryError::Unavailable(
                "this node has none of the tenant's shards, or cannot read them: ask another one".into(),
            )
        })?;
        let samples: u64 = reads.iter().map(|read| read.estimate.samples).sum();
        let seconds = self.journal.seconds_per_sample().map(|pace| pace * samples as f64);
        Ok(Plan { reads, seconds })
    }

    /// Whether a query does not fit into what others have left of the memory.
    pub(crate) async fn is_too_much_now(&self, request: &QueryRequest, query: (&Expr, &EvalParams)) -> bool {
        let (taken, max) = (self.memory.taken(), self.memory.bytes_max());
        if taken <= max / FREE_PART {
            return false;
        }
        let reads = self.plan(request, query).await.unwrap_or_default();
        let bytes: u64 = reads.iter().map(|read| read.bytes).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX) > max.saturating_sub(taken)
    }

    async fn plan(
        &self,
        request: &QueryRequest,
        (expr, params): (&Expr, &EvalParams),
    ) -> Option<Vec<PlannedRead>> {
        let mut reads = Vec::new();
        for data in data_requests(expr, params) {
            for selection in selections(request, data.selector()) {
                let (selector, range) = (written(&selection.matchers), (selection.start, selection.end));
                let estimate = self.source.estimate(selection).await?;
                let bytes = match &data {
                    DataRequest::Aggregate(_) => 0,
                    DataRequest::Series(_) => estimate.bytes(),
                };
                reads.push(PlannedRead { selector, range, estimate, bytes });
            }
        }
        Some(reads)
    }
}

fn written(matchers: &[Matcher]) -> String {
    let each: Vec<String> = matchers.iter().map(|matcher| format!("{matcher:?}")).collect();
    format!("{{{}}}", each.join(", "))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use prometheus_client::registry::Registry;
    use saturn_model::{Limits, Memory, Selection, TenantId};
    use saturn_promql::{PartialGroups, SelectorAggregate};

    use super::*;
    use crate::{
        Asker, Detail, EarlierAnswers, FetchError, Fetched, LabelFilters, QueryTime, Settings, Within,
    };

    /// Has nothing, but seems to have so many samples. Counts reads.
    struct Source(u64, AtomicUsize);

    impl SeriesSource for Source {
        type Moment = ();

        async fn begin(&self, _: &[TenantId], _: Option<&()>) -> ((), Option<TimestampMs>) {
            ((), None)
        }

        fn is_known((): &()) -> bool {
            false
        }

        async fn select(&self, _: Selection, _: usize, _: Within<'_, ()>) -> Result<Fetched, FetchError> {
            self.1.fetch_add(1, Ordering::SeqCst);
            Ok(Fetched::default())
        }

        async fn estimate(&self, _: Selection) -> Option<Estimate> {
            Some(Estimate { series: 1, samples: self.0 })
        }

        async fn aggregate(
            &self,
            _: Selection,
            _: &SelectorAggregate,
            _: usize,
            _: Within<'_, ()>,
        ) -> Result<Option<PartialGroups>, FetchError> {
            Ok(None)
        }
    }

    /// How often the source was read while others held most of the memory, and after that.
    async fn reads(samples: u64) -> (usize, usize) {
        let (memory, source) = (Memory::new(1_000_000), Arc::new(Source(samples, AtomicUsize::new(0))));
        let frontend =
            Frontend::new(Arc::clone(&source), Settings::default(), &memory, &mut Registry::default());
        let others = memory.take(600_000).expect("fits");
        let asker = Asker {
            tenants: vec![TenantId::new("a").expect("valid")],
            limits: Limits::default(),
            is_critical: false,
            by: String::new(),
        };
        let request = QueryRequest {
            asker,
            text: "up".into(),
            time: QueryTime::Instant(TimestampMs(0)),
            timeout: None,
            lookback_ms: None,
            answers: EarlierAnswers::Ignored,
            age_max: Duration::ZERO,
            detail: Detail::Enough,
            filters: LabelFilters::default(),
        };
        let end_others = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            drop(others);
            source.1.load(Ordering::SeqCst)
        };
        let (answer, before) = tokio::join!(frontend.query(request), end_others);
        answer.expect("an answer");
        (before, source.1.load(Ordering::SeqCst))
    }

    #[tokio::test]
    async fn what_does_not_fit_beside_others_waits_without_beginning() {
        assert_eq!(reads(100).await, (1, 1));
        assert_eq!(reads(100_000).await, (0, 1));
    }
}
