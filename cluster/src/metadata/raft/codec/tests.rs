//! Golden tests of every message in every metadata version.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;

use saturn_model::{MatchOp, Matcher, Selection, TenantId, TimestampMs};
use saturn_ring::{
    ClusterChange, ClusterCommand, ClusterMeta, Epoch, Generation, Grant, Key, KeyChange, MemberChange,
    MemberStatus, NodeId, PlacementMember, RecordChange, RecordStep, Scope, SealedWindow, ShardCommand,
    ShardMeta, ShardRecord, Spread, TenantChanges, TenantRecord, TenantSpread, Tenants, Zone,
};
use uuid::Uuid;

use super::super::format::{MARK, decode, encode};
use super::super::types::{Row, RowsCommand};
use super::*;
use crate::membership::levels::Spoken;

/// The golden file of each metadata version, which every later release must read. Each line has a name and
/// the encoded bytes.
const GOLDEN: [&str; 7] = [
    "testdata/metadata/level-0.txt",
    "testdata/metadata/level-1.txt",
    "testdata/metadata/level-2.txt",
    "testdata/metadata/level-3.txt",
    "testdata/metadata/level-4.txt",
    "testdata/metadata/level-5.txt",
    "testdata/metadata/level-6.txt",
];

fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

fn nodes(names: &[&str]) -> BTreeSet<NodeId> {
    names.iter().map(|name| node(name)).collect()
}

fn voter(number: u128) -> Voter {
    Voter(Uuid::from_u128(number))
}

fn at(term: u64, index: u64) -> LogId<Voter> {
    LogId::new(CommittedLeaderId::new(term, voter(7)), index)
}

fn member(name: &str) -> PlacementMember {
    PlacementMember {
        id: node(name),
        generation: Generation(Uuid::from_u128(9)),
        zone: Zone::new("z").expect("valid"),
        weight: 50,
        standing: MemberStatus::Draining,
        stands_for: Some(node("old")),
    }
}

fn selection() -> Selection {
    Selection {
        tenant: TenantId::new("demo").expect("valid"),
        matchers: vec![Matcher::new("job", MatchOp::NotRegex, "a|b.*").expect("valid")],
        start: TimestampMs(i64::MIN),
        end: TimestampMs(5),
        windows: None,
    }
}

/// A move under way and a deletion.
fn record() -> ShardRecord {
    let stable = ShardRecord::stable(Epoch(3), vec![node("a"), node("b"), node("c")]);
    let deleted = stable.delete(Uuid::from_u128(1), vec![selection()]).expect("fits");
    deleted.begin(1, &node("d")).expect("fits")
}

fn tenants() -> Tenants {
    let (demo, settings) =
        (TenantId::new("demo").expect("valid"), [("retention".to_owned(), u64::MAX)].into());
    let spread = TenantSpread { wanted: None, now: Spread { written: 8, read: 0 }, narrowed_ms: 5 };
    let default = TenantRecord { settings, spread: Some(TenantSpread::new(0, 0)), ..TenantRecord::default() };
    let own = TenantRecord { spread: Some(spread), ..TenantRecord::default() };
    Tenants { unnamed: Some(demo.clone()), default, records: [(demo, own)].into(), widened: 7, required: 6 }
}

/// The commands that version 2 added.
fn commands_about_tenants() -> Vec<MetaCommand> {
    let changes: TenantChanges = [("shards".to_owned(), Some(9)), ("retention".to_owned(), None)].into();
    let changes = [
        MemberChange::DecideTenants(tenants()),
        MemberChange::SetTenant { tenant: tenants().unnamed, changes: changes.clone() },
        MemberChange::SetTenant { tenant: None, changes },
        MemberChange::UseSpreads(7),
        MemberChange::NarrowReads,
    ];
    changes.map(|change| MetaCommand::Cluster(ClusterCommand { at_ms: 9, change })).into()
}

fn key() -> Key {
    let tenants = ["a", "Team.B"].map(|name| TenantId::new(name).expect("valid"));
    Key {
        name: "Prometheus of team B".into(),
        grant: Grant { scopes: Scope::ALL.into(), tenants: Some(tenants.into()) },
        created_ms: 5,
        expires_ms: Some(0),
        digest: [1; 32],
        former: Some(([2; 32], 9)),
        settings: BTreeMap::new(),
    }
}

fn key_with_settings() -> Key {
    let settings = [("critical", 1), ("write_rate_max", 1000)];
    Key { settings: settings.map(|(name, value)| (name.to_owned(), value)).into(), ..key() }
}

