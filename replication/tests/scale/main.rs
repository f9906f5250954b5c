//! The cost model of large clusters, and their simulation in virtual time.
//!
//! Placement, write combining, quorums and read planning are production code. The replicas only spend the model's
//! CPU time, so the results say nothing about locks, disks or real networks.

mod model;
mod replicas;
mod simulation;

use std::time::Duration;

use model::Deployment;
use simulation::{Outcome, Simulation};

/// Each node has 16 cores and 32 GiB.
const REFERENCE: Deployment = Deployment { nodes: 30, shards: 256, series: 100e6 };
const WRITE_P99_MAX: Duration = Duration::from_millis(100);
const QUERY_P99_MAX: Duration = Duration::from_millis(200);

/// Runs a deployment while it is healthy, without a zone, and through a rolling restart.
#[expect(clippy::print_stdout, reason = "`make long NAME=scale` shows the outcomes")]
async fn simulate(deployment: Deployment, period: Duration) -> [Outcome; 3] {
    let simulation = Simulation::new(deployment);
    let healthy = simulation.run(period).await;
    simulation.set_zone_up(0, false);
    let without_zone = simulation.run(period).await;
    simulation.set_zone_up(0, true);
    let outcomes = [healthy, without_zone, simulation.restart_all().await];
    for (name, outcome) in ["healthy", "one zone down", "rolling restart"].iter().zip(&outcomes) {
        println!("{} nodes, {name}: {outcome:.0?}", deployment.nodes);
    }
    outcomes
}

#[tokio::test(start_paused = true)]
async fn the_reference_cluster_needs_a_third_of_its_cores_and_half_of_its_memory() {
    let outcomes = simulate(REFERENCE, Duration::from_secs(2)).await;
    let (simulated, computed) = (outcomes[0].cores, REFERENCE.cores());
    assert!(
        simulated.max(computed) <= 160.0 && REFERENCE.memory_per_node() <= 16.0,
        "{simulated} and {computed} cores"
    );
    assert!((simulated / computed - 1.0).abs() <= 0.2, "{simulated} cores, but the formula gives {computed}");
    for outcome in outcomes {
        assert!(outcome.write_p99 <= WRITE_P99_MAX && outcome.query_p99 <= QUERY_P99_MAX, "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_nodes_lose_nothing_without_a_zone_and_in_a_rolling_restart() {
    let outcomes =
        simulate(Deployment { nodes: 1000, shards: 2048, ..REFERENCE }, Duration::from_secs(2)).await;
    assert!(outcomes.iter().all(|outcome| outcome.cores < 1000.0 * replicas::CORES), "{outcomes:?}");
}

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("../{path}")).expect("the file exists")
}

#[test]
fn the_capacity_table_follows_from_the_model() {
    let rows =
        [(3, 64, 1e6), (6, 64, 10e6), (12, 128, 30e6), (30, 256, 100e6)].map(|(nodes, shards, series)| {
            let deployment = Deployment { nodes, shards, series };
            let ((cores, memory), disk) = (deployment.node_size(), deployment.disk_per_node() / 1000.0);
            let [millions, cores, memory] = [series / 1e6, cores.max(2.0), memory].map(f64::ceil);
            format!("| {millions} million | {nodes} | {shards} | {cores} | {memory} GiB | {disk} TB |\n")
        });
    assert!(
        read("docs/operate/capacity-planning.md").contains(&rows.concat()),
        "the table must be:\n{}",
        rows.concat()
    );
}

#[test]
fn the_presets_of_the_chart_follow_from_the_model() {
    let presets = [("small", 100e3), ("medium", 1e6), ("large", 5e6)].map(|(name, series)| {
        let deployment = Deployment { nodes: 3, shards: 64, series };
        let ((cores, memory), disk) = (deployment.node_size(), deployment.disk_per_node());
        let (millicores, memory) = ((cores * 4.0).ceil() * 250.0, memory.ceil());
        let size = if disk < 1000.0 { format!("{disk}Gi") } else { format!("{}Ti", (disk / 1000.0).ceil()) };
        format!(
            "{name}:\n  size: {size}\n  resources: {{requests: {{cpu: {millicores}m, memory: {memory}Gi}}"
        )
    });
    let file = read("deploy/helm/saturn/files/presets.yaml");
    assert!(
        presets.iter().all(|preset| file.contains(preset)),
        "the presets must be:\n{}",
        presets.join("\n")
    );
}
