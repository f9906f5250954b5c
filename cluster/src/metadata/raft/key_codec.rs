//! Converts API keys and their changes to and from their messages in `proto/schema/meta.proto`.

use std::collections::BTreeMap;

use bytes::Bytes;
use saturn_model::TenantId;
use saturn_proto::meta::cluster_command::{ChangeKey, Rotate, SetKey, change_key::Change};
use saturn_proto::meta::{Key as KeyMessage, key::Scope as ScopeNumber};
use saturn_ring::{AccessScope, ApiKey, Grant, KeyChange, SecretDigest, TenantChanges, TenantLabel};

use crate::metadata::raft::format::{Result, invalid};

pub(super) fn change_message(id: &str, change: &KeyChange) -> ChangeKey {
    let change = match change {
        KeyChange::Create(key) => Change::Create(key_message(key)),
        KeyChange::Rotate { digest, former_until_ms } => {
            Change::Rotate(Rotate { digest: bytes(digest), former_until_ms: *former_until_ms })
        }
        KeyChange::Revoke => Change::Revoke(true),
        KeyChange::Set(changes) => {
            let (values, unset) = settings_message(changes);
            Change::Set(SetKey { values, unset })
        }
    };
    ChangeKey { id: id.to_owned(), change: Some(change) }
}

pub(super) fn change(message: ChangeKey) -> Result<(String, KeyChange)> {
    let change = match message.change {
        Some(Change::Create(message)) => KeyChange::Create(key(message)?),
        Some(Change::Rotate(Rotate { digest: new, former_until_ms })) => {
            KeyChange::Rotate { digest: digest(&new)?, former_until_ms }
        }
        Some(Change::Revoke(_)) => KeyChange::Revoke,
        Some(Change::Set(set)) => KeyChange::Set(settings(set.values, set.unset)),
        None => {
            return Err(invalid("unknown API key change; a newer version of saturn may have written it"));
        }
    };
    Ok((message.id, change))
}

/// Splits changes into the new values and the names of removed settings.
pub(super) fn settings_message(changes: &TenantChanges) -> (BTreeMap<String, u64>, Vec<String>) {
    let unset = changes.iter().filter(|(_, value)| value.is_none());
    let values = changes.iter().filter_map(|(name, value)| Some((name.clone(), (*value)?)));
    (values.collect(), unset.map(|(name, _)| name.clone()).collect())
}

pub(super) fn settings(values: BTreeMap<String, u64>, unset: Vec<String>) -> TenantChanges {
    let values = values.into_iter().map(|(name, value)| (name, Some(value)));
    values.chain(unset.into_iter().map(|name| (name, None))).collect()
}

pub(super) fn key_message(key: &ApiKey) -> KeyMessage {
    let number = |scope: &AccessScope| match scope {
        AccessScope::Read => ScopeNumber::Read,
        AccessScope::Write => ScopeNumber::Write,
        AccessScope::Rules => ScopeNumber::Rules,
        AccessScope::Admin => ScopeNumber::Admin,
        AccessScope::Metrics => ScopeNumber::Metrics,
        AccessScope::Alerts => ScopeNumber::Alerts,
    };
    let (former, former_until_ms) =
        key.former.as_ref().map_or((Bytes::new(), 0), |(digest, until_ms)| (bytes(digest), *until_ms));
    let label = key.grant.tenant_label.as_ref();
    KeyMessage {
        name: key.name.clone(),
        scopes: key.grant.scopes.iter().map(|scope| number(scope).into()).collect(),
        all_tenants: key.grant.tenants.is_none(),
        tenants: key.grant.tenants.iter().flatten().map(ToString::to_string).collect(),
        created_ms: key.created_ms,
        expires_ms: key.expires_ms,
        digest: bytes(&key.digest),
        former,
        former_until_ms,
        settings: key.settings.clone(),
        selectors: key.grant.selectors.clone(),
        tenant_label: label.map(|label| label.name.clone()).unwrap_or_default(),
        tenant_prefix: label.map(|label| label.prefix.clone()).unwrap_or_default(),
    }
}

pub(super) fn key(message: KeyMessage) -> Result<ApiKey> {
    // A scope from a later release is skipped, because this release has no operation that it would allow.
    let scope = |scope| match scope {
        ScopeNumber::Unspecified => None,
        ScopeNumber::Read => Some(AccessScope::Read),
        ScopeNumber::Write => Some(AccessScope::Write),
        ScopeNumber::Rules => Some(AccessScope::Rules),
        ScopeNumber::Admin => Some(AccessScope::Admin),
        ScopeNumber::Metrics => Some(AccessScope::Metrics),
        ScopeNumber::Alerts => Some(AccessScope::Alerts),
    };
    let tenants = message.tenants.iter().map(|name| TenantId::new(name).map_err(invalid));
    let tenants = if message.all_tenants { None } else { Some(tenants.collect::<Result<_>>()?) };
    let former = Some(&message.former).filter(|former| !former.is_empty());
    let former = former.map(|former| Ok((digest(former)?, message.former_until_ms))).transpose()?;
    Ok(ApiKey {
        grant: Grant {
            scopes: message.scopes().filter_map(scope).collect(),
            tenants,
            selectors: message.selectors,
            tenant_label: Some(TenantLabel { name: message.tenant_label, prefix: message.tenant_prefix })
                .filter(|label| !label.name.is_empty())
                .map(Box::new),
        },
        name: message.name,
        created_ms: message.created_ms,
        expires_ms: message.expires_ms,
        digest: digest(&message.digest)?,
        former,
        settings: message.settings,
    })
}

pub(super) fn digest(bytes: &[u8]) -> Result<[u8; 32]> {
    bytes.try_into().map_err(|_| invalid(format!("a digest has {} bytes, expected 32", bytes.len())))
}

fn bytes(digest: &SecretDigest) -> Bytes {
    Bytes::copy_from_slice(digest)
}
