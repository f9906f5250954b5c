//! Collects the spans of a traced request from all nodes.

use std::time::Duration;

use futures::future::join_all;
use opentelemetry::trace::TraceId;
use saturn_proto::peer;

use crate::handle::Cluster;
use crate::peers::spans;

/// How long another node may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Returns the spans that all nodes have buffered for a trace, each with its node's name. Nodes that do
    /// not respond are skipped.
    pub async fn spans(&self, trace: TraceId) -> Vec<peer::Span> {
        let named = |node: &str, spans: Vec<peer::Span>| -> Vec<peer::Span> {
            spans
                .into_iter()
                .map(|span| peer::Span { text: format!("{node}: {}", span.text), ..span })
                .collect()
        };
        let own = named(self.id().as_str(), spans::buffered(&trace.to_bytes()));
        let Ok(serving) = self.serving() else { return own };
        let placement = serving.leader_client.placement.load();
        let control = serving.leader_client.groups.control();
        let others = placement.members.iter().filter(|member| member.id != *self.id());
        let calls = others.map(async |member| {
            let request = peer::SpansRequest {
                cluster: placement.cluster.0.as_bytes().to_vec().into(),
                trace: trace.to_bytes().to_vec().into(),
            };
            let mut client = control.client(&member.id).ok()?;
            let reply = tokio::time::timeout(RESPONSE_TIMEOUT, client.spans(request)).await.ok()?.ok()?;
            Some(named(member.id.as_str(), reply.into_inner().spans))
        });
        let others = join_all(calls).await;
        own.into_iter().chain(others.into_iter().flatten().flatten()).collect()
    }
}
