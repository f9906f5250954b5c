//! The messages between the node that receives a push and the leader of its group.

use std::collections::BTreeMap;

use prost::Message;

/// The series that a change removes from its group, unless it has them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum Replaces {
    /// A push with invalid lines, which might have been the missing series.
    Nothing = 0,
    /// `POST`.
    SameNames = 1,
    /// `PUT` and `DELETE`.
    All = 2,
}

/// A request to change a group.
#[derive(Message)]
pub(crate) struct GroupChange {
    #[prost(string, tag = "1")]
    pub(crate) tenant: String,
    /// The canonical encoding of the grouping labels.
    #[prost(string, tag = "2")]
    pub(super) group: String,
    #[prost(enumeration = "Replaces", tag = "3")]
    pub(super) replaces: i32,
    #[prost(int64, tag = "4")]
    pub(super) time_ms: i64,
    /// The value of each float series, by its canonical labels.
    #[prost(btree_map = "string, double", tag = "5")]
    pub(super) series: BTreeMap<String, f64>,
    /// The native histograms, as messages of remote write.
    #[prost(btree_map = "string, bytes", tag = "6")]
    pub(super) histograms: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
pub(crate) struct GroupChanged {
    /// The timestamp for the samples of the push.
    #[prost(int64, tag = "1")]
    pub(super) time_ms: i64,
    /// The reason why the change was rejected.
    #[prost(string, optional, tag = "2")]
    pub(super) rejection: Option<String>,
}
