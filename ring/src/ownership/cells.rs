//! Cells: small groups of nodes that hold the same shards, so that few pairs of failed nodes stop a shard.
//!
//! A complete cell has just enough nodes to hold all replicas in as many zones as possible. Cells are a
//! preference: each node still gets its fair share of the slots. A node without a cell, a *spare*, takes its share from all
//! cells, and the other nodes of a zone stand in for a node that a cell lacks.
//!
//! The grouping runs in the state machine of Raft group 0, so changing it needs a new metadata version.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::{NodeId, PlacementMember, Zone};

/// Error for cells that cannot be formed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CellError {
    /// Cells have no effect with one replica.
    #[error("cells need a replication factor of 3 or 5")]
    SingleReplica,
    /// The node is not a member, is drained, or has the weight 0.
    #[error("{0} cannot be in a cell, because it is not a member that holds shards")]
    NoShards(NodeId),
    /// The node is listed more than once.
    #[error("{0} is listed more than once")]
    Repeated(NodeId),
    /// A cell has too few or too many nodes in a zone.
    #[error("the number of nodes that the cell {cell} has in zone {zone} must be {expected}, but is {found}")]
    WrongZones {
        /// The cell's nodes, separated by commas.
        cell: String,
        /// The zone.
        zone: Zone,
        /// The number of nodes of a complete cell in each zone.
        expected: usize,
        /// The number of listed nodes in the zone.
        found: usize,
    },
    /// A cell has too few or too many nodes, in a cluster with more zones than replicas.
    #[error("the cell {cell} must have {expected} nodes, each in another zone")]
    WrongSize {
        /// The cell's nodes, separated by commas.
        cell: String,
        /// The number of nodes of a complete cell.
        expected: usize,
    },
}

/// The number of a cell's nodes in each of its zones.
type ZoneCounts = BTreeMap<Zone, usize>;

/// The nodes of a complete cell: `per_zone` in each of `width` zones.
struct CellShape {
    zones: BTreeSet<Zone>,
    width: usize,
    per_zone: usize,
}

impl CellShape {
    fn of(members: &[PlacementMember], replication_factor: u8) -> Self {
        let holders = members.iter().filter(|member| member.holds_shards());
        let zones: BTreeSet<Zone> = holders.map(|member| member.zone.clone()).collect();
        let width = zones.len().min(replication_factor.into()).max(1);
        Self { zones, width, per_zone: usize::from(replication_factor).div_ceil(width).max(1) }
    }

    fn has_room(&self, cell: &ZoneCounts, zone: &Zone) -> bool {
        cell.get(zone).map_or(cell.len() < self.width, |count| *count < self.per_zone)
    }

    /// Checks that a cell is complete.
    fn check(&self, members: &[PlacementMember], indexes: &BTreeSet<usize>) -> Result<(), CellError> {
        let nodes = || indexes.iter().map(|index| &members[*index]);
        let cell = || nodes().map(|node| node.id.as_str()).collect::<Vec<_>>().join(",");
        for zone in &self.zones {
            let found = nodes().filter(|node| node.zone == *zone).count();
            if found != self.per_zone && (found > 0 || self.zones.len() == self.width) {
                return Err(CellError::WrongZones {
                    cell: cell(),
                    zone: zone.clone(),
                    expected: self.per_zone,
                    found,
                });
            }
        }
        let expected = self.width * self.per_zone;
        if indexes.len() == expected { Ok(()) } else { Err(CellError::WrongSize { cell: cell(), expected }) }
    }

    /// Takes the spares that a cell has room for. Zones with many spares go first, which leaves the most cells.
    fn take_spares(&self, mut cell: ZoneCounts, spares: &mut BTreeMap<Zone, VecDeque<usize>>) -> Vec<usize> {
        let next = || {
            let fitting = spares.iter_mut().filter(|(zone, _)| self.has_room(&cell, zone));
            let (zone, spares) = fitting.min_by_key(|(_, spares)| Reverse(spares.len()))?;
            *cell.entry(zone.clone()).or_default() += 1;
            spares.pop_front()
        };
        std::iter::from_fn(next).collect()
    }
}

