//! Records which pods of a release are down at the same time, independently of the controller and the ring.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::process::{Child, Command};

use anyhow::{Result, ensure};
use tempfile::NamedTempFile;

use crate::release::{Release, step};

/// One line for each change of a pod.
const FIELDS: &str = r#"jsonpath={.metadata.name},{.spec.nodeName},{.metadata.deletionTimestamp},{.status.conditions[?(@.type=="Ready")].status}{"\n"}"#;

pub(crate) struct Outages {
    watch: Child,
    changes: NamedTempFile,
}

impl Outages {
    pub(crate) fn watch(release: &Release) -> Result<Self> {
        let changes = NamedTempFile::new()?;
        let mut command = Command::new("kubectl");
        command.args([
            "get",
            "pods",
            "--watch",
            "--selector=app.kubernetes.io/component=node",
            "--output",
            FIELDS,
        ]);
        let watch =
            command.args(["--namespace", release.namespace()]).stdout(File::create(&changes)?).spawn()?;
        Ok(Self { watch, changes })
    }

    /// Returns the pods of each outage so far. An outage lasts from a deletion until all deleted pods are ready again.
    /// Fails if one has spanned two hosts, which are also the zones.
    pub(crate) fn list(&self) -> Result<Vec<BTreeSet<String>>> {
        let changes = std::fs::read_to_string(&self.changes)?;
        let mut down = BTreeMap::new();
        let mut outages: Vec<BTreeSet<String>> = Vec::new();
        for line in changes.lines() {
            let [pod, host, deleted, ready] = line.split(',').collect::<Vec<_>>()[..] else { continue };
            if !deleted.is_empty() && !host.is_empty() {
                if down.is_empty() {
                    outages.push(BTreeSet::new());
                }
                down.insert(pod, host);
                outages.last_mut().into_iter().for_each(|outage| _ = outage.insert(pod.to_owned()));
            } else if ready == "True" {
                down.remove(pod);
            }
            ensure!(BTreeSet::from_iter(down.values()).len() <= 1, "two zones were down together: {down:?}");
        }
        Ok(outages)
    }

    /// Like [`Self::list`], but ends the recording and prints it.
    pub(crate) fn finish(self) -> Result<Vec<BTreeSet<String>>> {
        self.list().inspect(|outages| step(&format!("  down together: {outages:?}")))
    }
}

impl Drop for Outages {
    fn drop(&mut self) {
        let _ = self.watch.kill();
        let _ = self.watch.wait();
    }
}
