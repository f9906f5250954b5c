//! Converts commands and states of the groups to and from their messages in `proto/schema/meta.proto`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use saturn_model::TenantId;
use saturn_proto::convert;
use saturn_proto::meta::{
    self, ClusterCommand as ClusterMessage, ClusterState, Member, ShardCommand as ShardMessage, ShardState,
    cluster_command, shard_command, shard_state,
};
use saturn_ring::{
    BlockedQuery, ClusterChange, ClusterCommand, ClusterMeta, EarlierShardSize, Epoch, Generation,
    MemberChange, MemberStatus, MissingChange, NodeId, PlacementMember, RecordChange, RecordStep,
    SealedWindow, SettingsLog, ShardCommand, ShardGenerations, ShardMeta, ShardRecord, ShuffleShardSize,
    TenantConfigs, TenantControl, TenantRecord, TenantShardSize, WidenedDeletion, Zone,
};
use uuid::Uuid;

use super::generation_codec as generations;
use super::key_codec::{self as keys, digest};
use super::region_codec as regions;
use crate::metadata::raft::format::{Result, invalid};
use crate::metadata::raft::types::{MetaCommand, StoreCommand, StoreEntry};
use crate::peers::wire;

fn node(id: &str) -> Result<NodeId> {
    NodeId::new(id).map_err(invalid)
}

fn nodes(ids: &[String]) -> Result<BTreeSet<NodeId>> {
    ids.iter().map(|id| node(id)).collect()
}

fn node_names(nodes: &BTreeSet<NodeId>) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

pub(super) fn uuid(bytes: &[u8]) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| invalid(format!("an id has {} bytes, expected 16", bytes.len())))
}

