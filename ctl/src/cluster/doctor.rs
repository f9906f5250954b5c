//! `saturnctl doctor`: checks the health of a cluster.
//!
//! It checks that every member is ready and reachable from the other members, that the clocks agree, that every
//! node's storage accepts writes and is up to date, how long a durable write takes, and that every shard has all
//! of its replicas, on different hosts and in different zones. It warns of API keys and configurations that will cause an
//! outage later.

mod credentials;
mod encryption;
mod finding;
mod keys;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use saturn_model::format_duration;
use saturn_proto::region_report::{LAG_SECONDS_MAX, RegionsReport, ReplicationReport};
use saturn_proto::report::{
    ArchiveNodeReport, ArchiveReport, BlockedReport, MemberReport, MissingRangeReport, MissingState,
    NodeReport, RingReport, ShardReport,
};

use crate::api::ApiClient;
use crate::cluster::{archive, missing, ring};
use crate::region;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::{format_table, pluralize};
use crate::time::now_ms;
use finding::{Finding, Severity, finding};

/// A larger clock offset is a warning, because the write path rejects samples from too far in the future.
const CLOCK_OFFSET_MS_MAX: i64 = 1000;
/// A disk slower than this delays every acknowledgement visibly.
const FSYNC_MS_MAX: f64 = 100.0;
const HUNG_DISK_MS: f64 = 5000.0;
/// Timeout for a member's response.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn run(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let report: RingReport = api.report(ring::STATUS).await?;
    let mut findings = vec![finding(Severity::Ok, api.address(), "reachable", "responds")];
    let checks = report.members.iter().map(|member| check_member(api, member, &report.members));
    let mut nodes = Vec::new();
    for (found, node) in futures::future::join_all(checks).await {
        findings.extend(found);
        nodes.extend(node);
    }
    let unconfigured = nodes.iter().filter(|node| node.quorum_loss_receiver.is_none()).count();
    let expiring_keys = Vec::from_iter(nodes.iter().flat_map(|node| node.expiring_keys.clone()));
    let location = |node: &NodeReport| Some((node.id.clone(), [node.host.clone()?, node.zone.clone()]));
    let locations = BTreeMap::from_iter(nodes.iter().filter_map(location));

    findings.extend(encryption::findings(&nodes));
    findings.push(replication(&report));
    for (subject, detail) in keys::warnings(&expiring_keys, now_ms()) {
        findings.push(finding(Severity::Warn, &subject, "expiry", detail));
    }
    if report.members.len() > 1 && unconfigured > 0 {
        // A warning would fail the scripts that expect none from a healthy cluster.
        let advice = format!(
            "recommended: set --alerting.quorum-loss-receiver, which is missing on {}. Without it, nobody is \
             notified when the loss of a quorum stops all alerts",
            pluralize(unconfigured, "node")
        );
        findings.push(finding(Severity::Ok, "cluster", "quorum alert", advice));
    }
    findings
        .extend(ring::cell_advice(&report).map(|advice| finding(Severity::Warn, "cluster", "cells", advice)));
    if report.cluster.is_some() && !locations.is_empty() {
        let shards: Vec<ShardReport> = api.report("/api/v1/status/shards").await?;
        findings.push(placement(shards.iter().map(|shard| &shard.slots[..]), &locations));
    }
    // A cluster without an archive responds with an error.
    if let Ok(archive) = api.report::<ArchiveReport>(archive::STATUS).await {
        findings.extend(archive.nodes.iter().flat_map(archive_findings));
    }
    match missing::fetch(api).await {
        Ok(ranges) => findings.extend(missing_findings(&ranges)),
        Err(error) => {
            let detail = format!("cannot tell whether replicas lack samples: {}", error.root_cause());
            findings.push(finding(Severity::Fail, "cluster", "missing", detail));
        }
    }
    if let Ok(regions) = api.report(region::STATUS).await {
        findings.extend(region_findings(&regions));
    }
    output.print(&findings, |findings| describe(findings))?;
    let is_broken = findings.iter().any(|finding| finding.verdict == Severity::Fail);
    Ok(if is_broken { Exit::Problem } else { Exit::Success })
}

