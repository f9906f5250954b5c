//! Query tracing with `trace=1`: the spans of a query on all nodes, as a tree in the format of
//! VictoriaMetrics.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use saturn_api::{ApiError, Params, TraceSpan};
use saturn_cluster::{Cluster, spans};
use saturn_proto::peer;
use tracing::Span;

/// The trace of a query that asked for one.
pub(crate) struct Trace {
    pub(crate) span: Span,
    begun: Instant,
}

impl Trace {
    pub(crate) fn if_wanted(params: &Params) -> Result<Option<Self>, ApiError> {
        Ok(params.flag("trace")?.then(|| Self { span: spans::begin("query"), begun: Instant::now() }))
    }

    /// Builds the tree of the spans that have ended.
    pub(crate) async fn tree(self, cluster: &Cluster) -> TraceSpan {
        let took = self.begun.elapsed();
        let (trace, id) = spans::ids(&self.span);
        tree(&format!("{}: query", cluster.id()), id, took, cluster.spans(trace).await)
    }
}

fn tree(text: &str, root: u64, took: Duration, mut spans: Vec<peer::Span>) -> TraceSpan {
    spans.sort_by_key(|span| span.start_us);
    let mut by_parent: HashMap<u64, Vec<&peer::Span>> = HashMap::new();
    for span in &spans {
        by_parent.entry(span.parent).or_default().push(span);
    }
    // Children are removed from the map, so that a span cannot be its own descendant.
    subtree(text, took.as_secs_f64() * 1000.0, by_parent.remove(&root), &mut by_parent)
}

fn subtree(
    text: &str,
    ms: f64,
    own: Option<Vec<&peer::Span>>,
    by_parent: &mut HashMap<u64, Vec<&peer::Span>>,
) -> TraceSpan {
    let children = own
        .into_iter()
        .flatten()
        .map(|span| {
            let own = by_parent.remove(&span.id);
            subtree(&span.text, span.duration_us as f64 / 1000.0, own, by_parent)
        })
        .collect();
    TraceSpan { duration_msec: ms, message: text.to_owned(), children }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spans_form_a_tree_in_start_order() {
        let span = |id, parent, start_us| peer::Span {
            id,
            parent,
            text: format!("n{id}"),
            start_us,
            duration_us: 1500,
        };
        let spans = vec![span(4, 2, 9), span(3, 1, 8), span(2, 1, 5), span(9, 9, 0), span(8, 7, 0)];
        let whole = tree("a: query", 1, Duration::from_millis(20), spans);
        let leaf = |text: &str| json!({"duration_msec": 1.5, "message": text});
        let expected = json!({"duration_msec": 20.0, "message": "a: query", "children": [
            {"duration_msec": 1.5, "message": "n2", "children": [leaf("n4")]}, leaf("n3")]});
        assert_eq!(json!(whole), expected);
    }
}
