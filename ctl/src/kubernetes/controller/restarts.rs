//! Restarts outdated pods, and keeps the disruption budgets in step with the ring.
//!
//! The StatefulSet's partition covers all pods, so Kubernetes restarts none, and recreates a pod from the revision that
//! the status names as current. The controller advances that revision, and deletes the pods. All state is in Kubernetes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};

use super::restart_plan::{Situation, Step, fallback_revision};
use super::status::Status;
use super::{LONG_PAUSE, volumes};
use crate::api::ApiClient;
use crate::kubernetes::client::KubernetesClient;
use crate::kubernetes::release::{Release, RestartSettings};
use crate::kubernetes::scaling::Progress;
use crate::kubernetes::workload::{DISRUPTION_LABEL, Pod, Workload, text};
use crate::terminal::output::print_stderr;

/// If ready pods do not respond for this long, the cause is probably a credential that only their restart can change.
const UNREACHABLE_MAX: Duration = Duration::from_mins(2);

pub(super) struct Restarts<'a> {
    release: &'a Release,
    settings: &'a RestartSettings,
    status: &'a Status,
    /// Whether pods have been outdated since all were last available.
    is_rolling: bool,
    last_survey: Option<Instant>,
    /// The first of the surveys that have failed in a row.
    unreachable_since: Option<Instant>,
    progress: Progress,
}

impl<'a> Restarts<'a> {
    pub(super) fn new(release: &'a Release, settings: &'a RestartSettings, status: &'a Status) -> Self {
        status.rollout.borrow_mut().is_pending = true;
        Self {
            release,
            settings,
            status,
            is_rolling: false,
            last_survey: None,
            unreachable_since: None,
            progress: Progress::default(),
        }
    }

    /// Takes at most one step. The client is an error if the credentials are unreadable.
    pub(super) async fn reconcile(&mut self, api: anyhow::Result<ApiClient>) -> anyhow::Result<()> {
        let kubernetes = KubernetesClient::new()?;
        let workload = Workload::read(&kubernetes, self.release).await?;
        let set = workload.stateful_set.as_ref().context("the StatefulSet does not exist")?;
        if let Some(reason) = self.reason_to_wait(set) {
            self.status.rollout.borrow_mut().is_pending = true;
            self.progress.report(reason.to_owned());
            return Ok(());
        }

        let revision = text(&set["status"]["updateRevision"]);
        let fallback = fallback_revision(&workload.pods, &revision);
        if fallback.is_none() && self.set_revision(&kubernetes, set, &revision).await? {
            return Ok(());
        }

        let resized = volumes::awaiting_restart(&kubernetes, self.release, &workload.pods).await?;
        let outdated = workload.pods.iter().filter(|pod| pod.revision != revision).chain(resized);
        let outdated: BTreeSet<&str> = outdated.map(|pod| pod.name.as_str()).collect();
        let is_available = set["status"]["availableReplicas"].as_u64().unwrap_or(0) as usize
            == workload.pods.len()
            && workload.has_all_pods(self.release)
            && workload.pods.iter().all(Pod::is_ready);
        self.publish(&workload, outdated.len(), is_available);

        let is_quiet =
            is_available && outdated.is_empty() && workload.pods.iter().all(|pod| pod.disruption.is_none());
        if is_quiet && self.last_survey.is_some_and(|last| last.elapsed() < LONG_PAUSE) {
            return Ok(());
        }
        self.last_survey = Some(Instant::now());

        let survey = async { workload.quorums(&api?).await }.await;
        self.unreachable_since = survey.is_err().then(|| self.unreachable_since.unwrap_or_else(Instant::now));
        if let Err(error) = &survey
            && workload.pods.iter().all(Pod::is_ready)
            && self.unreachable_since.is_some_and(|since| since.elapsed() < UNREACHABLE_MAX)
        {
            self.progress.report(format!("cannot check the quorums: {error:#}"));
            return Ok(());
        }

        let quorums = survey.ok();
        let pods_per_step = self.settings.pods_per_step.unwrap_or(usize::MAX);
        let situation = Situation {
            pods: &workload.pods,
            outdated,
            is_available,
            quorums: quorums.as_ref(),
            pods_per_step,
            unavailable_max: self.settings.unavailable_max,
        };
        let step = situation.next_step().unwrap_or_else(|reason| {
            self.progress.report(reason);
            Step::new()
        });

        if !step.is_empty() && self.set_revision(&kubernetes, set, &revision).await? {
            return Ok(());
        }
        if let Some(fallback) = fallback.filter(|_| step.is_empty() && workload.has_all_pods(self.release)) {
            self.set_revision(&kubernetes, set, fallback).await?;
        }

        // An eviction may have begun before the labels changed, so the next round must confirm the step.
        if !self.update_labels(&kubernetes, &situation, &step).await? && !step.is_empty() {
            self.restart(&kubernetes, &workload, &step).await?;
        }
        Ok(())
    }

