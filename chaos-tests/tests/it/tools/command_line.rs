//! Tests the command line as scripts use it, without a terminal: exit codes, output streams and
//! human-friendly time formats.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, SaturnBinaries, now_ms};
use serde_json::Value;

const TENANT: &str = "scripts";

/// Exit code and output of a command.
#[derive(Debug)]
struct CommandOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

impl CommandOutput {
    fn lines(&self) -> Vec<&str> {
        self.out.lines().collect()
    }
}

fn run(cluster: &Cluster, args: &[&str]) -> Result<CommandOutput> {
    let output = command(cluster, args).output()?;
    let text = |bytes: Vec<u8>| String::from_utf8(bytes);
    Ok(CommandOutput { code: output.status.code(), out: text(output.stdout)?, err: text(output.stderr)? })
}

fn command(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = Command::new(&cluster.binaries().saturnctl);
    command.args(["--address", &cluster.url(0)]).args(args).env("SATURN_TENANT", TENANT);
    command.stdin(Stdio::null());
    command
}

/// Writes two series with samples for the last two hours.
async fn write(cluster: &Cluster) -> Result<()> {
    let now = now_ms();
    let samples: Vec<(i64, f64)> = (0..120).rev().map(|minute| (now - minute * 60_000, 1.0)).collect();
    let series = ["a/1", "b"].map(|pod| Series::new(&[("__name__", "up"), ("the.pod", pod)], &samples));
    let reply = cluster.endpoint(0, TENANT).write(&series).await?;
    ensure!(reply.status == 204, "{reply:?}");
    Ok(())
}

fn check_times(cluster: &Cluster) -> Result<()> {
    let points = |args: &[&str]| -> Result<usize> {
        let outcome = run(cluster, &[&["-o", "json", "query", "range", "sum(up)"], args].concat())?;
        ensure!(outcome.code == Some(0), "{args:?}: {outcome:?}");
        let answer: Value = serde_json::from_str(&outcome.out)?;
        Ok(answer["result"][0]["values"].as_array().context("values")?.len())
    };
    // The last hour in steps of 15 s, including both ends.
    ensure!(points(&[])? == 241);
    ensure!(points(&["--last", "30m", "--step", "1m"])? == 31);
    ensure!(points(&["--start", "-1h", "--end", "now-30m", "--step", "60"])? == 31);
    let instant = run(cluster, &["query", "instant", "sum(up)", "--time", "-5m"])?;
    ensure!(instant.out.starts_with("{} => 2 @["), "{instant:?}");
    let old = run(cluster, &["query", "instant", "up", "--time", "now-3h"])?;
    ensure!(old.out.is_empty() && old.err == "no data for tenant scripts\n", "{old:?}");
    for wrong in [&["--last", "30"][..], &["--start", "1h"], &["--start", "now", "--end", "-1h"]] {
        let outcome = run(cluster, &[&["query", "range", "up"], wrong].concat())?;
        ensure!(outcome.code == Some(2) && !outcome.err.is_empty(), "{wrong:?}: {outcome:?}");
    }
    Ok(())
}

