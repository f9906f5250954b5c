//! Detects series that collide, although they were evaluated in different batches or on different nodes.
//!
//! An operation that can give two series the same labels records a claim for each: a hash of the operation and the
//! labels, and the steps that have values. The claims of all batches are checked together at the end.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::error::EvalError;
use crate::eval::base::block::SeriesName;
use crate::eval::base::row::{Row, any_absent, covering, is_absent};

/// The rule that two series with the same claim violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Collision {
    Labels,
    /// Two series have the same partner in a one-to-one match.
    Partner,
    /// Two series of a many-to-one match have the same partner and the same result labels.
    Match,
}

impl From<Collision> for EvalError {
    fn from(collision: Collision) -> Self {
        let message = match collision {
            Collision::Labels => "vector cannot contain metrics with the same labelset",
            Collision::Partner => {
                "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
            }
            Collision::Match => "multiple matches for labels: grouping labels must ensure unique matches",
        };
        Self::Execution(message.into())
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Claim {
    /// The number of the operation, in the order of evaluation.
    operation: u32,
    hash: [u8; 16],
    collision: Collision,
    first: u32,
    len: u32,
    /// A bit for each step without a value. Empty if there is none.
    gaps: Box<[u64]>,
}

impl Claim {
    fn steps(&self) -> std::ops::Range<usize> {
        self.first as usize..self.first as usize + self.len as usize
    }

    fn has(&self, step: usize) -> bool {
        let at = step - self.first as usize;
        self.gaps.get(at / 64).is_none_or(|gaps| gaps >> (at % 64) & 1 == 0)
    }
}

/// The claims of some series.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Claims {
    all: Vec<Claim>,
    gap_bytes: usize,
    /// The number of the current operation.
    #[serde(skip)]
    operation: u32,
}

impl Claims {
    /// Begins the evaluation of a batch in a stage. All batches then number their operations alike.
    pub(crate) fn begin_stage(&mut self, stage: u16) {
        self.operation = u32::from(stage) << 16;
    }

    pub(crate) fn begin_operation(&mut self) {
        self.operation += 1;
    }

    /// Claims a name at the steps at which `row` has values. Claims with different `scope` do not collide.
    pub(crate) fn add(&mut self, collision: Collision, scope: u64, name: &SeriesName, row: &Row) {
        let mut gaps = Box::default();
        if any_absent(row.values()) {
            let bits = |values: &[f64]| {
                values.iter().rev().fold(0_u64, |bits, value| bits << 1 | u64::from(is_absent(*value)))
            };
            gaps = row.values().chunks(64).map(bits).collect::<Box<[u64]>>();
        }

        let seed = scope << 1 | u64::from(name.drop_name);
        let hash = xxh3_128_with_seed(name.labels.as_encoded().as_bytes(), seed).to_le_bytes();
        let first = u32::try_from(row.steps().start).unwrap_or(u32::MAX);
        let len = u32::try_from(row.steps().len()).unwrap_or(u32::MAX);
        self.gap_bytes += size_of_val(&*gaps);
        self.all.push(Claim { operation: self.operation, hash, collision, first, len, gaps });
    }

    pub(crate) fn merge(&mut self, mut other: Self) {
        self.all.append(&mut other.all);
        self.gap_bytes = self.gap_bytes.saturating_add(other.gap_bytes);
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&self.all[..]).saturating_add(self.gap_bytes)
    }

    /// Whether two series have the same claim, at whichever steps.
    pub(crate) fn has_repeats(&mut self) -> bool {
        self.repeats().next().is_some()
    }

    /// Fails if two series have the same claim at the same step.
    pub(crate) fn check(&mut self) -> Result<(), Collision> {
        for same in self.repeats() {
            let steps = same.iter().map(Claim::steps).fold(0..0, covering);
            let mut is_taken = vec![false; steps.len()];
            for claim in same {
                for step in claim.steps().filter(|step| claim.has(*step)) {
                    if std::mem::replace(&mut is_taken[step - steps.start], true) {
                        return Err(claim.collision);
                    }
                }
            }
        }
        Ok(())
    }

    fn repeats(&mut self) -> impl Iterator<Item = &[Claim]> {
        let key = |claim: &Claim| (claim.operation, u128::from_le_bytes(claim.hash));
        self.all.sort_unstable_by_key(key);
        self.all.chunk_by(move |a, b| key(a) == key(b)).filter(|same| same.len() > 1)
    }
}
