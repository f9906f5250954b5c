//! Converts regions and the state of replicated tenants to and from their messages in `proto/schema/meta.proto`.

use std::collections::BTreeSet;
use std::ops::Range;

use saturn_model::{Selection, TenantSelector};
use saturn_proto::convert;
use saturn_proto::meta::cluster_command::{Change, SetRegion, SetReplication, SetRuleSources};
use saturn_proto::meta::{self, replication};
use saturn_ring::{
    CopyState, EventOrder, Handover, Promotion, Region, RegionChange, Replication, ReplicationRole,
    TimedDeletion,
};

use super::format::{Result, invalid};

pub(super) fn region_message(region: &Region) -> meta::Region {
    let Region { urls, key, ca, client_identity, timeout_ms } = region.clone();
    meta::Region { urls, key, ca, client_identity, timeout_ms }
}

pub(super) fn region(message: meta::Region) -> Region {
    let meta::Region { urls, key, ca, client_identity, timeout_ms } = message;
    Region { urls, key, ca, client_identity, timeout_ms }
}

/// Encodes the state of a tenant's replication.
pub fn replication_message(state: &Replication) -> meta::Replication {
    let role = match state.role {
        ReplicationRole::Primary => replication::Role::Primary,
        ReplicationRole::Standby => replication::Role::Standby,
        ReplicationRole::Promoting => replication::Role::Promoting,
    };
    let promotion = |Promotion { at_ms, received_ms, deletions, is_complete }| replication::Promotion {
        at_ms,
        received_ms,
        deletions,
        is_complete,
    };
    let deletion = |selections: &Vec<Selection>| replication::Deletion {
        selections: selections.iter().map(convert::selection_to_message).collect(),
    };
    let timed = |deletion: &TimedDeletion| replication::TimedDeletion {
        at_ms: deletion.at_ms,
        selections: deletion.selections.iter().map(convert::selection_to_message).collect(),
    };
    let times = |times: &Range<i64>| replication::Times { start_ms: times.start, end_ms: times.end };

    meta::Replication {
        revision: state.revision,
        pair_id: state.pair_id,
        id: state.id,
        peer_id: state.peer_id,
        home: state.home.clone(),
        peer: state.peer.clone(),
        role: role.into(),
        term: state.term,
        since_ms: state.since_ms,
        is_returning: state.is_returning,
        promotion: state.promotion.map(promotion),
        deletions: state.deletions,
        deletions_done: state.deletions_done,
        recent_deletions: state.recent_deletions.iter().map(deletion).collect(),
        handover_number: state.handover.number,
        handover_deadline_ms: state.handover.deadline_ms,
        is_yielding: state.handover.is_yielding,
        peer_cluster: state.peer_cluster,
        peer_tenant: state.copy.peer_tenant.as_ref().map(ToString::to_string).unwrap_or_default(),
        copies_settings: state.copy.copies_settings,
        epoch: state.copy.epoch,
        peer_epoch: state.copy.peer_epoch,
        verify_ms: state.copy.verify_ms,
        unverified: state.copy.unverified.iter().map(times).collect(),
        expired_ms: state.copy.expired_ms,
        recovering_from_ms: state.copy.recovering_from_ms,
        deletion_times: state.order.deletion_times.clone(),
        unshared_deletions: state.order.unshared_deletions.iter().map(timed).collect(),
        running_deletions: state.order.running_deletions.clone(),
        superseded_ms: state.order.superseded_ms,
        is_contested: state.order.is_contested,
        reunited_ms: state.order.reunited_ms,
    }
}