fn check_series(cluster: &Cluster) -> Result<()> {
    let series = run(cluster, &["series", "up"])?;
    ensure!(series.lines() == [r#"up{"the.pod"="a/1"}"#, r#"up{"the.pod"="b"}"#], "{series:?}");
    let json = run(cluster, &["series", "up", "nothing", "--limit", "1", "-o", "json"])?;
    let found: Value = serde_json::from_str(&json.out)?;
    ensure!(found == serde_json::json!([{"__name__": "up", "the.pod": "a/1"}]), "{json:?}");
    ensure!(json.code == Some(0) && json.err.contains("warning: results truncated"), "{json:?}");
    ensure!(run(cluster, &["labels"])?.lines() == ["__name__", "the.pod"]);
    ensure!(run(cluster, &["labels", "the.pod"])?.lines() == ["a/1", "b"]);
    ensure!(run(cluster, &["labels", "the.pod", "--search", "1"])?.lines() == ["a/1"]);
    ensure!(run(cluster, &["labels", "--search", "thpod"])?.lines() == ["the.pod"]);
    ensure!(run(cluster, &["labels", "the.pod", "--search", "c", "-o", "json"])?.out.trim() == "[]");
    let matching = ["labels", "the.pod", "--match", r#"up{"the.pod"!="b"}"#, "--last", "5m"];
    ensure!(run(cluster, &matching)?.lines() == ["a/1"]);
    Ok(())
}

/// Without a terminal, commands that change the cluster neither prompt nor proceed unconfirmed.
fn check_codes(cluster: &Cluster) -> Result<()> {
    let rejected = run(cluster, &["ring", "drain", "node-4"])?;
    ensure!(rejected.code == Some(4) && rejected.err.contains("pass --yes"), "{rejected:?}");
    let status = run(cluster, &["ring", "status"])?;
    ensure!(!status.out.contains("draining"), "it was drained without an answer: {status:?}");
    let wrong = run(cluster, &["query", "instant", "sum("])?;
    ensure!(
        wrong.code == Some(1) && wrong.out.is_empty() && wrong.err.starts_with("saturnctl: "),
        "{wrong:?}"
    );
    let gave_up = run(cluster, &["ring", "join", "nobody", "--wait", "--timeout", "1s"])?;
    ensure!(gave_up.code == Some(5) && gave_up.err.lines().count() == 1, "{gave_up:?}");

    for args in [&["labels"][..], &["ring", "status", "--watch"]] {
        let (reader, writer) = std::io::pipe()?;
        drop(reader);
        let output = command(cluster, args).stdout(writer).output()?;
        ensure!(output.status.code() == Some(0) && output.stderr.is_empty(), "{args:?} | head: {output:?}");
    }
    let mut with_header = command(cluster, &["query", "instant", "up", "--header", "X-Scope-OrgID: no/name"]);
    let output = with_header.env_remove("SATURN_TENANT").output()?;
    ensure!(String::from_utf8_lossy(&output.stderr).contains("no/name"), "{output:?}");
    Ok(())
}

#[tokio::test]
async fn scripts_can_rely_on_the_command_line() -> Result<()> {
    let options = ClusterOptions {
        nodes: 4,
        zones: 3,
        extra_args: vec!["--cluster.shards=8".to_owned()],
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    write(&cluster).await?;
    check_times(&cluster)?;
    check_series(&cluster)?;
    check_codes(&cluster)?;

    // A log gets the plan, the accepted change and one line about the moves. The result is the ring after the
    // change.
    let drained = run(&cluster, &["ring", "drain", "node-4", "--yes", "--wait", "--timeout", "2m"])?;
    ensure!(drained.code == Some(0) && drained.out.contains(" drained "), "{drained:?}");
    let told = drained.err.split_once("node-4 is draining.\n").context("what was accepted")?.1;
    ensure!(told == "all shards are in place\n", "{told:?}");

    for index in [1, 2] {
        cluster.kill9(index)?;
    }
    let refused = run(&cluster, &["query", "instant", "sum(up)"])?;
    ensure!(
        refused.code == Some(1) && refused.out.is_empty() && refused.err.contains("--partial"),
        "{refused:?}"
    );
    let partial = run(&cluster, &["query", "instant", "sum(up)", "--partial"])?;
    ensure!(partial.code == Some(6) && partial.out.starts_with("{} => 2 @["), "{partial:?}");
    ensure!(partial.err.starts_with("warning: incomplete result"), "{partial:?}");
    let sick = run(&cluster, &["doctor"])?;
    ensure!(sick.code == Some(3), "{sick:?}");

    cluster.kill9(3)?;
    let report = run(&cluster, &["doctor"])?.out;
    ensure!(report.contains("FAIL  node-3") && !report.contains("FAIL  node-4"), "{report}");
    cluster.finish().await
}

/// Passing a Prometheus flag prints the name of Saturn's equivalent.
#[test]
fn prometheus_flags_suggest_their_equivalents() -> Result<()> {
    let output = Command::new(&SaturnBinaries::locate().saturn).arg("--web.listen-address=:9090").output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(2) && text.contains("use --http.listen"), "{text}");
    Ok(())
}