/// The commands that version 3 added.
fn commands_about_keys() -> Vec<MetaCommand> {
    let all = Key { grant: Grant::everything(), expires_ms: None, former: None, ..key() };
    let changes = [
        KeyChange::Create(key()),
        KeyChange::Create(all),
        KeyChange::Rotate { digest: [3; 32], former_until_ms: 7 },
        KeyChange::Revoke,
    ];
    let change = |change| MemberChange::ChangeKey("k7".into(), change);
    changes.map(|new| MetaCommand::Cluster(ClusterCommand { at_ms: 9, change: change(new) })).into()
}

/// The commands that version 4 added.
fn commands_about_replication() -> Vec<MetaCommand> {
    let resize = RecordStep::Resize { slots: vec![node("a"), node("b"), node("a")] };
    vec![
        MetaCommand::Cluster(ClusterCommand { at_ms: 9, change: MemberChange::Replicate(3) }),
        MetaCommand::Shard(ShardCommand::Step { at_ms: 9, epoch: Epoch(4), step: resize }),
    ]
}

fn rows() -> Vec<Row> {
    vec![Row { key: b"a".into(), value: Some(b"b".into()) }, Row { key: b"c".into(), value: None }]
}

fn commands() -> Vec<MetaCommand> {
    let members = [
        MemberChange::Found { replication_factor: 3, members: vec![member("a"), member("b")] },
        MemberChange::Register(member("a")),
        MemberChange::Stand(node("a"), MemberStatus::Active),
        MemberChange::Replace { old: node("a"), new: node("b") },
        MemberChange::Forget(node("a")),
        MemberChange::Pause(true),
        MemberChange::Renew {
            id: node("a"),
            former: Generation(Uuid::from_u128(1)),
            generation: Generation(Uuid::max()),
        },
        MemberChange::Speak(1),
    ];
    let steps = [
        RecordStep::Begin { slot: 2, to: node("d") },
        RecordStep::Activate { fenced: nodes(&["a", "b"]), sources: nodes(&["a"]) },
        RecordStep::Finish { fenced: nodes(&["b"]) },
        RecordStep::Abort,
        RecordStep::Settle { known: nodes(&[]) },
    ];
    let steps = steps.map(|step| ShardCommand::Step { at_ms: -1, epoch: Epoch(4), step });
    let shard = [
        ShardCommand::Found(record()),
        ShardCommand::Delete { id: Uuid::from_u128(5), selections: vec![selection()] },
        ShardCommand::Seal { epoch: Epoch(9), window_ms: 7_200_000, digest: [3; 32] },
    ];
    let members =
        members.map(|change| MetaCommand::Cluster(ClusterCommand { at_ms: 1_700_000_000_000, change }));
    members.into_iter().chain(steps.into_iter().chain(shard).map(MetaCommand::Shard)).collect()
}

fn members() -> StoredMembership<Voter, EmptyNode> {
    let lists = vec![BTreeSet::from([voter(1), voter(2)]), BTreeSet::from([voter(3)])];
    let all: BTreeMap<Voter, EmptyNode> = (1..=4).map(|number| (voter(number), EmptyNode::new())).collect();
    StoredMembership::new(Some(at(2, 5)), Membership::new(lists, all))
}

/// Returns sample states for a metadata version. Version 0 has no field for the version itself.
fn states(speaks: u32) -> [Saved; 3] {
    let change = ClusterChange { at_ms: 5, version: 2, what: "a joined".into() };
    let cluster = ClusterMeta {
        version: 2,
        replication_factor: 3,
        members: vec![member("a")],
        is_paused: true,
        history: VecDeque::from([change]),
        speaks,
        tenants: if speaks < 2 { Arc::default() } else { Arc::new(tenants()) },
        keys: match speaks {
            0..3 => Arc::default(),
            3..6 => Arc::new([("k7".into(), key())].into()),
            _ => Arc::new([("k7".into(), key_with_settings())].into()),
        },
    };
    let sealed = [(0, Some([1; 32])), (7_200_000, None)];
    let sealed = sealed.map(|(start, digest)| (start, SealedWindow { generation: 2, digest }));
    let shard = ShardMeta {
        record: Some(record()),
        sealed: BTreeMap::from(sealed),
        history: VecDeque::from([RecordChange { at_ms: 6, record: record() }]),
    };
    let rows = if speaks < 5 { Vec::new() } else { rows() };
    let saved = |state| Saved { applied: Some(at(2, 9)), membership: members(), state, rows: rows.clone() };
    let empty = GroupState::Shard(ShardMeta::default());
    [
        saved(GroupState::Cluster(cluster)),
        saved(GroupState::Shard(shard)),
        Saved { applied: None, membership: StoredMembership::default(), state: empty, rows: Vec::new() },
    ]
}

/// Encodes values in one metadata version, checks that they round-trip, and collects the golden lines.
struct Written {
    spoken: Spoken,
    lines: Vec<String>,
}

