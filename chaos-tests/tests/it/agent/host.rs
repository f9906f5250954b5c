//! Compares the agent's host metrics with those of node_exporter, on node_exporter's fixtures and on the live
//! host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Agent, NodeExporter};
use saturn_formats::prometheus::exposition::SampleLine;
use saturn_test_support::conformance;
use serde_json::json;

use super::{Receiver, items, text, until};

/// Name prefixes of the metrics that the agent must collect completely from the fixtures.
const COLLECTED: &str = "arp bonding boot context cooling cpu_core cpu_guest cpu_package cpu_scaling cpu_seconds disk \
    dmi edac entropy filefd forks hwmon intr load md memory netstat network nf_ os pressure procs schedstat sockstat \
    softnet thermal time_clocksource udp vmstat zfs_arc zfs_zpool_state textfile_scrape_error";
/// Series in the recording that come from other collectors or from its live host, and devices that the
/// recording excludes.
const NOT_COMPARED: [&str; 6] =
    ["memory_numa", "bogus", r#"device="lo""#, r#"device="nope""#, r#"device="dmz""#, r#"device="int""#];

/// Parses an exposition into values by series.
fn samples(exposition: &str) -> BTreeMap<String, f64> {
    let lines = exposition.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let mut line = SampleLine::parse(line).expect(line);
        for (name, value) in &mut line.labels {
            // Scraping reformats bucket bounds, and Go replaces a run of invalid bytes with a single
            // character.
            let bound = value.parse::<f64>().ok().filter(|_| name == "le" || name == "quantile");
            *value = bound.map_or(value.replace('\u{fffd}', ""), |bound| bound.to_string());
        }
        (line.series(&[]).expect("valid").to_string(), line.value)
    });
    lines.collect()
}

fn ensure_same(ours: &str, theirs: &Path, is_compared: impl Fn(&str) -> bool) -> Result<usize> {
    let [ours, theirs] = [ours, &std::fs::read_to_string(theirs)?].map(|exposition| {
        let compared = samples(exposition).into_iter().filter(|(series, _)| is_compared(series));
        compared.map(|(series, value)| format!("{series} {value}")).collect::<BTreeSet<_>>()
    });
    ensure!(ours == theirs, "missing: {:#?}\nnot expected: {:#?}", &theirs - &ours, &ours - &theirs);
    Ok(ours.len())
}

