//! Finds the keys of a JSON object that its type does not read, without parsing it twice or buffering values.

use std::borrow::Cow;
use std::marker::PhantomData;

use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::notes::Warnings;

/// A struct that is read from a JSON object.
pub(super) trait KnownKeys {
    /// The name of the object in warnings.
    const NAME: &str;
    const KEYS: &[&str];
}

/// A value, and a warning for each key that it ignored.
pub(super) struct Checked<T> {
    pub(super) value: T,
    pub(super) warnings: Warnings,
}

impl<'de, T: Deserialize<'de> + KnownKeys> Deserialize<'de> for Checked<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_struct(T::NAME, T::KEYS, CheckedVisitor(PhantomData))
    }
}

struct CheckedVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + KnownKeys> Visitor<'de> for CheckedVisitor<T> {
    type Value = Checked<T>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Checked<T>, A::Error> {
        let mut warnings = Warnings::default();
        let observe = |key: &str| {
            if !T::KEYS.contains(&key) {
                warnings.add_unknown_key(key, T::NAME);
            }
        };
        let value = T::deserialize(MapAccessDeserializer::new(ObservedMap { map, observe }))?;
        Ok(Checked { value, warnings })
    }

    /// Like any derived struct, `T` can also be a list of its fields.
    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Checked<T>, A::Error> {
        let value = T::deserialize(SeqAccessDeserializer::new(list))?;
        Ok(Checked { value, warnings: Warnings::default() })
    }
}

/// A list of values, and the warnings of all of them.
pub(super) struct CheckedList<T> {
    pub(super) values: Vec<T>,
    pub(super) warnings: Warnings,
}

impl<T> From<Vec<T>> for CheckedList<T> {
    fn from(values: Vec<T>) -> Self {
        Self { values, warnings: Warnings::default() }
    }
}

impl<'de, T: Deserialize<'de> + KnownKeys> Deserialize<'de> for CheckedList<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(Self::from(Vec::new()))
    }
}

impl<'de, T: Deserialize<'de> + KnownKeys> Visitor<'de> for CheckedList<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(Checked { value, warnings }) = list.next_element()? {
            self.values.push(value);
            self.warnings.append(warnings);
        }
        Ok(self)
    }
}

#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Shows each key of a map to a function.
struct ObservedMap<A, F> {
    map: A,
    observe: F,
}

impl<'de, A: MapAccess<'de>, F: FnMut(&str)> MapAccess<'de> for ObservedMap<A, F> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        let Some(Key(key)) = self.map.next_key()? else { return Ok(None) };
        (self.observe)(&key);
        seed.deserialize(StrDeserializer::new(&key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