/// One finding for each node and state of its missing ranges.
fn missing_findings(ranges: &[MissingRangeReport]) -> Vec<Finding> {
    let mut groups: BTreeMap<(&str, MissingState), Vec<&MissingRangeReport>> = BTreeMap::new();
    ranges.iter().for_each(|range| groups.entry((&range.node, range.state)).or_default().push(range));

    let describe = |((node, _), ranges): ((&str, MissingState), Vec<&MissingRangeReport>)| {
        let shards: BTreeSet<u16> = ranges.iter().map(|range| range.shard).collect();
        let windows_left = ranges.iter().filter_map(|range| range.windows_left).reduce(|all, one| all + one);
        let detail = format!(
            "lacks samples of {} ({}); {}. See `saturnctl shard missing`",
            pluralize(shards.len(), "shard"),
            ranges[0].cause.replace('_', " "),
            missing::describe_state(&MissingRangeReport { windows_left, ..ranges[0].clone() })
        );
        finding(Severity::Fail, node, "missing", detail)
    };
    groups.into_iter().map(describe).collect()
}

/// Findings about the other regions, and about the standbys of tenants.
fn region_findings(report: &RegionsReport) -> Vec<Finding> {
    let problems =
        report.problems.iter().map(|problem| finding(Severity::Fail, "cluster", "regions", problem));
    let regions = report.regions.iter().map(|region| match &region.error {
        Some(error) => finding(Severity::Warn, &format!("region {}", region.name), "reachable", error),
        None => finding(Severity::Ok, &format!("region {}", region.name), "reachable", "responds"),
    });
    let tenants = report.tenants.iter().map(|tenant| {
        let is_late = tenant.lag_seconds > LAG_SECONDS_MAX;
        let verdict = match (&tenant.problem, is_late) {
            (Some(_), true) => Severity::Fail,
            (None, false) if tenant.role != "promoting" => Severity::Ok,
            _ => Severity::Warn,
        };
        let problem = tenant.problem.as_ref().map(|problem| format!(": {problem}")).unwrap_or_default();
        let detail = format!(
            "{} here, paired with region {}; lag: {}{problem}",
            tenant.role,
            tenant.peer,
            region::describe_lag(tenant)
        );
        finding(verdict, &format!("tenant {}", tenant.tenant), "standby", detail)
    });
    problems.chain(regions).chain(tenants).chain(report.tenants.iter().flat_map(copy_findings)).collect()
}

/// Findings about the verification of a tenant's copy, and about the settings of a standby.
fn copy_findings(tenant: &ReplicationReport) -> Vec<Finding> {
    let subject = format!("tenant {}", tenant.tenant);
    let verified = tenant.verification.iter().map(|report| {
        let verdict = if report.problem.is_some() { Severity::Warn } else { Severity::Ok };
        finding(verdict, &subject, "verified copy", region::describe_verified(report))
    });
    let differences =
        tenant.differences.iter().map(|note| finding(Severity::Warn, &subject, "standby settings", note));
    verified.chain(differences).collect()
}

/// Findings about a node's archiving: lost objects, failed uploads, and a restore that is not done.
fn archive_findings(node: &ArchiveNodeReport) -> Vec<Finding> {
    let verdict =
        if node.pending.iter().any(|object| object.is_loss) { Severity::Fail } else { Severity::Warn };
    let upload = node
        .error
        .iter()
        .map(|error| finding(verdict, &node.node, "archive", format!("not up to date: {error}")));
    let restore = node.restore.iter().filter_map(|restore| match &restore.error {
        Some(error) => Some(finding(Severity::Fail, &node.node, "restore", format!("failed: {error}"))),
        None => restore.is_running.then(|| {
            finding(
                Severity::Warn,
                &node.node,
                "restore",
                format!("in progress: {} of {} objects restored", restore.done, restore.objects),
            )
        }),
    });
    let cleanup = node.cleanup_error.iter().map(|error| {
        finding(Severity::Warn, &node.node, "archive", format!("old objects are not removed: {error}"))
    });
    let partial = (node.partly_restored_shards > 0).then(|| {
        let detail = "only some archived samples are restored, and queries omit the others: run `saturnctl archive restore`";
        finding(Severity::Warn, &node.node, "restore", detail.to_owned())
    });
    upload.chain(cleanup).chain(restore).chain(partial).collect()
}

