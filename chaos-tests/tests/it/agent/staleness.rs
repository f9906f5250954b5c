//! Tests that a series gets no stale marker while another scrape job continues it.

use anyhow::{Result, ensure};
use saturn_chaos_tests::Agent;
use serde_json::{Value, json};

use super::{Receiver, STALE, target};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_moves_to_another_job_ends_only_the_series_that_it_loses() -> Result<()> {
    let (receiver, address) = (Receiver::start().await?, target().await?);
    let job = |name: &str, interval: &str| {
        let files = json!([{"files": [format!("{name}.json")], "refresh_interval": "100ms"}]);
        json!({"job_name": name, "scrape_interval": interval, "file_sd_configs": files})
    };
    let mut jobs = json!([job("old", "500ms"), job("new", "100ms")]);
    jobs[1]["metric_relabel_configs"] = json!([{"action": "drop"}]);
    let mut config = receiver.config(jobs);
    config["agent"]["instance"] = "h".into();
    let mut agent = Agent::new(config)?;
    let directory = agent.dir().to_owned();
    let list =
        |name: &str, groups: Value| std::fs::write(directory.join(name), format!("\u{feff}{groups}\r\n"));
    let groups = json!([{"targets": [address], "labels": {"job": "app", "rack": null}}]);
    let instance = address.to_string().replace("127.0.0.1", "h");
    let [metric, up] = ["m", "up"].map(|name| format!(r#"{name}{{instance="{instance}", job="app"}}"#));
    list("old.json", groups)?;
    agent.restart()?;
    receiver.ends_with(&metric, 1.0).await?;

    // The first scrape in the new job may come after the old job's stale markers are due.
    let labels = json!({"job": "app", "__scrape_interval__": "2s", "__scrape_timeout__": "2s"});
    list("new.json", json!([{"targets": [address], "labels": labels}]))?;
    list("old.json", json!([]))?;
    receiver.ends_with(&metric, STALE).await?;
    list("new.json", json!([]))?;
    receiver.ends_with(&up, STALE).await?;
    let mut samples = receiver.samples_of(&up);
    samples.sort_by_key(|(time_ms, _)| *time_ms);
    let first_marker = samples.iter().position(|(_, value)| value.to_bits() == STALE.to_bits());
    ensure!(first_marker == Some(samples.len() - 1), "{samples:?}");
    Ok(())
}