/// The indexes of the members of each cell.
fn members_by_cell(members: &[PlacementMember]) -> BTreeMap<u16, BTreeSet<usize>> {
    let mut cells: BTreeMap<u16, BTreeSet<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate().filter(|(_, member)| member.holds_shards()) {
        member.cell.into_iter().for_each(|cell| _ = cells.entry(cell).or_default().insert(index));
    }
    cells
}

/// Puts spare nodes into cells that lack a node, and forms new cells from the rest. Nodes that hold no shards
/// leave their cells.
pub fn fill_cells(members: &mut [PlacementMember], replication_factor: u8) {
    members.sort();
    let shape = CellShape::of(members, replication_factor);
    let (mut cells, mut spares) =
        (BTreeMap::<u16, ZoneCounts>::new(), BTreeMap::<Zone, VecDeque<usize>>::new());
    for (index, member) in members.iter_mut().enumerate() {
        let cell = member.cell.take();
        if !member.holds_shards() {
            continue;
        }
        match cell
            .map(|cell| cells.entry(cell).or_default())
            .filter(|counts| shape.has_room(counts, &member.zone))
        {
            Some(counts) => {
                *counts.entry(member.zone.clone()).or_default() += 1;
                member.cell = cell;
            }
            None => spares.entry(member.zone.clone()).or_default().push_back(index),
        }
    }
    // The first cell may be incomplete. Its number records that the cluster uses cells.
    if cells.is_empty() {
        cells.insert(1, ZoneCounts::new());
    }
    let new_cells = (1..=u16::MAX).filter(|cell| !cells.contains_key(cell)).map(|cell| (cell, None));
    for (cell, counts) in cells.iter().map(|(cell, counts)| (*cell, Some(counts))).chain(new_cells) {
        if counts.is_none()
            && spares.values().filter(|spares| spares.len() >= shape.per_zone).count() < shape.width
        {
            break;
        }
        let taken = shape.take_spares(counts.cloned().unwrap_or_default(), &mut spares);
        taken.into_iter().for_each(|index| members[index].cell = Some(cell));
    }
}

/// Makes a cell of each `listed` group, and as many complete cells as possible of the other nodes. Complete
/// cells that lose no node stay as they are.
pub(crate) fn regroup(
    members: &mut [PlacementMember],
    replication_factor: u8,
    listed: &[Vec<NodeId>],
) -> Result<(), CellError> {
    let shape = CellShape::of(members, replication_factor);
    let (mut wanted, mut taken) = (Vec::new(), BTreeSet::new());
    for ids in listed {
        let mut cell = BTreeSet::new();
        for id in ids {
            let index = members.iter().position(|member| member.id == *id && member.holds_shards());
            let index = index.ok_or_else(|| CellError::NoShards(id.clone()))?;
            if !(taken.insert(index) && cell.insert(index)) {
                return Err(CellError::Repeated(id.clone()));
            }
        }
        shape.check(members, &cell)?;
        wanted.push(cell);
    }
    let mut cells = members_by_cell(members);
    cells.retain(|_, cell| {
        shape.check(members, cell).is_ok() && (cell.is_disjoint(&taken) || wanted.contains(cell))
    });
    wanted.retain(|cell| cells.values().all(|kept| kept != cell));
    let numbers: Vec<u16> =
        (1..=u16::MAX).filter(|cell| !cells.contains_key(cell)).take(wanted.len()).collect();
    cells.extend(numbers.into_iter().zip(wanted));
    members.iter_mut().for_each(|member| member.cell = None);
    for (cell, indexes) in cells {
        indexes.into_iter().for_each(|index| members[index].cell = Some(cell));
    }
    fill_cells(members, replication_factor);
    Ok(())
}

/// The number of complete cells, and the number that these members could form. A cluster without cells counts
/// as one cell.
pub fn count_cells(members: &[PlacementMember], replication_factor: u8) -> (usize, usize) {
    if replication_factor <= 1 {
        return (1, 1);
    }
    let shape = CellShape::of(members, replication_factor);
    let complete = |members: &[PlacementMember]| {
        members_by_cell(members).values().filter(|cell| shape.check(members, cell).is_ok()).count().max(1)
    };
    let mut regrouped = members.to_vec();
    regroup(&mut regrouped, replication_factor, &[]).expect("only listed cells can be invalid");
    (complete(members), complete(&regrouped))
}

#[cfg(test)]
mod tests;
