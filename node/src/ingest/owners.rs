//! Ingestion state that one node must hold for the whole cluster, because clients write to any node: the
//! running totals of deltas, and the elected replica of each HA pair.
//!
//! That node is the leader of a shard's Raft group, so a majority confirms at most one.

pub(super) mod deltas;
mod election;
pub(super) mod fleet;
pub(super) mod inventory;
pub(super) mod known;
pub(super) mod pairs;
pub(super) mod rollout;
mod total;

use bytes::Bytes;
use saturn_model::{Fingerprint, ShardId, TenantId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::known::Owners;
use super::Ingest;
use super::store::{Refused, Store};

/// The prefix of these requests. They are encoded with postcard; all other service requests are JSON.
pub(crate) const MARK: &[u8] = b"ingest 1\n";

#[derive(Serialize, Deserialize)]
enum Question {
    Add(deltas::Addition),
    Elect(pairs::Report),
    /// JSON, like its answer: heartbeats get new fields.
    Fleet(String),
}

/// Sends a request to the leader of the shard of `key`. A request may be delivered twice.
async fn ask<A: DeserializeOwned>(
    store: &Store,
    key: Fingerprint,
    question: &Question,
) -> Result<A, Refused> {
    let question =
        postcard::to_extend(&(&store.tenant.id, question), MARK.to_vec()).map_err(Refused::unavailable)?;
    let answer =
        store.serving.cluster.ask(key.shard(store.tenant.written.cluster_shards()), question.into()).await;
    postcard::from_bytes(&answer.map_err(Refused::unavailable)?).map_err(Refused::unavailable)
}

/// Handles a request as the leader of a shard.
pub(crate) async fn answer(
    ingest: &Ingest,
    shard: Option<ShardId>,
    question: &[u8],
) -> Result<Bytes, String> {
    let (tenant, question): (TenantId, Question) =
        postcard::from_bytes(question).map_err(|error| error.to_string())?;
    let store = Store::new(ingest, &tenant).map_err(|refused| refused.text)?;
    let lead = store.serving.cluster.leads().into_iter().find(|lead| Some(lead.shard) == shard);
    let lead = lead.ok_or("another node leads the shard now")?;
    let answering = async move {
        let Owners { totals, elections, .. } = &*store.ingest.owners;
        let answer = match question {
            Question::Add(addition) => postcard::to_allocvec(&totals.add(&store, lead, addition).await?),
            Question::Fleet(request) => postcard::to_allocvec(&fleet::answer(&store, lead, &request).await?),
            Question::Elect(report) => postcard::to_allocvec(&elections.hear(&store, lead, report).await?),
        };
        answer.map(Bytes::from).map_err(Refused::unavailable)
    };
    ingest.work.spawn(answering).await.map_err(|error| error.to_string())?.map_err(|refused| refused.text)
}
