//! Receives the series that another replica has admitted. Otherwise new series could use up a tenant's limit on this
//! node before the existing ones send their next sample.

use anyhow::{Context as _, bail};
use prost::Message as _;
use saturn_model::{Labels, ShardId, TenantId};
use saturn_proto::peer;
use saturn_proto::peer::shard_frame::Part;
use saturn_ring::{Epoch, NodeId};
use saturn_storage::AdmittedSeries;

use super::{FRAME_TIMEOUT, Transfers, shard_message};
use crate::peers::wire;

impl Transfers {
    /// Admits the series that `source` has in memory, regardless of the tenants' limits.
    ///
    /// # Errors
    /// If the source or the storage fails; one attempt is made.
    pub(crate) async fn pull_admitted(
        &self,
        (shard, epoch): (ShardId, Epoch),
        source: &NodeId,
    ) -> anyhow::Result<()> {
        let request = peer::StreamShardRequest {
            cluster: self.peers.cluster_bytes(),
            shard: Some(shard_message(shard, epoch)),
            admitted: true,
            ..Default::default()
        };
        let mut client = self.peers.transfer_client(source)?;
        let stream = tokio::time::timeout(FRAME_TIMEOUT, client.stream_shard(request)).await;
        let mut frames =
            stream.context("no response")?.map_err(|status| wire::peer_error(&status))?.into_inner();

        loop {
            let frame = tokio::time::timeout(FRAME_TIMEOUT, frames.message()).await.context("no response")?;
            match frame.map_err(|status| wire::peer_error(&status))?.and_then(|frame| frame.part) {
                Some(Part::Admitted(message)) => {
                    self.peers.replica.engine.admit_series(shard, series_from(&message)?).await?;
                    self.received_bytes.inc_by(message.encoded_len() as u64);
                    self.rate_limiter.consume(message.encoded_len()).await;
                }
                Some(Part::End(_)) => return Ok(()),
                Some(Part::Refusal(rejection)) => bail!(wire::rejection_from(rejection)?),
                _ => bail!("the stream ended before its last frame"),
            }
        }
    }
}

fn series_from(message: &peer::AdmittedSeries) -> anyhow::Result<AdmittedSeries> {
    Ok(AdmittedSeries {
        tenant: TenantId::new(&message.tenant)?,
        active_ms: message.active_ms,
        series: message.labels.iter().map(|labels| Labels::from_encoded(labels)).collect::<Result<_, _>>()?,
    })
}
