//! Read-only commands that help to write a configuration: they find scrape targets and show the effect of
//! relabel rules.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use saturn_formats::prometheus::relabel::{LabelMap, RelabelRule, relabel};
use saturn_model::Labels;
use serde_json::{Value, json};

use crate::client::{self, HttpClient};
use crate::config::job::Job;
use crate::exposition::layout::labels_of;
use crate::exposition::{Exposition, ParseOptions, syntax_of};
use crate::health::Health;
use crate::platform::Listener;
use crate::platform::host::{self, Roots};
use crate::sources::discovery::kubernetes::Candidate;
use crate::sources::discovery::{self, GroupKey, Progress, TargetConsumer};
use crate::sources::scrape::target::{Target, with_defaults};

/// All discovered targets, including those that relabeling would drop.
#[derive(Default)]
struct AllTargets(RefCell<BTreeMap<GroupKey, Vec<Labels>>>);

impl TargetConsumer for AllTargets {
    fn may_select(&self, _: &Candidate) -> bool {
        true
    }

    fn replace(&self, group: &GroupKey, targets: &[Labels]) {
        self.0.borrow_mut().insert(group.clone(), targets.to_vec());
    }
}

async fn discovered(job: &Job) -> Vec<Labels> {
    let targets = AllTargets::default();
    let progress = Progress::default();
    let health = Health::default();

    let waiting = async {
        progress.reported.notified().await;
        while !progress.is_complete() {
            progress.reported.notified().await;
        }
    };
    tokio::select! {
        () = discovery::run(job, &targets, &progress, &health) => {}
        () = waiting => {}
    }
    targets.0.take().into_values().flatten().collect()
}

/// The targets that a job would scrape, before and after relabelling.
pub(crate) async fn targets(job: &Job) -> anyhow::Result<Vec<Value>> {
    let mut all = BTreeMap::new();
    for labels in discovered(job).await {
        if let Some(target) = Target::new(job, &labels)? {
            all.entry(target).or_insert(labels);
        }
    }
    let map = |labels: &Labels| labels.iter().collect::<Value>();
    Ok(all.iter().map(|(target, labels)| json!({"url": target.address.to_string(), "discovered": map(labels), "labels": map(&target.labels)})).collect())
}

/// Describes the effect of each relabel rule on a label set.
pub(crate) fn explain(rules: &[RelabelRule], mut labels: LabelMap<'_>) -> String {
    let mut text = format!("{}\n", labels_of(&labels));
    for (number, rule) in (1..).zip(rules.chunks(1)) {
        let before = labels.clone();
        if !relabel(rule, &mut labels) {
            return text + &format!("  rule {number}: drops it\n");
        }
        let removed =
            before.keys().filter(|name| !labels.contains_key(*name)).map(|name| format!("removes {name}"));
        let set = labels
            .iter()
            .filter(|(name, value)| before.get(*name) != Some(value))
            .map(|(name, value)| format!("sets {name}={value:?}"));
        let changes = removed.chain(set).collect::<Vec<_>>().join(", ");
        let _ = writeln!(
            text,
            "  rule {number}: {}",
            if changes.is_empty() { "changes nothing" } else { &changes }
        );
    }
    text + &format!("  result: {}\n", labels_of(&labels))
}

pub(crate) async fn explain_targets(job: &Job) -> String {
    discovered(job)
        .await
        .iter()
        .map(|labels| explain(&job.relabel_configs, with_defaults(job, labels)))
        .collect()
}

async fn has_metrics(client: &HttpClient, address: SocketAddr) -> anyhow::Result<bool> {
    let request = client.get(&format!("http://{address}/metrics").try_into()?).await?;
    let (mut response, mut exposition) =
        (client::send(request.timeout(Duration::from_secs(3))).await?, Exposition::default());
    let syntax = syntax_of(client::header(response.headers(), "content-type"), None)?;
    exposition.parse(&client::body(&mut response).await?, syntax, ParseOptions::default())?;
    Ok(!exposition.values.is_empty())
}

/// Generates a scrape job for each local program that serves `/metrics`.
pub(crate) async fn local_jobs(roots: &Roots, instance: &str) -> String {
    let mut listeners = BTreeMap::new();
    for mut listener in host::listeners(roots) {
        if listener.address.ip().is_unspecified() {
            listener.address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        listeners.insert(listener.address.port(), listener);
    }
    let client = HttpClient::new(&crate::config::http::HttpConfig {
        follow_redirects: Some(false),
        ..Default::default()
    });
    let results = join_all(listeners.values().map(|listener| has_metrics(&client, listener.address))).await;
    let mut jobs: BTreeMap<String, BTreeSet<SocketAddr>> = BTreeMap::new();
    for (Listener { address, program }, _) in
        listeners.values().zip(results).filter(|(_, result)| matches!(result, Ok(true)))
    {
        jobs.entry(program.clone().unwrap_or(format!("port-{}", address.port())))
            .or_default()
            .insert(*address);
    }
    jobs.remove("saturn-agent");
    let mut text = String::from(if jobs.is_empty() {
        "# No port on this host serves /metrics.\n"
    } else {
        "scrape_configs:\n"
    });
    for (name, addresses) in jobs {
        let _ = writeln!(text, "  - job_name: {}\n    static_configs:", json!(name));
        for address in addresses {
            // Set `instance` explicitly, because all hosts have the same loopback address.
            let _ = writeln!(
                text,
                "      - targets: [\"{address}\"]\n        labels: {{instance: \"{instance}:{}\"}}",
                address.port()
            );
        }
    }
    text
}
