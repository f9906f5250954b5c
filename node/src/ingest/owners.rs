//! What one node must decide for all, because senders reach any of them: the totals of deltas (`deltas.rs`, `total.rs`), which replica of an HA pair
//! counts (`pairs.rs`, `election.rs`), and the agents of a tenant (`fleet.rs`, `inventory.rs`, `rollout.rs`).
//! That node is the leader of a shard's Raft group, so there is at most one that a majority confirms.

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

/// What these questions begin with. They are postcard; all others between nodes are JSON.
pub(crate) const MARK: &[u8] = b"ingest 1\n";

#[derive(Serialize, Deserialize)]
enum Question {
    Add(deltas::Addition),
    Elect(pairs::Report),
    /// JSON, like its answer: heartbeats get new fields.
    Fleet(String),
}

/// Asks the owner of a key. A question may arrive twice.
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

/// Answers as the leader of a shard.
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
