//! Finds the API keys in use that expire soon, or have expired.

use std::collections::BTreeMap;

use saturn_proto::report::KeyExpiryReport;

use crate::access::key::{EXPIRY_WARNING_MS, describe_expiry};

/// Returns the subject and the text of a warning for each key, from the reports of all nodes.
pub(super) fn warnings(keys: &[KeyExpiryReport], now_ms: i64) -> Vec<(String, String)> {
    let ending = keys.iter().filter(|key| key.expires_ms - now_ms < EXPIRY_WARNING_MS);
    let distinct: BTreeMap<_, _> =
        ending.map(|key| ((key.expires_ms, &key.id, key.is_previous_secret), key)).collect();

    let warning = |key: &KeyExpiryReport| {
        let expiry = describe_expiry(key.expires_ms, now_ms);
        let (secret, remedy) = if key.is_previous_secret {
            ("the previous secret of ", "Give its clients the new secret")
        } else {
            ("", "Give its clients a new key from `saturnctl key create`, and then revoke it")
        };
        let state = if key.expires_ms <= now_ms {
            "but is still used, and those requests fail"
        } else {
            "and is in use"
        };
        (format!("key {}", key.id), format!("{secret}{:?} {expiry}, {state}. {remedy}", key.name))
    };
    distinct.into_values().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_that_ends_soon_has_one_warning() {
        let key = |id: &str, hours: i64| KeyExpiryReport {
            id: id.into(),
            name: "Shop".into(),
            is_previous_secret: id == "b",
            expires_ms: hours * 3_600_000,
            last_used_ms: 0,
        };
        let found = warnings(&[key("a", 72), key("c", 24 * 15), key("a", 72), key("b", -2)], 0);

        let [(first, expired), (_, expiring)] = &found[..] else { panic!("{found:?}") };
        assert_eq!(first, "key b");
        assert!(
            expired.starts_with("the previous secret of \"Shop\" expired 2 hours ago, but is still"),
            "{expired}"
        );
        assert!(expiring.starts_with("\"Shop\" expires in 3 days, and is in use"), "{expiring}");
    }
}
