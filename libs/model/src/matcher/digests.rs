//! The pattern `(?sha256:HEX|HEX)`, which selects label values without containing them. The records of an erasure have
//! it, because they outlast the values. RE2 rejects this syntax, so no other pattern has it.

use std::collections::BTreeSet;
use std::fmt;

use sha2::{Digest as _, Sha256};

const PREFIX: &str = "(?sha256:";

/// The SHA-256 digests of some values.
pub(super) struct Digests(BTreeSet<[u8; 32]>);

impl Digests {
    pub(super) fn of(values: &[String]) -> Self {
        Self(values.iter().map(|value| Sha256::digest(value).into()).collect())
    }

    pub(super) fn parse(pattern: &str) -> Option<Self> {
        let list = pattern.strip_prefix(PREFIX)?.strip_suffix(')')?;
        list.split('|').map(|digest| hex::FromHex::from_hex(digest).ok()).collect::<Option<_>>().map(Self)
    }

    pub(super) fn contains(&self, value: &str) -> bool {
        self.0.contains::<[u8; 32]>(&Sha256::digest(value).into())
    }
}

impl fmt::Display for Digests {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{PREFIX}{})", Vec::from_iter(self.0.iter().map(hex::encode)).join("|"))
    }
}

#[cfg(test)]
mod tests {
    use crate::{MatchOp, Matcher};

    fn concealed(op: MatchOp, value: &str) -> Option<Matcher> {
        Matcher::new("customer", op, value).expect("valid").concealed()
    }

    #[test]
    fn a_concealed_matcher_selects_the_same_values() {
        let one = concealed(MatchOp::Equal, "abc").expect("a value");
        assert_eq!(one.value(), "(?sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad)");

        let list = concealed(MatchOp::Regex, "acme|zenith").expect("a list");
        let stored = Matcher::new(list.name(), list.op(), list.value()).expect("valid");
        assert!(stored.is_concealed());
        assert_eq!(
            ["acme", "zenith", "acme2", ""].map(|value| stored.matches(value)),
            [true, true, false, false]
        );
    }

    #[test]
    fn a_pattern_with_part_of_a_value_cannot_be_concealed() {
        assert_eq!(concealed(MatchOp::Regex, "acme.*"), None);
        assert_eq!(concealed(MatchOp::Regex, ".*@acme"), None);
        assert_eq!(concealed(MatchOp::Regex, ".+").expect("a wildcard").value(), ".+");
        assert_eq!(concealed(MatchOp::NotEqual, "dev").expect("negative").value(), "dev");
        assert!(Matcher::new("customer", MatchOp::Regex, "(?sha256:00)").is_err());
    }
}
