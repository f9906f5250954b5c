//! Runs programs on a schedule: the scripts in `agent.exec`, and `systemctl` to find failed units.
//!
//! No shell is involved, and a program does not get the agent's environment, which may contain its API key. Each run
//! gets its own process group, which is killed when the run ends.

use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use saturn_formats::decoders::{IngestFormat, PointValue, Points};
use saturn_model::{METRIC_NAME, MemoryPool, decode_label_pairs, text};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use crate::clock::{Schedule, hash};
use crate::config::agent::{Profile, Script, ScriptFormat};
use crate::config::ensure_trusted;
use crate::exposition::local_source::LocalSource;
use crate::exposition::{Exposition, ParseOptions};
use crate::output::Output;
use crate::platform::host::has_systemd;
use crate::platform::process::{programs, spawn_script};

const TIMEOUT: Duration = Duration::from_secs(10);
const OUTPUT_BYTES_MAX: usize = 1 << 20;

pub(crate) fn start(output: &Rc<Output>) {
    for at in 0..output.config.agent.exec.len() {
        output.spawn(async move |output| run_periodically(&output, &output.config.agent.exec[at]).await);
    }
    if output.config.agent.host.profile != Profile::Off && has_systemd() {
        output.spawn(failed_units);
    }
}

async fn output_of(
    command: &mut Command,
    user: Option<&str>,
    timeout: Duration,
) -> anyhow::Result<(ExitStatus, Vec<u8>)> {
    let (mut child, _group) = spawn_script(command.stdin(Stdio::null()).stdout(Stdio::piped()), user)?;
    let running = async {
        let mut output = Vec::new();
        child
            .stdout
            .take()
            .context("cannot capture standard output")?
            .take(OUTPUT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut output)
            .await?;
        ensure!(output.len() <= OUTPUT_BYTES_MAX, "output exceeds {} MiB", OUTPUT_BYTES_MAX >> 20);
        Ok((child.wait().await?, output))
    };
    tokio::time::timeout(timeout, running)
        .await
        .ok()
        .with_context(|| format!("killed after its timeout of {}", saturn_model::format_duration(timeout)))?
}

async fn run(script: &Script) -> anyhow::Result<Exposition> {
    programs(&script.command).try_for_each(ensure_trusted)?;
    let mut command = Command::new(&script.command[0]);
    let timeout = script.timeout.map_or(TIMEOUT, |time| time.0);
    let (status, output) =
        output_of(command.args(&script.command[1..]), script.user.as_deref(), timeout).await?;
    let mut metrics = Exposition::default();
    match (script.format, status.code()) {
        (ScriptFormat::Nagios, Some(state @ 0..=3)) => {
            // The state counts even if the plugin prints its message in another encoding.
            let output = String::from_utf8_lossy(&output);
            nagios(&mut metrics, &script.name, state, &output);
        }
        (ScriptFormat::Prometheus, Some(0)) => metrics.parse_user_text(&output)?,
        (ScriptFormat::Influx, Some(0)) => influx(&mut metrics, text::decode(&output)?.as_bytes())?,
        _ => bail!("command failed with {status}"),
    }
    metrics.series(ParseOptions::default()).1.map(|()| metrics)
}

/// Parses the state of a Nagios check and its performance data: `TEXT | 'label'=VALUE[UNIT];...`.
fn nagios(metrics: &mut Exposition, name: &str, state: i32, output: &str) {
    metrics.put(&["nagios_state"], &[("name", name)], f64::from(state));
    for (_, mut rest) in output.lines().filter_map(|line| line.split_once('|')) {
        while let Some((label, tail)) = rest.split_once('=') {
            let value = tail.split([';', ' ']).next().unwrap_or_default();
            let number = value.trim_end_matches(|last: char| !last.is_ascii_digit());
            let labels = [
                ("name", name),
                ("label", label.trim().trim_matches('\'')),
                ("unit", &value[number.len()..]),
            ];
            metrics.put(&["nagios_value"], &labels, number.parse().ok());
            rest = tail.split_once(' ').unwrap_or_default().1;
        }
    }
}

fn influx(metrics: &mut Exposition, output: &[u8]) -> anyhow::Result<()> {
    let mut points = Points::new(
        Default::default(),
        0,
        (8 * OUTPUT_BYTES_MAX, MemoryPool::unlimited().empty_reservation()),
    );
    IngestFormat::Influx { precision_ns: None, database: Default::default() }.decode(output, &mut points)?;
    ensure!(points.skipped.count == 0, "{}", points.skipped.messages.join("; "));
    for (labels, point) in points.iter() {
        let (name, labels): (Vec<_>, Vec<_>) =
            decode_label_pairs(labels).partition(|(name, _)| *name == METRIC_NAME);
        metrics.put(
            &[name.first().context("output line has no metric name")?.1],
            &labels,
            point.value.as_ref().map(PointValue::sum),
        );
    }
    Ok(())
}

async fn run_periodically(output: &Output, script: &Script) {
    let (config, subject) = (&output.config, format!("script {}", script.name));
    let mut schedule = Schedule::new(
        script.interval.map_or(config.interval(), |time| time.0),
        hash(&[&config.agent.instance, &subject]),
    );
    let mut source = LocalSource::new(&subject, config.host_job(), &config.agent.instance);
    loop {
        let (time_ms, began) = (schedule.tick().await, Instant::now());
        let metrics = output.health.record(&subject, run(script).await);
        let (success, mut metrics) = (f64::from(metrics.is_some()), metrics.unwrap_or_default());
        metrics.put(&["saturn_agent_exec_success"], &[("name", &script.name)], success);
        metrics.put(
            &["saturn_agent_exec_duration_seconds"],
            &[("name", &script.name)],
            began.elapsed().as_secs_f64(),
        );
        output.submit(source.collection(&metrics, time_ms, &output.pool));
    }
}

/// Reports only the failed systemd units, once a minute. Listing the states of all units takes systemd
/// seconds on a large host.
async fn failed_units(outlet: Rc<Output>) {
    let instance = &outlet.config.agent.instance;
    let (mut schedule, mut source) = (
        Schedule::new(Duration::from_mins(1), hash(&[instance])),
        LocalSource::new("systemd", outlet.config.host_job(), instance),
    );
    loop {
        let (time_ms, mut metrics) = (schedule.tick().await, Exposition::default());
        let listed = output_of(
            Command::new("systemctl")
                .args(["list-units", "--failed", "--plain", "--no-legend"])
                .stderr(Stdio::null()),
            None,
            TIMEOUT,
        )
        .await;
        let listed = listed.ok().filter(|(status, _)| status.success()).map(|(_, output)| output);
        metrics.put(
            &["node_scrape_collector_success"],
            &[("collector", "systemd")],
            f64::from(listed.is_some()),
        );
        for unit in String::from_utf8_lossy(&listed.unwrap_or_default())
            .lines()
            .filter_map(|line| line.split_whitespace().next())
        {
            metrics.put(&["node_systemd_unit_state"], &[("name", unit), ("state", "failed")], 1.0);
        }
        outlet.submit(source.collection(&metrics, time_ms, &outlet.pool));
    }
}