pub(super) fn uuid_bytes(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn narrow_number<N: TryFrom<u32>>(number: u32, what: &str) -> Result<N> {
    N::try_from(number).map_err(|_| invalid(format!("{what} {number} is out of range")))
}

fn member_status(draining: bool) -> MemberStatus {
    if draining { MemberStatus::Draining } else { MemberStatus::Active }
}

fn member_message(member: &PlacementMember) -> Member {
    Member {
        id: member.id.to_string(),
        generation: uuid_bytes(member.generation.0),
        zone: member.zone.to_string(),
        weight: member.weight,
        draining: member.standing == MemberStatus::Draining,
        stands_for: member.replaces.as_ref().map(ToString::to_string).unwrap_or_default(),
        cell: member.cell.map(u32::from),
    }
}

fn member(message: &Member) -> Result<PlacementMember> {
    let replaces = Some(&message.stands_for).filter(|id| !id.is_empty());
    Ok(PlacementMember {
        id: node(&message.id)?,
        generation: Generation(uuid(&message.generation)?),
        zone: Zone::new(&message.zone).map_err(invalid)?,
        weight: message.weight,
        standing: member_status(message.draining),
        replaces: replaces.map(|id| node(id)).transpose()?,
        cell: message.cell.map(|cell| narrow_number(cell, "cell")).transpose()?,
    })
}

fn record(message: Option<saturn_proto::peer::ShardRecord>) -> Result<ShardRecord> {
    wire::record_from(message.ok_or_else(|| invalid("a record is missing"))?).map_err(invalid)
}

pub(super) fn command_message(command: &MetaCommand) -> meta::Command {
    use meta::command::Group;
    let group = match command {
        MetaCommand::Cluster(command) => Group::Cluster(cluster_message(command)),
        MetaCommand::Shard(command) => Group::Shard(shard_message(command)),
        MetaCommand::Store(command) => {
            Group::Rows(meta::RowsCommand { term: command.term, rows: entries_message(&command.entries) })
        }
    };
    meta::Command { group: Some(group) }
}

pub(super) fn command(message: meta::Command) -> Result<MetaCommand> {
    use meta::command::Group;
    Ok(match message.group {
        Some(Group::Cluster(message)) => MetaCommand::Cluster(cluster_command(message)?),
        Some(Group::Shard(message)) => MetaCommand::Shard(shard_command(message)?),
        Some(Group::Rows(message)) => {
            MetaCommand::Store(StoreCommand { term: message.term, entries: store_entries(message.rows) })
        }
        None => {
            return Err(invalid(
                "unknown kind of Raft group in a command; a newer version of saturn may have written it",
            ));
        }
    })
}

pub(super) fn entries_message(entries: &[StoreEntry]) -> Vec<meta::Row> {
    let message = |entry: &StoreEntry| meta::Row {
        key: entry.key.clone().into(),
        value: entry.value.clone().map(Into::into),
    };
    entries.iter().map(message).collect()
}

pub(super) fn store_entries(messages: Vec<meta::Row>) -> Vec<StoreEntry> {
    let entry = |entry: meta::Row| StoreEntry { key: entry.key.into(), value: entry.value.map(Into::into) };
    messages.into_iter().map(entry).collect()
}

fn cluster_message(command: &ClusterCommand) -> ClusterMessage {
    use cluster_command::{Change, Found, Renew, Replace, SetTenant, Stand};
    let change = match &command.change {
        MemberChange::Bootstrap { replication_factor, members } => Change::Found(Found {
            replication_factor: u32::from(*replication_factor),
            members: members.iter().map(member_message).collect(),
        }),
        MemberChange::Register(member) => Change::Register(member_message(member)),
        MemberChange::SetStatus(id, status) => {
            Change::Stand(Stand { node: id.to_string(), draining: *status == MemberStatus::Draining })
        }
        MemberChange::Replace { old, new } => {
            Change::Replace(Replace { old: old.to_string(), new: new.to_string() })
        }
        MemberChange::Remove(id) => Change::Forget(id.to_string()),
        MemberChange::Pause(is_paused) => Change::Pause(*is_paused),
        MemberChange::Renew { id, former, generation } => Change::Renew(Renew {
            node: id.to_string(),
            former: uuid_bytes(former.0),
            generation: uuid_bytes(generation.0),
        }),
        MemberChange::SetMetadataVersion(level) => Change::Speak(*level),
        MemberChange::InitTenants(tenants) => Change::DecideTenants(tenants_message(tenants)),
        MemberChange::SetTenant { tenant, changes } => {
            let tenant = tenant.as_ref().map(ToString::to_string).unwrap_or_default();
            let (values, unset) = keys::settings_message(changes);
            Change::SetTenant(SetTenant { tenant, values, unset })
        }
        MemberChange::ApplyShardSizes(version) => Change::UseSpreads(*version),
        MemberChange::SetIngest(tenant, text) => Change::SetIngest(cluster_command::SetIngest {
            tenant: tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
            text: text.clone(),
        }),
        MemberChange::ControlTenant(control) => control_message(control),
        MemberChange::NarrowReads => Change::NarrowReads(true),
        MemberChange::ChangeRegions(change) => regions::change_message(change),
        MemberChange::ChangeKey(id, change) => Change::ChangeKey(keys::change_message(id, change)),
        MemberChange::SetReplicationFactor(factor) => Change::Replicate(u32::from(*factor)),
        MemberChange::AddShards(generation) => Change::AddShards(generations::message(generation)),
        MemberChange::StartShards { shards, from_ms } => Change::StartShards(cluster_command::StartShards {
            shards: u32::from(*shards),
            from_ms: *from_ms,
        }),
        MemberChange::FormCells(cells) => {
            let cell = |ids: &Vec<NodeId>| shard_command::Nodes {
                ids: ids.iter().map(ToString::to_string).collect(),
            };
            Change::FormCells(cluster_command::FormCells { cells: cells.iter().map(cell).collect() })
        }
    };
    ClusterMessage { at_ms: command.at_ms, change: Some(change) }
}

fn control_message(control: &TenantControl) -> cluster_command::Change {
    use cluster_command::{BlockQuery, Change};
    let block = |tenant: &Option<TenantId>, rule| BlockQuery {
        tenant: tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
        rule: Some(rule),
    };
    match control {
        TenantControl::BlockQuery(tenant, rule) => {
            Change::BlockQuery(block(tenant, blocked_query_message(rule)))
        }
        TenantControl::UnblockQuery(tenant, pattern) => Change::UnblockQuery(block(
            tenant,
            meta::BlockedQuery { pattern: pattern.clone(), ..Default::default() },
        )),
        TenantControl::BeginDeletion(tenant) => Change::BeginDeletion(tenant.to_string()),
        TenantControl::FinishDeletion(tenant) => Change::FinishDeletion(tenant.to_string()),
        TenantControl::WidenDeletion(tenant, deletion) => {
            Change::WidenDeletion(cluster_command::WidenDeletion {
                tenant: tenant.to_string(),
                deletion: Some(widened_deletion_message(deletion)),
            })
        }
        TenantControl::AdoptShardSizes { tenant, archived, takes_history } => {
            Change::AdoptSpreads(cluster_command::AdoptSpreads {
                tenant: tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
                archived: Some(tenant_record_message(archived)),
                takes_history: *takes_history,
            })
        }
    }
}

fn widened_deletion_message(
    WidenedDeletion { times, metric }: &WidenedDeletion,
) -> meta::tenant_record::WidenedDeletion {
    meta::tenant_record::WidenedDeletion { start_ms: times.start, end_ms: times.end, metric: metric.clone() }
}

fn widened_deletion(message: meta::tenant_record::WidenedDeletion) -> WidenedDeletion {
    WidenedDeletion { times: message.start_ms..message.end_ms, metric: message.metric }
}

fn widen_deletion(message: cluster_command::WidenDeletion) -> Result<TenantControl> {
    let tenant = TenantId::new(&message.tenant).map_err(invalid)?;
    Ok(TenantControl::WidenDeletion(tenant, widened_deletion(message.deletion.unwrap_or_default())))
}

fn adopt_shard_sizes(message: cluster_command::AdoptSpreads) -> Result<TenantControl> {
    Ok(TenantControl::AdoptShardSizes {
        tenant: optional_tenant(&message.tenant)?,
        archived: Box::new(tenant_record(message.archived.unwrap_or_default())?),
        takes_history: message.takes_history,
    })
}

fn blocked_query_message(rule: &BlockedQuery) -> meta::BlockedQuery {
    let BlockedQuery { pattern, is_regex, reason } = rule.clone();
    meta::BlockedQuery { pattern, is_regex, reason }
}

fn blocked_query(meta::BlockedQuery { pattern, is_regex, reason }: meta::BlockedQuery) -> BlockedQuery {
    BlockedQuery { pattern, is_regex, reason }
}

fn cluster_command(message: ClusterMessage) -> Result<ClusterCommand> {
    use cluster_command::Change;
    let change = match message.change {
        Some(Change::Found(found)) => MemberChange::Bootstrap {
            replication_factor: narrow_number(found.replication_factor, "replication factor")?,
            members: found.members.iter().map(member).collect::<Result<_>>()?,
        },
        Some(Change::Register(message)) => MemberChange::Register(member(&message)?),
        Some(Change::Stand(stand)) => {
            MemberChange::SetStatus(node(&stand.node)?, member_status(stand.draining))
        }
        Some(Change::Replace(replace)) => {
            MemberChange::Replace { old: node(&replace.old)?, new: node(&replace.new)? }
        }
        Some(Change::Forget(id)) => MemberChange::Remove(node(&id)?),
        Some(Change::Pause(is_paused)) => MemberChange::Pause(is_paused),
        Some(Change::Renew(renew)) => MemberChange::Renew {
            id: node(&renew.node)?,
            former: Generation(uuid(&renew.former)?),
            generation: Generation(uuid(&renew.generation)?),
        },
        Some(Change::Speak(level)) => MemberChange::SetMetadataVersion(level),
        Some(Change::DecideTenants(message)) => MemberChange::InitTenants(tenants(message)?),
        Some(Change::SetTenant(set)) => {
            let changes = keys::settings(set.values, set.unset);
            MemberChange::SetTenant { tenant: optional_tenant(&set.tenant)?, changes }
        }
        Some(Change::UseSpreads(version)) => MemberChange::ApplyShardSizes(version),
        Some(Change::SetIngest(set)) => MemberChange::SetIngest(optional_tenant(&set.tenant)?, set.text),
        Some(Change::BlockQuery(block)) => MemberChange::ControlTenant(TenantControl::BlockQuery(
            optional_tenant(&block.tenant)?,
            blocked_query(block.rule.unwrap_or_default()),
        )),
        Some(Change::UnblockQuery(block)) => MemberChange::ControlTenant(TenantControl::UnblockQuery(
            optional_tenant(&block.tenant)?,
            block.rule.unwrap_or_default().pattern,
        )),
        Some(Change::BeginDeletion(name)) => {
            MemberChange::ControlTenant(TenantControl::BeginDeletion(TenantId::new(&name).map_err(invalid)?))
        }
        Some(Change::FinishDeletion(name)) => {
            MemberChange::ControlTenant(TenantControl::FinishDeletion(TenantId::new(&name).map_err(invalid)?))
        }
        Some(Change::WidenDeletion(message)) => MemberChange::ControlTenant(widen_deletion(message)?),
        Some(Change::AdoptSpreads(message)) => MemberChange::ControlTenant(adopt_shard_sizes(message)?),
        Some(Change::NarrowReads(_)) => MemberChange::NarrowReads,
        Some(Change::ChangeKey(message)) => {
            let (id, change) = keys::change(message)?;
            MemberChange::ChangeKey(id, change)
        }
        Some(Change::Replicate(factor)) => {
            MemberChange::SetReplicationFactor(narrow_number(factor, "replication factor")?)
        }
        Some(Change::SetRegion(message)) => MemberChange::ChangeRegions(regions::set_region(message)),
        Some(Change::SetReplication(message)) => {
            MemberChange::ChangeRegions(regions::set_replication(message)?)
        }
        Some(Change::SetRuleSources(message)) => {
            MemberChange::ChangeRegions(regions::set_rule_sources(&message)?)
        }
        Some(Change::AddShards(message)) => MemberChange::AddShards(generations::generation(message)?),
        Some(Change::StartShards(start)) => MemberChange::StartShards {
            shards: narrow_number(start.shards, "shards")?,
            from_ms: start.from_ms,
        },
        Some(Change::FormCells(form)) => {
            let cells = form.cells.iter().map(|cell| cell.ids.iter().map(|id| node(id)).collect());
            MemberChange::FormCells(cells.collect::<Result<_>>()?)
        }
        None => {
            return Err(invalid("unknown membership change; a newer version of saturn may have written it"));
        }
    };
    Ok(ClusterCommand { at_ms: message.at_ms, change })
}

fn shard_message(command: &ShardCommand) -> ShardMessage {
    use shard_command::{Delete, Kind, Seal, Step};
    let kind = match command {
        ShardCommand::Bootstrap(record) => Kind::Found(wire::record_message(record)),
        ShardCommand::Step { at_ms, epoch, step } => {
            Kind::Step(Step { at_ms: *at_ms, epoch: epoch.0, step: Some(step_message(step)) })
        }
        ShardCommand::Delete { id, selections } => Kind::Delete(Delete {
            id: uuid_bytes(*id),
            selections: selections.iter().map(convert::selection_to_message).collect(),
        }),
        ShardCommand::Seal { epoch, window_ms, digest } => {
            Kind::Seal(Seal { epoch: epoch.0, window_ms: *window_ms, digest: Bytes::copy_from_slice(digest) })
        }
        ShardCommand::Missing(change) => Kind::Missing(missing_message(change)),
    };
    ShardMessage { kind: Some(kind) }
}

fn missing_message(change: &MissingChange) -> shard_command::Missing {
    let (MissingChange::Add(ranges) | MissingChange::Clear(ranges)) = change;
    shard_command::Missing {
        is_cleared: matches!(change, MissingChange::Clear(_)),
        ranges: ranges.iter().map(wire::missing_message).collect(),
    }
}

fn missing_change(message: &shard_command::Missing) -> Result<MissingChange> {
    let ranges = message.ranges.iter().map(|range| wire::missing_from(range).map_err(invalid));
    let ranges = ranges.collect::<Result<_>>()?;
    Ok(if message.is_cleared { MissingChange::Clear(ranges) } else { MissingChange::Add(ranges) })
}

fn shard_command(message: ShardMessage) -> Result<ShardCommand> {
    use shard_command::Kind;
    Ok(match message.kind {
        Some(Kind::Found(message)) => ShardCommand::Bootstrap(record(Some(message))?),
        Some(Kind::Step(message)) => ShardCommand::Step {
            at_ms: message.at_ms,
            epoch: Epoch(message.epoch),
            step: step(message.step)?,
        },
        Some(Kind::Delete(message)) => ShardCommand::Delete {
            id: uuid(&message.id)?,
            selections: message
                .selections
                .iter()
                .map(convert::selection_from_message)
                .collect::<Result<_>>()?,
        },
        Some(Kind::Seal(message)) => ShardCommand::Seal {
            epoch: Epoch(message.epoch),
            window_ms: message.window_ms,
            digest: digest(&message.digest)?,
        },
        Some(Kind::Missing(message)) => ShardCommand::Missing(missing_change(&message)?),
        None => {
            return Err(invalid("unknown shard command; a newer version of saturn may have written it"));
        }
    })
}

fn step_message(step: &RecordStep) -> shard_command::step::Step {
    use shard_command::step::Step;
    use shard_command::{Activate, Begin, Nodes};
    match step {
        RecordStep::Begin { slot, to } => Step::Begin(Begin { slot: u32::from(*slot), to: to.to_string() }),
        RecordStep::Activate { fenced, sources } => {
            Step::Activate(Activate { fenced: node_names(fenced), sources: node_names(sources) })
        }
        RecordStep::Finish { fenced } => Step::Finish(Nodes { ids: node_names(fenced) }),
        RecordStep::RequireMembers { version } => Step::RequireMembers(*version),
        RecordStep::Abort => Step::Abort(true),
        RecordStep::Settle { known } => Step::Settle(Nodes { ids: node_names(known) }),
        RecordStep::Resize { slots } => {
            Step::Resize(Nodes { ids: slots.iter().map(ToString::to_string).collect() })
        }
    }
}

fn step(message: Option<shard_command::step::Step>) -> Result<RecordStep> {
    use shard_command::step::Step;
    Ok(match message {
        Some(Step::Begin(begin)) => {
            RecordStep::Begin { slot: narrow_number(begin.slot, "slot")?, to: node(&begin.to)? }
        }
        Some(Step::Activate(activate)) => {
            RecordStep::Activate { fenced: nodes(&activate.fenced)?, sources: nodes(&activate.sources)? }
        }
        Some(Step::Finish(fenced)) => RecordStep::Finish { fenced: nodes(&fenced.ids)? },
        Some(Step::RequireMembers(version)) => RecordStep::RequireMembers { version },
        Some(Step::Abort(_)) => RecordStep::Abort,
        Some(Step::Settle(known)) => RecordStep::Settle { known: nodes(&known.ids)? },
        Some(Step::Resize(slots)) => {
            RecordStep::Resize { slots: slots.ids.iter().map(|id| node(id)).collect::<Result<_>>()? }
        }
        None => {
            return Err(invalid(
                "unknown step of a shard move; a newer version of saturn may have written it",
            ));
        }
    })
}

fn optional_tenant(name: &str) -> Result<Option<TenantId>> {
    Some(name).filter(|name| !name.is_empty()).map(TenantId::new).transpose().map_err(invalid)
}

pub(super) fn tenant_record_message(record: &TenantRecord) -> meta::TenantRecord {
    let spread = |spread: &TenantShardSize| meta::tenant_record::Spread {
        wanted: spread.desired.map(u32::from),
        written: u32::from(spread.current.written),
        read: u32::from(spread.current.read),
        narrowed_ms: spread.narrowed_ms,
    };
    let earlier = |size: &EarlierShardSize| meta::tenant_record::EarlierSpread {
        until_ms: size.until_ms,
        written: size.written.into(),
    };
    meta::TenantRecord {
        settings: record.settings.clone().into_iter().collect(),
        spread: record.shard_size.as_ref().map(spread),
        ingest: record.ingest.clone(),
        blocked_queries: record.blocked_queries.iter().map(blocked_query_message).collect(),
        replication: record.replication.as_deref().map(regions::replication_message),
        rule_sources: record.rule_sources.iter().map(ToString::to_string).collect(),
        earlier_spreads: record.earlier_shard_sizes.iter().map(earlier).collect(),
        widened_deletions: record.widened_deletions.iter().map(widened_deletion_message).collect(),
    }
}

pub(super) fn tenant_record(record: meta::TenantRecord) -> Result<TenantRecord> {
    let spread = |spread: meta::tenant_record::Spread| {
        let now = ShuffleShardSize {
            written: narrow_number(spread.written, "shards")?,
            read: narrow_number(spread.read, "shards")?,
        };
        let wanted = spread.wanted.map(|wanted| narrow_number(wanted, "shards")).transpose()?;
        Ok(TenantShardSize { desired: wanted, current: now, narrowed_ms: spread.narrowed_ms })
    };
    let earlier = |spread: meta::tenant_record::EarlierSpread| {
        Ok(EarlierShardSize { until_ms: spread.until_ms, written: narrow_number(spread.written, "shards")? })
    };
    Ok(TenantRecord {
        settings: record.settings.into_iter().collect(),
        shard_size: record.spread.map(spread).transpose()?,
        ingest: record.ingest,
        blocked_queries: record.blocked_queries.into_iter().map(blocked_query).collect(),
        replication: record.replication.map(regions::replication_from_message).transpose()?.map(Box::new),
        rule_sources: regions::tenant_selectors(&record.rule_sources)?,
        earlier_shard_sizes: record.earlier_spreads.into_iter().map(earlier).collect::<Result<_>>()?,
        widened_deletions: record.widened_deletions.into_iter().map(widened_deletion).collect(),
    })
}

fn tenants_message(tenants: &TenantConfigs) -> meta::Tenants {
    meta::Tenants {
        unnamed: tenants.default_tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
        default: Some(tenant_record_message(&tenants.default)),
        records: tenants
            .records
            .iter()
            .map(|(id, own)| (id.to_string(), tenant_record_message(own)))
            .collect(),
        widened: tenants.widened_version,
        required: tenants.required_version,
        generations: tenants.generations.0.iter().map(generations::message).collect(),
        regions: tenants
            .regions
            .iter()
            .map(|(name, own)| (name.clone(), regions::region_message(own)))
            .collect(),
    }
}

fn tenants(message: meta::Tenants) -> Result<TenantConfigs> {
    let own = |(name, own): (String, meta::TenantRecord)| {
        Ok((TenantId::new(&name).map_err(invalid)?, tenant_record(own)?))
    };
    Ok(TenantConfigs {
        default_tenant: optional_tenant(&message.unnamed)?,
        default: tenant_record(message.default.unwrap_or_default())?,
        records: message.records.into_iter().map(own).collect::<Result<_>>()?,
        widened_version: message.widened,
        required_version: message.required,
        regions: message.regions.into_iter().map(|(name, own)| (name, regions::region(own))).collect(),
        generations: ShardGenerations(
            message.generations.into_iter().map(generations::generation).collect::<Result<_>>()?,
        ),
    })
}

pub(super) fn cluster_state_message(state: &ClusterMeta) -> ClusterState {
    let change = |change: &ClusterChange| meta::cluster_state::Change {
        at_ms: change.at_ms,
        version: change.version,
        what: change.description.clone(),
    };
    ClusterState {
        version: state.version,
        replication_factor: u32::from(state.replication_factor),
        members: state.members.iter().map(member_message).collect(),
        paused: state.is_paused,
        history: state.history.iter().map(change).collect(),
        speaks: state.metadata_version,
        tenants: state.tenants.is_initialized().then(|| tenants_message(&state.tenants)),
        keys: state.keys.iter().map(|(id, key)| (id.clone(), keys::key_message(key))).collect(),
    }
}

pub(super) fn cluster_state(message: ClusterState) -> Result<ClusterMeta> {
    let change = |change: meta::cluster_state::Change| ClusterChange {
        at_ms: change.at_ms,
        version: change.version,
        description: change.what,
    };
    Ok(ClusterMeta {
        version: message.version,
        replication_factor: narrow_number(message.replication_factor, "replication factor")?,
        members: message.members.iter().map(member).collect::<Result<_>>()?,
        is_paused: message.paused,
        history: message.history.into_iter().map(change).collect(),
        metadata_version: message.speaks,
        tenants: Arc::new(message.tenants.map(tenants).transpose()?.unwrap_or_default()),
        keys: Arc::new(
            message.keys.into_iter().map(|(id, key)| Ok((id, keys::key(key)?))).collect::<Result<_>>()?,
        ),
        settings_log: SettingsLog::default(),
    })
}

pub(super) fn shard_state_message(state: &ShardMeta) -> ShardState {
    let window = |(start_ms, sealed): (&i64, &SealedWindow)| shard_state::Window {
        start_ms: *start_ms,
        generation: sealed.generation,
        digest: sealed.digest.map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default(),
    };
    let change = |change: &RecordChange| shard_state::Change {
        at_ms: change.at_ms,
        record: Some(wire::record_message(&change.record)),
    };
    ShardState {
        record: state.record.as_ref().map(wire::record_message),
        sealed: state.sealed.iter().map(window).collect(),
        history: state.history.iter().map(change).collect(),
    }
}

pub(super) fn shard_state(message: ShardState) -> Result<ShardMeta> {
    let window = |window: shard_state::Window| {
        let digest = Some(&window.digest).filter(|digest| !digest.is_empty());
        let digest = digest.map(|bytes| keys::digest(bytes)).transpose()?;
        Ok((window.start_ms, SealedWindow { generation: window.generation, digest }))
    };
    let change = |change: shard_state::Change| {
        Ok(RecordChange { at_ms: change.at_ms, record: record(change.record)? })
    };
    Ok(ShardMeta {
        record: message.record.map(|message| record(Some(message))).transpose()?,
        sealed: message.sealed.into_iter().map(window).collect::<Result<_>>()?,
        history: message.history.into_iter().map(change).collect::<Result<_>>()?,
    })
}