/// A drained node is meant to be stopped, and stays in the member list of each node for a moment after that.
fn unreachable_finding(member: &MemberReport, detail: String) -> Finding {
    if member.is_drained {
        let detail = format!("{detail}; it is drained, so remove it with `saturnctl ring forget`");
        return finding(Severity::Warn, &member.id, "reachable", detail);
    }
    finding(Severity::Fail, &member.id, "reachable", detail)
}

/// Returns the findings about a member, and its report if it responded.
async fn check_member(
    api: &ApiClient,
    member: &MemberReport,
    members: &[MemberReport],
) -> (Vec<Finding>, Option<NodeReport>) {
    let unreachable = |detail: String| (vec![unreachable_finding(member, detail)], None);
    let Some(address) = &member.http_address else {
        return unreachable("not seen since the node at --address started".into());
    };
    let call = api.on_member(member, async |api| {
        let (sent_at, sent_unix_ms) = (Instant::now(), now_ms());
        let report: NodeReport = api.report("/api/v1/status/node").await?;
        Ok((report, sent_unix_ms, i64::try_from(sent_at.elapsed().as_millis()).unwrap_or(i64::MAX)))
    });
    let state = &member.state;
    match tokio::time::timeout(MEMBER_TIMEOUT, call).await {
        Ok(Ok((mut report, sent_unix_ms, round_trip_ms))) => {
            // The member may not know yet that another member was removed.
            report.unreachable.retain(|peer, _| members.iter().any(|member| member.id == *peer));
            (evaluate_report(&member.id, address, &report, sent_unix_ms, round_trip_ms), Some(report))
        }
        Ok(Err(e)) => {
            unreachable(format!("no response from {address} (gossip: {state}): {}", e.root_cause()))
        }
        Err(_) => unreachable(format!(
            "no response from {address} within {} (gossip: {state})",
            format_duration(MEMBER_TIMEOUT)
        )),
    }
}

/// Checks that no shard has so many replicas on one host or in one zone that it needs them for its quorum.
/// `locations` has the host and the zone of each node that reports a host.
fn placement<'a>(
    shards: impl Iterator<Item = &'a [String]> + Clone,
    locations: &BTreeMap<String, [String; 2]>,
) -> Finding {
    for (index, kind) in ["host", "zone"].into_iter().enumerate() {
        let (mut count, mut shared) = (0, BTreeSet::new());
        for slots in shards.clone() {
            // While the replication factor changes, one node fills several slots.
            let nodes: BTreeSet<&String> = slots.iter().collect();
            let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
            for location in nodes.iter().filter_map(|node| locations.get(*node)) {
                *counts.entry(&location[index]).or_default() += 1;
            }
            let tolerated = (nodes.len().saturating_sub(1) / 2).max(1);
            counts.retain(|_, replicas| *replicas > tolerated);
            count += usize::from(!counts.is_empty());
            shared.extend(counts.into_keys());
        }
        if count > 0 {
            let detail = format!(
                "several replicas of {} share the {kind} {}, so its failure can stop writes and lose samples. \
                 Unless shards are still moving, spread the nodes over more {kind}s",
                pluralize(count, "shard"),
                Vec::from_iter(shared).join(", ")
            );
            return finding(Severity::Fail, "cluster", "placement", detail);
        }
    }
    finding(Severity::Ok, "cluster", "placement", "the replicas are spread over enough hosts and zones")
}

