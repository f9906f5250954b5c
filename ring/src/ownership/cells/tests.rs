//! Tests of the grouping into cells, and of the placement that follows from it.

use uuid::Uuid;

use super::*;
use crate::testing::{member, node};
use crate::{ClusterCommand, ClusterId, ClusterMeta, MemberChange, MemberError, MemberStatus, Placement};

fn nth(index: usize, zones: usize) -> PlacementMember {
    member(&format!("n{index}"), &format!("z{}", index % zones))
}

fn apply(meta: &mut ClusterMeta, change: MemberChange) -> Result<(), MemberError> {
    meta.apply(ClusterCommand { at_ms: 0, change })
}

fn without_cells(nodes: usize, zones: usize) -> ClusterMeta {
    let (mut meta, members) = (ClusterMeta::default(), (0..nodes).map(|index| nth(index, zones)).collect());
    apply(&mut meta, MemberChange::Bootstrap { replication_factor: 3, members }).unwrap();
    meta
}

fn with_cells(nodes: usize, zones: usize) -> ClusterMeta {
    let mut meta = without_cells(nodes, zones);
    fill_cells(&mut meta.members, 3);
    meta
}

fn form(meta: &ClusterMeta, shards: u16) -> Placement {
    Placement::form(ClusterId(Uuid::nil()), &meta.members, shards, meta.replication_factor).unwrap()
}

/// The pairs of nodes that hold a shard together.
fn critical_pairs(placement: &Placement) -> usize {
    let mut pairs = BTreeSet::new();
    for slots in placement.shards.iter().map(|record| &record.slots) {
        pairs.extend(slots.iter().flat_map(|a| slots.iter().filter(move |b| a < *b).map(move |b| (a, b))));
    }
    pairs.len()
}

fn cell_of(meta: &ClusterMeta, name: &str) -> Option<u16> {
    meta.member(&node(name)).unwrap().cell
}

fn ids(names: &str) -> Vec<NodeId> {
    names.split(',').map(node).collect()
}

#[test]
fn only_nodes_of_one_cell_share_shards() {
    for (nodes, zones, shards) in
        [(30, 3, 64), (30, 3, 256), (48, 3, 64), (30, 1, 64), (30, 5, 64), (30, 30, 64), (999, 3, 4096)]
    {
        let placement = form(&with_cells(nodes, zones), shards);
        assert_eq!(critical_pairs(&placement), nodes, "three pairs in each cell");
        let most = placement.members.iter().map(|member| placement.slots_of(&member.id)).max().unwrap();
        assert!(100 * most * nodes <= 115 * 3 * usize::from(shards), "{most} shards on one of {nodes} nodes");
    }
    assert!(critical_pairs(&form(&without_cells(30, 3), 64)) > 100);
}

#[test]
fn spares_get_their_share_and_become_a_cell() {
    let mut meta = with_cells(6, 3);
    for index in 6..8 {
        let before = form(&meta, 96);
        apply(&mut meta, MemberChange::Register(nth(index, 3))).unwrap();
        let moves = before.plan_towards(&form(&meta, 96));
        assert_eq!(cell_of(&meta, &format!("n{index}")), None);
        assert!(moves.len() == 32 && moves.iter().all(|planned| planned.to == nth(index, 3).id), "{moves:?}");
    }
    apply(&mut meta, MemberChange::Register(nth(8, 3))).unwrap();
    assert_eq!(["n6", "n7", "n8"].map(|name| cell_of(&meta, name)), [Some(3); 3]);
    assert_eq!((count_cells(&meta.members, 3), critical_pairs(&form(&meta, 96))), ((3, 3), 9));
}

#[test]
fn draining_or_replacing_a_node_moves_only_its_shards() {
    let mut meta = with_cells(12, 3);
    let before = form(&meta, 96);
    apply(&mut meta, MemberChange::SetStatus(node("n4"), MemberStatus::Draining)).unwrap();
    let moves = before.plan_towards(&form(&meta, 96));
    assert!(moves.len() == 24 && moves.iter().all(|planned| planned.from == node("n4")), "{moves:?}");
    apply(&mut meta, MemberChange::SetStatus(node("n4"), MemberStatus::Active)).unwrap();
    assert_eq!(before.plan_towards(&form(&meta, 96)), []);

    apply(&mut meta, MemberChange::Register(nth(13, 3))).unwrap();
    apply(&mut meta, MemberChange::Register(nth(16, 3))).unwrap();
    apply(&mut meta, MemberChange::Replace { old: node("n4"), new: node("n16") }).unwrap();
    apply(&mut meta, MemberChange::SetStatus(node("n13"), MemberStatus::Draining)).unwrap();
    let moves = before.plan_towards(&form(&meta, 96));
    assert!(moves.iter().all(|planned| (&planned.from, &planned.to) == (&node("n4"), &node("n16"))));
}

