//! The second region of the demo, which is the standby of its tenant.

use std::net::SocketAddr;

use saturn_proto::operator::{LOOPBACK_SECRET, authorization};
use saturn_proto::region_report::RegionSettings;
use serde_json::Value;

use super::nodes::{CANARY_TENANT, Nodes, send};
use super::{Demo, TENANT, sibling_program};

/// The names of the first and the second region.
pub(super) const NAMES: [&str; 2] = ["eu", "us"];

fn urls(nodes: &Nodes) -> Vec<String> {
    nodes.configs().map(|node| format!("http://{}", node.http)).collect()
}

/// Registers the regions with each other, and replicates the tenant. Does nothing with one region.
pub(super) async fn connect(demo: &Demo) -> anyhow::Result<()> {
    let urls = [&demo.nodes, &demo.standby].map(|nodes| urls(&nodes.lock()));
    if urls[1].is_empty() {
        return Ok(());
    }
    let operator = authorization(LOOPBACK_SECRET);
    for (own, other) in [(0, 1), (1, 0)] {
        let url = format!("{}/api/v1/admin/regions/{}", urls[own][0], NAMES[other]);
        let settings = RegionSettings { urls: urls[other].clone(), ..RegionSettings::default() };
        send(demo, |http, _| http.post(&url).header("authorization", &operator).json(&settings)).await?;
    }
    // A kept demo may have failed over.
    let status: Value =
        demo.http.get(format!("{}/api/v1/status/regions", urls[0][0])).send().await?.json().await?;
    if status["data"]["tenants"][0].is_null() {
        let url = format!("{}/api/v1/admin/replication/{TENANT}/start", urls[0][0]);
        send(demo, |http, _| http.post(&url).header("authorization", &operator).form(&[("to", NAMES[1])]))
            .await?;
    }
    Ok(())
}

/// The paragraph of the introduction about the second region, if there is one.
pub(super) fn introduction(standby: &Nodes, address: SocketAddr) -> String {
    let ([home, name], ctl) = (NAMES, sibling_program("saturnctl"));
    let Some(url) = urls(standby).into_iter().next() else { return String::new() };
    format!(
        "
These nodes are region {home}. Three more form region {name} at {url}, the standby of the tenant {TENANT}:

  {ctl} --address http://{address} region ls
  {ctl} --address http://{address} query instant --tenant {CANARY_TENANT} --regions '*' 'count by (__region__) ({{__name__=~\".+\"}})'
  {ctl} --address {url} region failover {TENANT}
  {ctl} --address http://{address} region failback {TENANT}
"
    )
}
