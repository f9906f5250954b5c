//! Tests request tracing: query traces in responses, and the export of all nodes' spans to a collector.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value as Attribute;
use parking_lot::Mutex;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, eventually, now_ms};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

/// Span names by trace and node.
type CollectedSpans = Arc<Mutex<BTreeMap<(String, String), BTreeSet<String>>>>;

/// Minimal OpenTelemetry trace collector.
struct Collector(CollectedSpans);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for resource in request.into_inner().resource_spans {
            let about = resource.resource.unwrap_or_default().attributes;
            let instance = about.into_iter().find(|attribute| attribute.key == "service.instance.id");
            let node = match instance.and_then(|instance| instance.value?.value) {
                Some(Attribute::StringValue(node)) => node,
                other => return Err(Status::invalid_argument(format!("the node is {other:?}"))),
            };
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let trace = span.trace_id.iter().map(|byte| format!("{byte:02x}")).collect();
                self.0.lock().entry((trace, node.clone())).or_default().insert(span.name);
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

async fn write(endpoint: &Endpoint) -> Result<()> {
    let series: Vec<Series> = (0..100)
        .map(|i| Series::new(&[("__name__", "m"), ("i", &i.to_string())], &[(now_ms(), 1.0)]))
        .collect();
    let response = endpoint.write(&series).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

/// Collects all messages of a trace.
fn collect_messages(trace: &Value, into: &mut Vec<String>) {
    into.extend(trace["message"].as_str().map(str::to_owned));
    trace["children"].as_array().into_iter().flatten().for_each(|part| collect_messages(part, into));
}

#[tokio::test]
async fn query_trace_shows_where_time_was_spent() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let endpoint = cluster.endpoint(0, "demo");
    write(&endpoint).await?;
    let query = [("query", "count(m) + count(max_over_time(m[1m:5s]))"), ("trace", "1")];
    eventually("another node has told its spans", Duration::from_secs(10), async || {
        let response = endpoint.get("/api/v1/query", &query).await?;
        ensure!(response.status == 200, "{response:?}");
        let answer: Value = serde_json::from_str(&response.text)?;
        ensure!(answer["data"]["result"][0]["value"][1] == "200", "{}", response.text);
        let mut found = Vec::new();
        collect_messages(&answer["trace"], &mut found);
        let has = |text: &str| found.iter().any(|found| found.contains(text));
        ensure!(has("node-1: query") && has("node-1: evaluate"), "{found:?}");
        ensure!(has(r#"node-1: read selector=[__name__="m"]"#) && has("node-1: ask node=node-"), "{found:?}");
        Ok((has("node-2: ") || has("node-3: ")).then_some(()))
    })
    .await?;
    let response = endpoint.get("/api/v1/query", &query[..1]).await?;
    ensure!(!response.text.contains("trace"), "nobody asked: {}", response.text);
    let response = endpoint.get("/api/v1/query", &[query[0], ("trace", "maybe")]).await?;
    ensure!(response.status == 400 && response.text.contains("trace"), "{response:?}");
    cluster.finish().await
}

#[tokio::test]
async fn a_collector_gets_the_spans_of_requests_that_are_traced() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = format!("--tracing.endpoint=http://{}", listener.local_addr()?);
    let collected = CollectedSpans::default();
    let collector = TraceServiceServer::new(Collector(Arc::clone(&collected)));
    let server = tonic::transport::Server::builder().add_service(collector);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let options = ClusterOptions { nodes: 3, extra_args: vec![endpoint], ..ClusterOptions::default() };
    let cluster = Cluster::start_with(options).await?;
    let endpoint = cluster.endpoint(0, "demo");
    write(&endpoint).await?;

    let trace = |number: u32| format!("{number:032x}");
    let send = async |method: &str, path: &str, number: u32| {
        let parent = format!("00-{}-00000000000000ab-01", trace(number));
        endpoint.send(endpoint.request(method, path)?.header("traceparent", parent)).await
    };
    let response = send("GET", "/api/v1/query?query=max_over_time(m[1m:5s])", 1).await?;
    ensure!(response.status == 200, "{response:?}");
    let response = send("GET", "/api/v1/labels", 2).await?;
    ensure!(response.status == 200, "{response:?}");
    eventually("the collector has the spans of several nodes", Duration::from_secs(20), async || {
        let collected = collected.lock().clone();
        let of = |number: u32, name: &str| {
            let is_wanted = |((id, _), names): &(&(String, String), &BTreeSet<String>)| {
                *id == trace(number) && names.contains(name)
            };
            collected.iter().filter(is_wanted).count()
        };
        let is_complete =
            of(1, "GET /api/v1/query") == 1 && of(1, "evaluate") == 1 && of(1, "Comparisons") > 0;
        Ok((is_complete && of(2, "GET /api/v1/labels") == 1 && of(2, "Comparisons") > 0).then_some(()))
    })
    .await?;
    let traces: BTreeSet<String> = collected.lock().keys().map(|(trace, _)| trace.clone()).collect();
    ensure!(traces == BTreeSet::from([trace(1), trace(2)]), "others are traced, too: {traces:?}");
    cluster.finish().await
}