#[test]
fn existing_cluster_gets_cells_only_on_request() {
    let mut meta = without_cells(6, 3);
    (6..9).for_each(|index| apply(&mut meta, MemberChange::Register(nth(index, 3))).unwrap());
    assert!(meta.members.iter().all(|member| member.cell.is_none()));
    assert_eq!(count_cells(&meta.members, 3), (1, 3));
    let convert = MemberChange::FormCells(vec![ids("n0,n4,n8")]);
    apply(&mut meta, convert.clone()).unwrap();
    assert_eq!(["n0", "n4", "n8"].map(|name| cell_of(&meta, name)), [Some(1); 3]);
    assert_eq!(count_cells(&meta.members, 3), (3, 3));
    let converted = meta.clone();
    [convert, MemberChange::FormCells(Vec::new())]
        .into_iter()
        .for_each(|again| apply(&mut meta, again).unwrap());
    assert_eq!(meta, converted);
}

#[test]
fn incomplete_cells_are_merged_on_request() {
    let mut meta = with_cells(9, 3);
    for name in ["n3", "n7", "n8"] {
        apply(&mut meta, MemberChange::SetStatus(node(name), MemberStatus::Draining)).unwrap();
    }
    assert_eq!(count_cells(&meta.members, 3), (1, 2));
    apply(&mut meta, MemberChange::FormCells(Vec::new())).unwrap();
    assert_eq!((cell_of(&meta, "n0"), critical_pairs(&form(&meta, 64))), (Some(1), 6));
}

#[test]
fn cells_follow_the_replication_factor() {
    let mut meta = with_cells(12, 3);
    apply(&mut meta, MemberChange::SetReplicationFactor(5)).unwrap();
    assert_eq!(count_cells(&meta.members, 5), (2, 2));
    apply(&mut meta, MemberChange::SetReplicationFactor(1)).unwrap();
    assert_eq!(apply(&mut meta, MemberChange::FormCells(Vec::new())), Err(CellError::SingleReplica.into()));
    apply(&mut meta, MemberChange::SetReplicationFactor(3)).unwrap();
    assert_eq!(critical_pairs(&form(&meta, 64)), 12);
}

#[test]
fn impossible_cells_are_rejected_and_change_nothing() {
    let mut meta = without_cells(6, 3);
    let before = meta.clone();
    for (cells, reason) in [
        (vec![ids("n0,n1")], "the number of nodes that the cell n0,n1 has in zone z2 must be 1, but is 0"),
        (vec![ids("n0,n1,n2,n3")], "in zone z0 must be 1, but is 2"),
        (vec![ids("n0,n1,n2"), ids("n3,n4,n2")], "n2 is listed more than once"),
        (vec![ids("n0,n1,n9")], "n9 cannot be in a cell"),
    ] {
        let error = apply(&mut meta, MemberChange::FormCells(cells)).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(meta, before);
    }
    let error = apply(&mut without_cells(6, 6), MemberChange::FormCells(vec![ids("n0,n1")])).unwrap_err();
    assert_eq!(error.to_string(), "the cell n0,n1 must have 3 nodes, each in another zone");
}

#[test]
fn cells_keep_replicas_apart_and_nodes_balanced() {
    for (nodes, zones) in (4..=13).flat_map(|nodes| (1..=6).map(move |zones| (nodes, zones))) {
        let mut meta = with_cells(nodes, zones);
        check_against_plain_placement(meta.clone());
        apply(&mut meta, MemberChange::SetStatus(nth(nodes - 1, zones).id, MemberStatus::Draining)).unwrap();
        check_against_plain_placement(meta);
    }
}

fn check_against_plain_placement(mut meta: ClusterMeta) {
    let placement = form(&meta, 185);
    meta.members.iter_mut().for_each(|member| member.cell = None);
    let plain = form(&meta, 185);
    let zones_of = |slots: &[NodeId]| {
        slots.iter().map(|id| &meta.member(id).unwrap().zone).collect::<BTreeSet<_>>().len()
    };
    for (record, plain) in placement.shards.iter().zip(&plain.shards) {
        assert_eq!((record.holders().count(), zones_of(&record.slots)), (3, zones_of(&plain.slots)));
    }
    let most = |placement: &Placement| {
        meta.members.iter().map(|member| placement.slots_of(&member.id)).max().unwrap()
    };
    assert!(
        100 * most(&placement) <= 115 * most(&plain),
        "{} and {}: {:?}",
        most(&placement),
        most(&plain),
        placement.members
    );
}