/// Decodes the state of a tenant's replication.
///
/// # Errors
///
/// If a deletion is invalid.
pub fn replication_from_message(message: meta::Replication) -> Result<Replication> {
    let role = match message.role() {
        replication::Role::Primary => ReplicationRole::Primary,
        replication::Role::Standby => ReplicationRole::Standby,
        replication::Role::Promoting => ReplicationRole::Promoting,
    };
    let promotion = |replication::Promotion { at_ms, received_ms, deletions, is_complete }| Promotion {
        at_ms,
        received_ms,
        deletions,
        is_complete,
    };
    let deletion = |deletion: &replication::Deletion| {
        deletion.selections.iter().map(convert::selection_from_message).collect()
    };
    Ok(Replication {
        copy: copy_state(&message)?,
        order: event_order(&message)?,
        revision: message.revision,
        pair_id: message.pair_id,
        id: message.id,
        peer_id: message.peer_id,
        home: message.home,
        peer: message.peer,
        role,
        term: message.term,
        since_ms: message.since_ms,
        is_returning: message.is_returning,
        promotion: message.promotion.map(promotion),
        deletions: message.deletions,
        deletions_done: message.deletions_done.min(message.deletions),
        recent_deletions: message.recent_deletions.iter().map(deletion).collect::<Result<_>>()?,
        handover: Handover {
            number: message.handover_number,
            deadline_ms: message.handover_deadline_ms,
            is_yielding: message.is_yielding,
        },
        peer_cluster: message.peer_cluster,
    })
}

fn copy_state(message: &meta::Replication) -> Result<CopyState> {
    let peer_tenant = Some(message.peer_tenant.as_str()).filter(|name| !name.is_empty());
    Ok(CopyState {
        peer_tenant: peer_tenant.map(convert::tenant_from_text).transpose()?,
        copies_settings: message.copies_settings,
        epoch: message.epoch,
        peer_epoch: message.peer_epoch,
        verify_ms: message.verify_ms,
        unverified: message.unverified.iter().map(|times| times.start_ms..times.end_ms).collect(),
        expired_ms: message.expired_ms,
        recovering_from_ms: message.recovering_from_ms,
    })
}

fn event_order(message: &meta::Replication) -> Result<EventOrder> {
    let timed = |deletion: &replication::TimedDeletion| {
        let selections = deletion.selections.iter().map(convert::selection_from_message);
        Ok(TimedDeletion { at_ms: deletion.at_ms, selections: selections.collect::<Result<_>>()? })
    };
    Ok(EventOrder {
        deletion_times: message.deletion_times.clone(),
        unshared_deletions: message.unshared_deletions.iter().map(timed).collect::<Result<_>>()?,
        running_deletions: message.running_deletions.clone(),
        superseded_ms: message.superseded_ms,
        is_contested: message.is_contested,
        reunited_ms: message.reunited_ms,
    })
}

pub(super) fn tenant_selectors(texts: &[String]) -> Result<BTreeSet<TenantSelector>> {
    texts.iter().map(|text| TenantSelector::new(text).map_err(invalid)).collect()
}

pub(super) fn change_message(change: &RegionChange) -> Change {
    match change {
        RegionChange::SetRegion(name, region) => {
            Change::SetRegion(SetRegion { name: name.clone(), region: region.as_ref().map(region_message) })
        }
        RegionChange::SetReplication(tenant, revision, state) => Change::SetReplication(SetReplication {
            tenant: tenant.to_string(),
            revision: *revision,
            replication: state.as_deref().map(replication_message),
        }),
        RegionChange::SetRuleSources(tenant, sources) => Change::SetRuleSources(SetRuleSources {
            tenant: tenant.to_string(),
            sources: sources.iter().map(ToString::to_string).collect(),
        }),
    }
}

pub(super) fn set_region(message: SetRegion) -> RegionChange {
    RegionChange::SetRegion(message.name, message.region.map(region))
}

pub(super) fn set_replication(message: SetReplication) -> Result<RegionChange> {
    let state = message.replication.map(replication_from_message).transpose()?.map(Box::new);
    Ok(RegionChange::SetReplication(convert::tenant_from_text(&message.tenant)?, message.revision, state))
}

pub(super) fn set_rule_sources(message: &SetRuleSources) -> Result<RegionChange> {
    Ok(RegionChange::SetRuleSources(
        convert::tenant_from_text(&message.tenant)?,
        tenant_selectors(&message.sources)?,
    ))
}