#[tokio::test]
async fn conformance_fixture_metrics_match_node_exporter() -> Result<()> {
    let agent = Agent::new(json!({}))?;
    let root = agent.dir();
    ensure!(
        Command::new("tar")
            .arg("xzf")
            .arg(conformance::path("agent/host_fixtures.tar.gz"))
            .arg("-C")
            .arg(root)
            .status()?
            .success()
    );
    let once = async |directory: &str| {
        agent.configure(json!({"agent": {"host": {"profile": "full"}, "textfile": {"directory": format!("textfile/{directory}")}}}))?;
        agent
            .output(&[
                "once",
                &format!("--root.fs={}", root.display()),
                &format!("--root.udev={}/udev", root.display()),
            ])
            .await
    };
    let compared = ensure_same(&once("two_metric_files").await?, &root.join("e2e-output.txt"), |series| {
        let is_collected = COLLECTED.split(' ').any(|start| series.starts_with(&format!("node_{start}")))
            || series.starts_with("testmetric");
        is_collected && !NOT_COMPARED.iter().any(|part| series.contains(part))
    })?;
    conformance::assert_compared(compared, 1032);
    for file in std::fs::read_dir(root.join("textfile"))? {
        let file = file?;
        let Some(name) =
            file.file_name().to_string_lossy().strip_suffix(".out").map(|name| name.replace("glob", "*"))
        else {
            continue;
        };
        // node_exporter drops a metric whose help differs between two files. The agent keeps its samples.
        if name != "metrics_merge_different_help" {
            // node_exporter also adds a sum and a count of 0 to a summary that has none.
            let is_made_up = |series: &str| series.contains(r#"handler="foo", rule_type"#);
            let is_of_files = |series: &str| {
                !series.starts_with("node_") && !is_made_up(series) || series == "node_textfile_scrape_error"
            };
            ensure_same(&once(&name).await?, &file.path(), is_of_files).context(name)?;
        }
    }
    Ok(())
}

fn write_files(root: &Path, files: &[(&str, &str)]) -> Result<()> {
    files.iter().try_for_each(|(path, content)| {
        std::fs::create_dir_all(root.join(path).parent().context("it has a folder")?)?;
        std::fs::write(root.join("new"), content)?;
        Ok(std::fs::rename(root.join("new"), root.join(path))?)
    })
}

#[tokio::test]
async fn containers_have_the_names_of_cadvisor() -> Result<()> {
    let (agent, id) = (Agent::new(json!({"agent": {"host": {"profile": "off"}}}))?, "ab".repeat(32));
    let of_group = [
        ("memory.current", "1000"),
        ("memory.stat", "anon 600\nfile_mapped 7\nfile 400\ninactive_file 300"),
        ("memory.max", "max"),
        ("cpu.stat", "usage_usec 2500000\nnr_throttled 3"),
        ("cpu.max", "50000 100000"),
        ("io.stat", "8:0 rbytes=11 wbytes=12 rios=1 wios=2"),
        ("cgroup.procs", "42\n43"),
    ];
    write_files(&agent.dir().join(format!("sys/fs/cgroup/system.slice/docker-{id}.scope")), &of_group)?;
    let described = (
        &format!("var/lib/docker/containers/{id}/config.v2.json")[..],
        r#"{"Name": "/web", "Config": {"Image": "nginx"}}"#,
    );
    write_files(
        agent.dir(),
        &[
            described,
            ("sys/dev/block/8:0/uevent", "DEVNAME=sda"),
            ("proc/42/net/dev", "Inter\nface\n eth0: 5 1 0 0 0 0 0 0 9 1"),
        ],
    )?;
    let exposition = agent.output(&["once", &format!("--root.fs={}", agent.dir().display())]).await?;
    let exposition = exposition
        .replace(&format!(r#"id="/system.slice/docker-{id}.scope",image="nginx","#), "")
        .replace(r#"name="web""#, "");
    for line in [
        "memory_working_set_bytes{} 700.0",
        "memory_cache{} 400.0",
        "spec_memory_limit_bytes{} 0.0",
        "spec_cpu_quota{} 50000.0",
        r#"cpu_usage_seconds_total{cpu="total",} 2.5"#,
        r#"fs_writes_bytes_total{device="/dev/sda",} 12.0"#,
        r#"network_transmit_bytes_total{interface="eth0",} 9.0"#,
    ] {
        ensure!(exposition.contains(&format!("container_{line}\n")), "{line}: {exposition}");
    }
    Ok(())
}

#[tokio::test]
async fn counters_of_processes_do_not_fall_when_a_pid_is_used_again() -> Result<()> {
    let receiver = Receiver::start().await?;
    let mut config = receiver.config(json!([]));
    (config["agent"]["processes"], config["agent"]["interval"]) =
        (json!({"top": 1, "by": ["memory"]}), "100ms".into());
    let (mut agent, root) = (Agent::new(config)?, tempfile::tempdir()?);
    let stat = |ticks: u32, start: u32, pages: u32| {
        format!("1 (a) b) S 0 0 0 0 0 0 0 0 0 0 {ticks} 0 0 0 0 0 1 0 {start} 9 {pages}")
    };
    write_files(
        root.path(),
        &[
            ("proc/1/stat", &stat(900, 1, 5)),
            ("proc/1/cgroup", "0::/system.slice/db.service"),
            ("proc/2/stat", &stat(0, 1, 1)),
        ],
    )?;
    agent.restart_as(agent.command().arg("--root.fs").arg(root.path()))?;
    receiver.ends_with(r#"namedprocess_namegroup_num_procs{groupname="other""#, 1.0).await?;
    for (ticks, start, seconds) in [(1000, 1, 1.0), (50, 2, 1.5)] {
        write_files(root.path(), &[("proc/1/stat", &stat(ticks, start, 5))])?;
        until("the CPU time grows", async || {
            let samples =
                receiver.samples_of(r#"namedprocess_namegroup_cpu_seconds_total{groupname="db.service""#);
            ensure!(samples.iter().any(|(_, value)| *value == seconds), "{samples:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

mod system {
    use super::*;

    #[tokio::test]
    async fn conformance_live_host_metrics_match_node_exporter() -> Result<()> {
        let (agent, known) = (Agent::new(json!({}))?, conformance::json("agent/host_metrics.json"));
        conformance::assert_compared(items(&known).len(), 245);
        let exporter = NodeExporter::start(agent.dir()).await?;
        let scrape = async || {
            anyhow::Ok(samples(
                &reqwest::get(format!("http://{}/metrics", exporter.address())).await?.text().await?,
            ))
        };
        let of = |samples: &BTreeMap<String, f64>, metric: &str| {
            samples
                .keys()
                .filter(|series| series.split('{').next() == Some(metric))
                .cloned()
                .collect::<Vec<_>>()
        };
        // Gauges change, so a single reading may be far off.
        until("all values lie between two of node_exporter", async || {
            let (before, exposition, after) =
                (scrape().await?, agent.output(&["once", "--profile=full"]).await?, scrape().await?);
            let (ours, mut compared) = (samples(&exposition), 0);
            for metric in items(&known).iter().filter(|metric| metric["collector"] != "agent") {
                let (name, kind) = (text(&metric["metric"]), text(&metric["type"]));
                // An interface with an unknown speed has no speed metric. Later versions of node_exporter omit
                // zram.
                for series in of(&before, name)
                    .iter()
                    .filter(|series| before[*series] != -125_000.0 && !series.contains("zram"))
                {
                    ensure!(
                        kind == "untyped" || exposition.contains(&format!("# TYPE {name} {kind}\n")),
                        "{name} is no {kind}"
                    );
                    // These metrics have more labels in later versions of node_exporter.
                    if !["node_disk_info", "node_network_info"].contains(&name) {
                        let (a, b, value) = (
                            before[series],
                            *after.get(series).context("it vanished")?,
                            *ours.get(series).context(series.clone())?,
                        );
                        let slack = match name {
                            // The scrapes themselves open sockets and files.
                            "node_netstat_Tcp_CurrEstab"
                            | "node_sockstat_TCP_mem"
                            | "node_filefd_allocated" => 1024.0,
                            "node_sockstat_TCP_mem_bytes" => 1024.0 * 4096.0,
                            _ if kind == "gauge" => a.abs() / 2.0 + 10.0,
                            _ => 1e-6,
                        };
                        ensure!(
                            (a.min(b) - slack..=a.max(b) + slack).contains(&value),
                            "{series}: {value} is not between {a} and {b}"
                        );
                        compared += 1;
                    }
                }
            }
            ensure!(compared > 200, "{compared}");
            Ok(())
        })
        .await?;
        let full = samples(&agent.output(&["once", "--profile=full"]).await?);
        for (profile, smaller) in [("small", ""), ("standard", "small")] {
            let ours = samples(&agent.output(&["once", "--profile", profile]).await?);
            for metric in items(&known).iter().filter(|metric| {
                metric["collector"] != "arp" && !of(&full, text(&metric["metric"])).is_empty()
            }) {
                ensure!(
                    of(&ours, text(&metric["metric"])).is_empty()
                        != [profile, smaller].contains(&text(&metric["profile"])),
                    "{profile}: {metric}"
                );
            }
        }
        Ok(())
    }
}