/// Derives findings from a member's report. Its clock was read at some point between the request and the
/// response.
fn evaluate_report(
    id: &str,
    address: &str,
    report: &NodeReport,
    sent_unix_ms: i64,
    round_trip_ms: i64,
) -> Vec<Finding> {
    let reachable = if report.ready {
        finding(Severity::Ok, id, "reachable", format!("ready at {address}"))
    } else {
        finding(Severity::Fail, id, "reachable", format!("responds at {address}, but is not ready"))
    };
    let before = (sent_unix_ms - report.unix_ms).max(0);
    let after = (report.unix_ms - (sent_unix_ms + round_trip_ms)).max(0);
    let offset = after - before;
    let clock = if offset.abs() > CLOCK_OFFSET_MS_MAX { Severity::Warn } else { Severity::Ok };
    let uncertainty = format!("offset from this host's clock is {offset}ms (round trip {round_trip_ms}ms)");
    let disk = match report.fsync_ms {
        Some(ms) if report.disk_problem.is_some() => {
            let verdict = if ms < HUNG_DISK_MS { Severity::Warn } else { Severity::Fail };
            finding(
                verdict,
                id,
                "disk",
                format!("slow: {}", report.disk_problem.as_deref().unwrap_or_default()),
            )
        }
        Some(ms) if ms <= FSYNC_MS_MAX => {
            finding(Severity::Ok, id, "disk", format!("fdatasync took {ms:.1}ms"))
        }
        Some(ms) => {
            let detail = format!("slow: fdatasync took {ms:.1}ms, which delays every write");
            finding(Severity::Warn, id, "disk", detail)
        }
        None => finding(Severity::Fail, id, "disk", "a test write to disk failed: see the node's log"),
    };
    let mut findings = vec![reachable, finding(clock, id, "clock", uncertainty), disk];
    findings.extend(reported_problems(id, report));
    findings.extend(credentials::findings(id, report));
    if let Some(receiver) = &report.quorum_loss_receiver {
        findings.push(match &report.quorum_loss_problem {
            Some(problem) => {
                finding(Severity::Warn, id, "quorum alert", format!("cannot notify {receiver}: {problem}"))
            }
            None => finding(Severity::Ok, id, "quorum alert", format!("notifies {receiver}")),
        });
    }
    for flag in &report.invalid_configs {
        let detail = format!(
            "cannot reload {flag}. The node keeps the previous settings, but may not start again. Its log has the error"
        );
        findings.push(finding(Severity::Warn, id, "configuration", detail));
    }
    findings
}

fn storage_problems(id: &str, report: &NodeReport) -> Vec<Finding> {
    let failed = report.storage_problem.iter().map(|problem| {
        format!("rejects writes: {problem}. The node recovers automatically once the disk works and has free space")
    });
    let damaged = report.storage_damage.iter().map(|damage| {
        format!(
            "the database is damaged: {damage}. Unless the node heals by itself, stop it and run `saturn salvage` \
             (err-saturn-data-damaged)"
        )
    });
    failed.chain(damaged).map(|detail| finding(Severity::Fail, id, "storage", detail)).collect()
}

/// The problems that a member reports about itself.
fn reported_problems(id: &str, report: &NodeReport) -> Vec<Finding> {
    let mut findings = storage_problems(id, report);
    let mut add = |verdict, check, detail: String| findings.push(finding(verdict, id, check, detail));
    if let Some(jump_ms) = report.clock_jump_ms {
        let hours = jump_ms as f64 / 3_600_000.0;
        let detail = format!(
            "jumped by {hours:+.1}h, so retention is paused. Fix the clock, or run `saturnctl clock \
             confirm` if it is correct"
        );
        add(Severity::Fail, "clock", detail);
    }
    for (member, reason) in &report.unreachable {
        let advice = format!(
            "If this persists while {member} is running, check firewalls and routes between the two nodes"
        );
        add(Severity::Fail, "network", format!("cannot reach {member} {reason}. {advice}"));
    }
    if let Some(ratio) = report.resent_segments_ratio {
        let detail = format!(
            "packet loss: the host retransmitted {:.1}% of its TCP segments. Check its interfaces for \
             errors (ip -s link)",
            100.0 * ratio
        );
        add(Severity::Warn, "network", detail);
    }
    if report.lost_shards > 0 {
        let detail = format!(
            "the disk lost data: {} shards are being repaired from the other replicas",
            report.lost_shards
        );
        add(Severity::Fail, "replica", detail);
    }
    if let Some(since) = &report.behind_since {
        add(
            Severity::Fail,
            "replica",
            format!("may be missing writes since {since}; it is catching up from the other replicas"),
        );
    }
    report.ignored_flags.iter().for_each(|flag| add(Severity::Warn, "settings", flag.clone()));
    report.rule_problems.iter().for_each(|problem| add(Severity::Warn, "rules", problem.clone()));
    for tenant in &report.deleting_tenants {
        add(Severity::Warn, "tenants", format!("the deletion of tenant {tenant} is not finished"));
    }
    for BlockedReport { setting, subject, count } in &report.blocked {
        add(
            Severity::Warn,
            "blocked",
            format!(
                "{subject}, {} in the last day. To allow them, change {setting}",
                pluralize(*count as usize, "time")
            ),
        );
    }
    findings
}

