//! The secrets of API keys that were replaced or revoked, since metadata version 13. An old file or backup must not make
//! them valid again. Each is a hidden entry among the default settings, with its time in Unix milliseconds.

use std::ops::Bound;

use super::api_keys::{ApiKey, SecretDigest};
use super::tenants::{RETIRED_PREFIX, TenantConfigs};

/// Every node holds all entries. Beyond this number, the oldest ones are forgotten.
const RETIRED_MAX: usize = if cfg!(test) { 4 } else { 5000 };

/// The first 64 bits of a digest suffice, because a collision only refuses a new secret.
fn entry_of(digest: &SecretDigest) -> String {
    let start = digest.first_chunk().expect("a digest has 32 bytes");
    format!("{RETIRED_PREFIX}{:016x}", u64::from_be_bytes(*start))
}

impl TenantConfigs {
    fn retired_entries(&self) -> impl Iterator<Item = (&String, &u64)> {
        let entries =
            self.default.settings.range::<str, _>((Bound::Included(RETIRED_PREFIX), Bound::Unbounded));
        entries.take_while(|(name, _)| name.starts_with(RETIRED_PREFIX))
    }

    /// Whether any secret was replaced or revoked.
    pub fn has_retired_secrets(&self) -> bool {
        self.retired_entries().next().is_some()
    }

    /// Whether storing a key with this digest in place of `stored` would make a retired secret valid again.
    pub fn revives_secret(&self, stored: Option<&ApiKey>, digest: &SecretDigest) -> bool {
        if stored.is_some_and(|key| key.digest == *digest) {
            return false;
        }
        // Rotations before metadata version 13 have left no entry.
        let former = stored.and_then(|key| key.former.as_ref());
        former.is_some_and(|(former, _)| former == digest)
            || self.default.settings.contains_key(&entry_of(digest))
    }

    /// Adds the retired secrets of other settings.
    pub fn copy_retired_secrets(&mut self, other: &Self) {
        self.default.settings.extend(other.retired_entries().map(|(name, at_ms)| (name.clone(), *at_ms)));
    }

    /// Records the secrets that a change of a key has retired.
    pub(super) fn retire_secrets(&mut self, before: Option<&ApiKey>, after: Option<&ApiKey>, at_ms: i64) {
        for key in before.into_iter().chain(after) {
            for digest in key.former.iter().map(|(digest, _)| digest).chain([&key.digest]) {
                if after.is_none_or(|after| after.digest != *digest) {
                    self.default.settings.entry(entry_of(digest)).or_insert(at_ms.cast_unsigned());
                }
            }
        }

        let excess = self.retired_entries().count().saturating_sub(RETIRED_MAX);
        if excess > 0 {
            let mut by_age =
                Vec::from_iter(self.retired_entries().map(|(name, at_ms)| (*at_ms, name.clone())));
            by_age.sort_unstable();
            for (_, name) in &by_age[..excess] {
                self.default.settings.remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::TenantId;

    use crate::{
        ApiKey, ClusterCommand, ClusterMeta, Grant, KeyChange, KeyError, MemberChange, MemberError,
        SAFE_DEFAULTS_VERSION, TenantControl,
    };

    fn create(secret: u8) -> KeyChange {
        KeyChange::Create(ApiKey {
            name: "k".into(),
            grant: Grant::everything(),
            created_ms: 0,
            expires_ms: None,
            digest: [secret; 32],
            former: None,
            settings: [].into(),
        })
    }

    fn rotate(secret: u8) -> KeyChange {
        KeyChange::Rotate { digest: [secret; 32], former_until_ms: 0 }
    }

    fn apply(meta: &mut ClusterMeta, id: &str, change: KeyChange) -> Result<(), MemberError> {
        let at_ms = meta.version.cast_signed();
        meta.apply(ClusterCommand { at_ms, change: MemberChange::ChangeKey(id.into(), change) })
    }

    #[test]
    fn replaced_and_revoked_secrets_stay_invalid_up_to_the_limit() {
        let mut meta = ClusterMeta { metadata_version: SAFE_DEFAULTS_VERSION, ..ClusterMeta::default() };
        for change in [create(1), create(1), rotate(2), rotate(3), create(3), create(4), KeyChange::Revoke] {
            apply(&mut meta, "a", change).expect("valid");
        }
        for secret in 1..=4 {
            for id in ["a", "other"] {
                assert_eq!(apply(&mut meta, id, create(secret)), Err(KeyError::Retired(id.into()).into()));
            }
        }
        assert!(meta.keys.is_empty());

        apply(&mut meta, "a", create(5)).expect("a new secret");
        apply(&mut meta, "a", rotate(6)).expect("rotated");
        let retired =
            Vec::from_iter((1..=6).filter(|secret| meta.tenants.revives_secret(None, &[*secret; 32])));
        assert_eq!(retired, [2, 3, 4, 5]);
    }

    #[test]
    fn deleting_a_tenant_retires_its_keys() {
        let mut meta = ClusterMeta { metadata_version: SAFE_DEFAULTS_VERSION, ..ClusterMeta::default() };
        let shop = TenantId::new("shop").expect("valid");
        let KeyChange::Create(mut key) = create(1) else { unreachable!() };
        key.grant.tenants = Some([shop.clone()].into());
        apply(&mut meta, "a", KeyChange::Create(key)).expect("created");

        let change = MemberChange::ControlTenant(TenantControl::BeginDeletion(shop));
        meta.apply(ClusterCommand { at_ms: 1, change }).expect("begun");
        assert!(meta.keys.is_empty() && meta.tenants.has_retired_secrets());
        assert_eq!(apply(&mut meta, "a", create(1)), Err(KeyError::Retired("a".into()).into()));
    }

    #[test]
    fn a_rotation_before_the_upgrade_leaves_no_entry_but_counts_afterwards() {
        let mut meta = ClusterMeta { metadata_version: SAFE_DEFAULTS_VERSION - 1, ..ClusterMeta::default() };
        apply(&mut meta, "a", create(1)).expect("created");
        apply(&mut meta, "a", rotate(2)).expect("rotated");
        assert!(!meta.tenants.has_retired_secrets());

        meta.metadata_version = SAFE_DEFAULTS_VERSION;
        assert_eq!(apply(&mut meta, "a", create(1)), Err(KeyError::Retired("a".into()).into()));
    }
}
