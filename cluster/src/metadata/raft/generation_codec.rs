//! Converts shard generations to and from their message in `proto/schema/meta.proto`.

use bytes::Bytes;
use saturn_proto::meta::{self, shard_generation};
use saturn_ring::{Generation, NodeId, ShardGeneration};
use uuid::Uuid;

use super::format::{Result, invalid};

pub(super) fn message(generation: &ShardGeneration) -> meta::ShardGeneration {
    let node = |(id, directory): &(NodeId, Generation)| shard_generation::Node {
        id: id.to_string(),
        generation: Bytes::copy_from_slice(directory.0.as_bytes()),
    };
    let slots =
        |nodes: &Vec<u16>| shard_generation::Slots { nodes: nodes.iter().copied().map(u32::from).collect() };
    meta::ShardGeneration {
        shards: generation.shards.into(),
        from_ms: generation.from_ms,
        restored_from_ms: generation.restored_from_ms,
        version: generation.version,
        nodes: generation.nodes.iter().map(node).collect(),
        slots: generation.slots.iter().map(slots).collect(),
    }
}

pub(super) fn generation(message: meta::ShardGeneration) -> Result<ShardGeneration> {
    let narrow = |number: u32| u16::try_from(number).map_err(invalid);
    let node = |node: shard_generation::Node| {
        let directory = Uuid::from_slice(&node.generation).map_err(invalid)?;
        Ok((NodeId::new(&node.id).map_err(invalid)?, Generation(directory)))
    };
    let slots = |slots: shard_generation::Slots| slots.nodes.into_iter().map(narrow).collect();
    Ok(ShardGeneration {
        shards: narrow(message.shards)?,
        from_ms: message.from_ms,
        restored_from_ms: message.restored_from_ms,
        version: message.version,
        nodes: message.nodes.into_iter().map(node).collect::<Result<_>>()?,
        slots: message.slots.into_iter().map(slots).collect::<Result<_>>()?,
    })
}