    fn reason_to_wait(&self, set: &Value) -> Option<&'static str> {
        // Helm updates the controller before the StatefulSet.
        if !self.release.has_template(set) {
            return Some("the StatefulSet belongs to another revision of the release");
        }
        let is_observed = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        (!is_observed).then_some("Kubernetes has not processed the StatefulSet yet")
    }

    /// Sets the revision that pods are created from. Returns whether it has changed.
    async fn set_revision(
        &self,
        kubernetes: &KubernetesClient,
        set: &Value,
        revision: &str,
    ) -> anyhow::Result<bool> {
        if set["status"]["currentRevision"] == revision {
            return Ok(false);
        }

        self.status.rollout.borrow_mut().is_pending = true;
        let patch = json!({"status": {"currentRevision": revision}});
        kubernetes.patch(&format!("{}/status", self.release.stateful_set_path()), &patch).await?;
        Ok(true)
    }

    fn publish(&mut self, workload: &Workload, outdated: usize, is_available: bool) {
        let was_rolling = self.is_rolling;
        self.is_rolling = outdated > 0 || (was_rolling && !is_available);
        if was_rolling && !self.is_rolling {
            print_stderr("all pods are up to date\n");
        }

        let mut rollout = self.status.rollout.borrow_mut();
        rollout.is_pending = self.is_rolling;
        rollout.outdated_pods = outdated;
        rollout.blocked_pods =
            workload.pods.iter().filter(|pod| pod.disruption.as_deref() == Some("blocked")).count();
    }

    /// Returns whether any label has changed.
    async fn update_labels(
        &self,
        kubernetes: &KubernetesClient,
        situation: &Situation<'_>,
        step: &Step<'_>,
    ) -> anyhow::Result<bool> {
        let wanted = situation.pods.iter().zip(situation.disruptions(step));
        let mut changes: Vec<_> = wanted.filter(|(pod, label)| pod.disruption.as_deref() != *label).collect();
        // No pod is released before the others are blocked.
        changes.sort_by_key(|(_, label)| *label != Some("blocked"));

        for (pod, label) in &changes {
            let patch = json!({"metadata": {"labels": {DISRUPTION_LABEL: label}}});
            kubernetes.patch(&format!("{}/{}", self.release.path("pods"), pod.name), &patch).await?;
        }
        Ok(!changes.is_empty())
    }

    async fn restart(
        &mut self,
        kubernetes: &KubernetesClient,
        workload: &Workload,
        step: &Step<'_>,
    ) -> anyhow::Result<()> {
        print_stderr(&format!("restarting {}\n", Vec::from_iter(step.iter().copied()).join(", ")));
        self.progress = Progress::default();

        let delete = async |pod: &Pod| {
            let options = json!({"preconditions": {"uid": pod.uid}});
            kubernetes.delete(&format!("{}/{}", self.release.path("pods"), pod.name), &options).await
        };
        let pods = workload.pods.iter().filter(|pod| step.contains(pod.name.as_str()));
        futures::future::try_join_all(pods.map(delete)).await.map(drop)
    }
}