impl Written {
    fn add<T: Coded + Debug>(&mut self, name: &str, value: &T) {
        let bytes = encode(value, &self.spoken);
        assert_eq!(bytes.starts_with(&MARK), self.spoken.level() > 0, "{name}");
        let back: T = decode(&bytes).expect(name);
        assert_eq!(format!("{back:?}"), format!("{value:?}"));
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.lines.push(format!("{name} {hex}"));
    }
}

fn written(level: u32) -> String {
    let mut written = Written { spoken: Spoken::default(), lines: Vec::new() };
    written.spoken.raise(level);
    let vote = Vote::new_committed(3, voter(1));
    let about_tenants = if level < 2 { Vec::new() } else { commands_about_tenants() };
    let about_keys = if level < 3 { Vec::new() } else { commands_about_keys() };
    let about_replication = if level < 4 { Vec::new() } else { commands_about_replication() };
    let about_rows = MetaCommand::Rows(RowsCommand { term: 7, rows: rows() });
    let about_rows = (level >= 5).then_some(about_rows);
    let set_key =
        KeyChange::Set([("critical".to_owned(), Some(1)), ("query_rate_max".to_owned(), None)].into());
    let set_key = MemberChange::ChangeKey("k7".into(), set_key);
    let set_key = MetaCommand::Cluster(ClusterCommand { at_ms: 9, change: set_key });
    let set_key = (level >= 6).then_some(set_key);
    let later = about_tenants.into_iter().chain(about_keys).chain(about_replication).chain(about_rows);
    let later = later.chain(set_key);
    for command in commands().into_iter().chain(later) {
        written.add("command", &command);
        written.add("entry", &Entry::<Types> { log_id: at(1, 2), payload: EntryPayload::Normal(command) });
    }
    let membership = EntryPayload::Membership(members().membership().clone());
    let entries: Vec<Entry<Types>> = [EntryPayload::Blank, membership]
        .into_iter()
        .map(|payload| Entry { log_id: at(1, 300), payload })
        .collect();
    entries.iter().for_each(|entry| written.add("entry", entry));
    states(level).iter().for_each(|state| written.add("state", state));
    written.add("vote", &vote);
    // The last term whose encoding in version 0 differs from the magic bytes.
    written.add("vote", &Vote::new((1 << 28) - 1, voter(2)));
    written.add("place", &at(0, 0));
    let (prev_log_id, leader_commit) = (Some(at(1, 299)), None);
    written.add("append", &AppendEntriesRequest::<Types> { vote, prev_log_id, entries, leader_commit });
    for reply in [
        AppendEntriesResponse::Success,
        AppendEntriesResponse::PartialSuccess(Some(at(1, 1))),
        AppendEntriesResponse::PartialSuccess(None),
        AppendEntriesResponse::Conflict,
        AppendEntriesResponse::HigherVote(vote),
    ] {
        written.add("append-reply", &reply);
    }
    written.add("ask-vote", &VoteRequest::new(vote, Some(at(5, 6))));
    written.add("vote-reply", &VoteResponse { vote, vote_granted: true, last_log_id: None });
    let (last_log_id, last_membership) = (Some(at(2, 9)), members());
    let meta = SnapshotMeta { last_log_id, last_membership, snapshot_id: "1-9".into() };
    written.add("snapshot", &(vote, meta, vec![1, 2, 3]));
    written.add("snapshot-reply", &SnapshotResponse { vote });
    written.lines.join("\n") + "\n"
}

/// To add a version, write its file once with `SATURN_WRITE_GOLDEN=1`. Existing files never change.
#[test]
fn what_was_once_written_is_read_and_written_alike() {
    for (level, file) in (0..).zip(GOLDEN) {
        let now = written(level);
        if std::env::var_os("SATURN_WRITE_GOLDEN").is_some() && !std::path::Path::new(file).exists() {
            std::fs::write(file, &now).expect("written");
        }
        let golden = std::fs::read_to_string(file).expect(file);
        for (line, (golden, now)) in golden.lines().zip(now.lines()).enumerate() {
            assert_eq!(golden, now, "line {} of {file}", line + 1);
        }
        assert_eq!(golden.lines().count(), now.lines().count());
    }
}

#[test]
fn what_a_later_version_wrote_is_named_and_damage_is_no_panic() {
    let later = [&MARK[..], &[2, 0]].concat();
    let error = decode::<MetaCommand>(&later).expect_err("unknown").to_string();
    assert!(error.contains("format 2, which only a newer version"), "{error}");
    let spoken = Spoken::default();
    spoken.raise(1);
    for state in states(1) {
        let bytes = encode(&state, &spoken);
        for end in 0..bytes.len() {
            let _ = decode::<Saved>(&bytes[..end]);
        }
    }
}