fn replication(report: &RingReport) -> Finding {
    let (all, factor) = (report.shards, report.replication_factor);
    let subject = "cluster";
    if report.cluster.is_none() {
        return finding(Severity::Fail, subject, "replication", "the cluster is not formed yet");
    }
    match (report.shards_without_quorum, report.under_replicated_shards) {
        (0, 0) => {
            let detail = format!("all {all} shards have {factor} replicas up");
            finding(Severity::Ok, subject, "replication", detail)
        }
        (0, _) if report.replicas_without_state > 0 => {
            let detail = format!(
                "{} replicas are up, but lack their shard's Raft state: see `saturnctl ring status`",
                report.replicas_without_state
            );
            finding(Severity::Fail, subject, "replication", detail)
        }
        (0, fewer) => {
            let detail = format!("{fewer} of {all} shards have fewer than {factor} replicas up");
            finding(Severity::Fail, subject, "replication", detail)
        }
        (none, _) => {
            let detail = format!(
                "{none} of {all} shards have no quorum: writes to them fail, and query results are \
                 incomplete"
            );
            finding(Severity::Fail, subject, "replication", detail)
        }
    }
}

fn describe(findings: &[Finding]) -> String {
    let rows: Vec<Vec<String>> = findings
        .iter()
        .map(|finding| {
            let verdict = match finding.verdict {
                Severity::Ok => "ok",
                Severity::Warn => "WARN",
                Severity::Fail => "FAIL",
            };
            vec![verdict.into(), finding.subject.clone(), finding.check.into(), finding.detail.clone()]
        })
        .collect();
    let failed = findings.iter().filter(|f| f.verdict == Severity::Fail).count();
    let warned = findings.iter().filter(|f| f.verdict == Severity::Warn).count();
    let summary = match (failed, warned) {
        (0, 0) => "All checks passed.".to_owned(),
        _ => format!("{failed} failed, {warned} warnings."),
    };
    format!("{}\n{summary}\n", format_table(&["", "SUBJECT", "CHECK", "FINDING"], &rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use saturn_proto::report::{CredentialKind, CredentialReport};

    fn report(unix_ms: i64, fsync_ms: Option<f64>) -> NodeReport {
        NodeReport {
            id: "n1".into(),
            zone: "a".into(),
            version: "0".into(),
            ready: true,
            unix_ms,
            fsync_ms,
            series: 0,
            head_samples: 0,
            wal_bytes: 0,
            disk_bytes: 0,
            web_certificate_expires: None,
            node_certificate_expires: None,
            storage_problem: None,
            clock_jump_ms: None,
            behind_since: None,
            lost_shards: 0,
            storage_damage: None,
            unreachable: BTreeMap::new(),
            resent_segments_ratio: None,
            blocked: Vec::new(),
            rule_problems: Vec::new(),
            deleting_tenants: Vec::new(),
            host: None,
            ignored_flags: Vec::new(),
            disk_problem: None,
            quorum_loss_receiver: None,
            quorum_loss_problem: None,
            expiring_keys: Vec::new(),
            invalid_configs: Vec::new(),
            encryption: None,
            credentials: Vec::new(),
        }
    }

    fn severities(report: &NodeReport) -> Vec<Severity> {
        evaluate_report("n1", "a:1", report, 1_000_000, 50).iter().map(|f| f.verdict).collect()
    }

    #[test]
    fn clock_between_request_and_response_is_correct() {
        assert_eq!(severities(&report(1_000_030, Some(1.0))), [Severity::Ok; 3]);
        assert_eq!(severities(&report(1_002_000, Some(1.0)))[1], Severity::Warn);
        assert_eq!(severities(&report(990_000, Some(1.0)))[1], Severity::Warn);
    }

    #[test]
    fn problems_reported_by_a_member_are_shown() {
        let unreachable = BTreeMap::from([("n2".to_owned(), "since noon: timed out".to_owned())]);
        let expiring =
            |kind, at| CredentialReport { kind, name: String::new(), problem: None, expires: Some(at) };
        let unhealthy = NodeReport {
            storage_problem: Some("no space".into()),
            credentials: vec![
                expiring(CredentialKind::Web, 1000 + 3 * 86_400),
                expiring(CredentialKind::Node, 999),
            ],
            clock_jump_ms: Some(-3_600_000),
            behind_since: Some("noon".into()),
            unreachable,
            resent_segments_ratio: Some(0.05),
            invalid_configs: vec!["--web.config.file".into()],
            ..report(1_000_000, Some(1.0))
        };
        let findings = evaluate_report("n1", "a:1", &unhealthy, 1_000_000, 50);
        let text = describe(&findings);
        let parts = [
            "no space",
            "-1.0h",
            "cannot reload --web.config.file",
            "expires in 3 days, after which clients cannot connect",
            "has expired, so other nodes cannot connect",
            "clock confirm",
            "cannot reach n2 since noon: timed out. If this persists while n2 is running, check firewalls",
            "5.0% of its TCP segments",
            "since noon; it is catching up",
        ];
        for part in parts {
            assert!(text.contains(part), "{part} is not in:\n{text}");
        }
        assert!(text.ends_with("5 failed, 3 warnings.\n"), "{text}");
    }

    #[test]
    fn replicas_must_not_share_a_host_or_a_zone() {
        let nodes = [("a", "h1", "z1"), ("b", "h2", "z2"), ("c", "h1", "z3"), ("d", "h4", "z2")];
        let locations =
            nodes.map(|(node, host, zone)| (node.to_owned(), [host, zone].map(str::to_owned))).into();
        for (slots, verdict, text) in [
            (["a", "b", "unknown"], Severity::Ok, "enough hosts"),
            (["a", "a", "b"], Severity::Ok, "enough hosts"),
            (["a", "b", "c"], Severity::Fail, "1 shard share the host h1"),
            (["a", "b", "d"], Severity::Fail, "1 shard share the zone z2"),
        ] {
            let slots = slots.map(str::to_owned);
            let found = placement([&slots[..]].into_iter(), &locations);
            assert!(found.verdict == verdict && found.detail.contains(text), "{found:?}");
        }
    }

    #[test]
    fn five_replicas_may_have_two_in_a_zone() {
        let slots = ["a", "b", "c", "d", "e"].map(str::to_owned);
        for (zones, verdict) in [("11223", Severity::Ok), ("11123", Severity::Fail)] {
            let locations = slots
                .iter()
                .zip(zones.chars())
                .map(|(node, zone)| (node.clone(), [node.clone(), zone.into()]));
            assert_eq!(placement([&slots[..]].into_iter(), &locations.collect()).verdict, verdict);
        }
    }

    #[test]
    fn slow_and_broken_disks_are_distinguished() {
        assert_eq!(severities(&report(1_000_000, Some(500.0)))[2], Severity::Warn);
        assert_eq!(severities(&report(1_000_000, None))[2], Severity::Fail);
    }
}
