//! `latency` benchmark: runs the black-box tests that report a latency, one at a time, and checks the limits.
//!
//! Run it with `make bench NAME=latency`. The tests need failpoints, so this measures the test build.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use saturn_benches::describe_machine;
use saturn_chaos_tests::latency::highest_ms;

struct Limit {
    /// The name under which the test reports the latency.
    name: &'static str,
    /// A part of the test's name.
    test: &'static str,
    ms: u32,
}

const LIMITS: &[Limit] = &[
    Limit { name: "a small query", test: "small_queries_are_complete", ms: 25 },
    Limit { name: "a query beside a cut link", test: "partial_partition_is_avoided", ms: 300 },
    Limit { name: "a query beside a node that cannot call", test: "whose_calls_are_dropped", ms: 2000 },
    Limit {
        name: "a query beside a paused node",
        test: "queries_are_complete_while_a_node_hangs",
        ms: 15_000,
    },
    Limit {
        name: "another tenant beside hostile input",
        test: "every_route_survives_hostile_input",
        ms: 3000,
    },
    Limit { name: "a tenant setting", test: "results_stay_complete_", ms: 2000 },
    Limit { name: "a revocation on a resumed node", test: "revocation_reaches_all_nodes", ms: 10_000 },
    Limit { name: "a notification", test: "all_notifications_arrive_although", ms: 30_000 },
    Limit { name: "a stored alert after a failover", test: "new_leader_sends_stored_alerts", ms: 20_000 },
    Limit { name: "a forced failover", test: "alerts_keep_firing_through_the_loss", ms: 60_000 },
    Limit { name: "a rollback of 20 agents", test: "twenty_agents_roll_back", ms: 240_000 },
    Limit { name: "a search for a cause", test: "causes_rank_in_the_top_three", ms: 3000 },
    Limit { name: "drawing a graph", test: "a_graph_of_many_points", ms: 50 },
    Limit { name: "an autocompletion", test: "a_million_metric_names", ms: 1500 },
];

pub(crate) fn execute() -> Result<()> {
    println!("{}.\n\n| Latency of | Measured, ms | Limit, ms |\n|---|---|---|", describe_machine());
    let mut missed = Vec::new();
    for limit in LIMITS {
        let measured = measure(limit).context(limit.test)?;
        println!("| {} | {measured:.1} | {} |", limit.name, limit.ms);
        if measured >= f64::from(limit.ms) {
            missed.push(limit.name);
        }
    }

    ensure!(missed.is_empty(), "over the limit: {}", missed.join(", "));
    Ok(())
}

fn measure(limit: &Limit) -> Result<f64> {
    let mut command = Command::new("cargo");
    command.args(["nextest", "run", "--locked", "--package=saturn-chaos-tests", "--no-capture", limit.test]);
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    highest_ms(limit.name, &String::from_utf8_lossy(&output.stdout)).context("the test reported no latency")
}
