//! Bugs that can be injected into the simulated drivers, to show that the simulator detects them. The
//! production state machines are unchanged.

/// An injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A replica serves reads of past epochs.
    SkippedFence,
    /// A move continues although no node has received the record.
    SkippedBarrier,
    /// Activation and the last step are committed together.
    TwoStepMove,
    /// Any two of the four nodes acknowledge a write.
    AnyTwoOfFour,
    /// The target copies from one node of the shard, regardless of that node's record.
    UnfencedSource,
    /// A replica stores writes of past epochs.
    StaleEpochAccepted,
    /// A source sends its data while appends of the past epoch are in flight.
    UndrainedSource,
    /// A replica acknowledges samples that are not on its disk.
    AckBeforeSync,
    /// A copy is deleted without checking that the record is unchanged since the comparison.
    DropWithoutEpochCheck,
    /// A read that took long counts although the record has changed meanwhile.
    ReadWithoutFinalCheck,
    /// A node that receives a whole placement adopts it without applying its deletions.
    DeletionMissed,
    /// A node deletes while previously admitted appends are in flight.
    UndrainedDeletion,
    /// A node copies missing samples although the shard's record has changed since its request.
    RepairWithoutEpochCheck,
    /// A voter that lost an election does not campaign again.
    SingleCampaign,
    /// Writes use new shards before the records exclude readers that do not know them.
    UnannouncedShards,
    /// A replica serves a reader whose member list is older than the record requires.
    OutdatedReaderServed,
}
