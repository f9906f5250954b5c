//! `saturn-bench`: all benchmarks as subcommands of one binary, which links faster than one binary each.
//! `make bench NAME=help` lists them.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool talks to its terminal")]

mod agent;
mod aggregation;
mod alerts;
mod archive;
mod churn;
mod compare;
mod credentials;
mod derived;
mod encryption;
mod history;
mod import;
mod ingest;
mod kubernetes;
mod labels;
mod latency;
mod migration;
mod namespaces;
mod node;
mod promql;
mod protocols;
mod queries;
mod query_set;
mod regions;
mod restart;
mod ring;
mod rules;
mod scale;
mod soak;
mod storage;
mod summary;
mod tenants;
mod traffic;
mod usage;
mod viewers;
mod years;

use clap::Parser;

/// Saturn's benchmarks.
#[derive(Parser)]
enum Benchmark {
    /// CPU and memory of the agent, compared with vmagent and node_exporter.
    Agent(agent::Options),
    /// Memory, disk and CPU of aggregating series, compared with storing them.
    Aggregation(aggregation::Options),
    /// Time from a sample to its notification while dashboards saturate the query path.
    Alerts(alerts::Options),
    /// Memory and bytes that a late sample in an archived day costs.
    Archive(archive::Options),
    /// Memory usage under series churn.
    Churn(churn::Options),
    /// Ingestion and queries, compared with another build of Saturn.
    Compare(compare::Options),
    /// CPU time of authentication.
    Credentials(credentials::Options),
    /// CPU time of SLOs and aggregates, and of their recomputation.
    Derived(derived::Options),
    /// CPU time and disk usage with encryption at rest, compared with none.
    Encryption(encryption::Options),
    /// CPU time and duration of writing a year of history, compared with VictoriaMetrics.
    History(history::Options),
    /// Samples per second, CPU and bytes per sample.
    Ingest(ingest::Options),
    /// CPU time and memory of Kubernetes dashboards and rules, compared with VictoriaMetrics.
    Kubernetes(kubernetes::Options),
    /// Latency of a label listing over a month of series churn.
    Labels(labels::Options),
    /// The limits of the latencies that black-box tests measure.
    Latency,
    /// CPU time and memory of a block import, compared with another build.
    Import(import::Options),
    /// A migration from Prometheus and VictoriaMetrics with faults, and its effect on live writes.
    Migration(migration::Options),
    /// CPU time of a tenant for each of 100 namespaces, compared with one tenant.
    Namespaces(namespaces::Options),
    /// One node with ten million series, compared with one million.
    Node(node::Options),
    /// Speed of PromQL evaluation, compared with Prometheus.
    Promql(promql::Options),
    /// Latency of dashboards and listings, compared with VictoriaMetrics.
    Queries(queries::Options),
    /// Lag and cost of a standby region, and latency of queries across regions.
    Regions(regions::Options),
    /// Time to start after a clean stop and after a crash.
    Restart(restart::Options),
    /// Idle cost of many shards, and time to elect new leaders.
    Ring(ring::Options),
    /// CPU time of rules, compared with Prometheus and vmalert.
    Rules(rules::Options),
    /// Cost of writes and small queries in clusters of 3 to 48 nodes.
    Scale(scale::Options),
    /// CPU time of a sample in each protocol.
    Senders,
    /// A long run under load, with results compared with a model.
    Soak(soak::Options),
    /// CPU, disk and memory of samples, compared with Prometheus and VictoriaMetrics.
    Storage(storage::Options),
    /// The README's figures, compared with VictoriaMetrics.
    Summary(summary::Options),
    /// Three nodes with 10,000 tenants, 100,000 API keys and 250,000 agents.
    Tenants(tenants::Options),
    /// Bytes between three replicas for each sample.
    Traffic(traffic::Options),
    /// CPU time of usage by label, and latency of its monthly report.
    Usage(usage::Options),
    /// Latency of a dashboard with many viewers, compared with VictoriaMetrics.
    Viewers(viewers::Options),
    /// Latency of dashboards of up to a year, compared with VictoriaMetrics.
    Years(years::Options),
}

fn main() -> anyhow::Result<()> {
    match Benchmark::parse() {
        Benchmark::Agent(options) => agent::execute(options),
        Benchmark::Aggregation(options) => aggregation::execute(options),
        Benchmark::Alerts(options) => alerts::execute(options),
        Benchmark::Archive(options) => archive::execute(options),
        Benchmark::Churn(options) => churn::execute(options),
        Benchmark::Compare(options) => compare::execute(options),
        Benchmark::Credentials(options) => credentials::execute(options),
        Benchmark::Derived(options) => derived::execute(options),
        Benchmark::Encryption(options) => encryption::execute(options),
        Benchmark::History(options) => history::execute(options),
        Benchmark::Ingest(options) => ingest::execute(options),
        Benchmark::Kubernetes(options) => kubernetes::execute(options),
        Benchmark::Labels(options) => labels::execute(options),
        Benchmark::Latency => latency::execute(),
        Benchmark::Import(options) => import::execute(options),
        Benchmark::Migration(options) => migration::execute(options),
        Benchmark::Namespaces(options) => namespaces::execute(options),
        Benchmark::Node(options) => node::execute(options),
        Benchmark::Promql(options) => promql::execute(options),
        Benchmark::Queries(options) => queries::execute(options),
        Benchmark::Regions(options) => regions::execute(options),
        Benchmark::Restart(options) => restart::execute(options),
        Benchmark::Ring(options) => ring::execute(options),
        Benchmark::Rules(options) => rules::execute(options),
        Benchmark::Scale(options) => scale::execute(options),
        Benchmark::Senders => protocols::execute(),
        Benchmark::Soak(options) => soak::execute(options),
        Benchmark::Storage(options) => storage::execute(options),
        Benchmark::Summary(options) => summary::execute(options),
        Benchmark::Tenants(options) => tenants::execute(options),
        Benchmark::Traffic(options) => traffic::execute(options),
        Benchmark::Usage(options) => usage::execute(options),
        Benchmark::Viewers(options) => viewers::execute(options),
        Benchmark::Years(options) => years::execute(options),
    }
}
