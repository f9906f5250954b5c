//! Deserializes a section that has the keys of [`HttpConfig`] among its own.
//!
//! `#[serde(flatten)]` would buffer those values without knowing their types, and then reject a password such
//! as `1234` because it is not a string.

use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, Visitor};
use serde::{Deserialize as _, Deserializer, forward_to_deserialize_any};

use super::http::{HttpConfig, HttpKey};

/// Implements `Deserialize` for structs that derive it with `remote = "Self"` and skip their field `http`.
macro_rules! inline_http {
    ($($section:ty),+) => {$(
        impl<'de> serde::Deserialize<'de> for $section {
            fn deserialize<D: serde::Deserializer<'de>>(inner: D) -> Result<Self, D::Error> {
                let mut http = Default::default();
                let section = Self::deserialize($crate::config::inline_http::InlineHttp { inner, http: &mut http })?;
                Ok(Self { http, ..section })
            }
        }
    )+};
}
pub(super) use inline_http;

/// Wraps a deserializer, its visitor or its map, and diverts the HTTP settings to `http`.
pub(super) struct InlineHttp<'a, T> {
    pub(super) inner: T,
    pub(super) http: &'a mut HttpConfig,
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for InlineHttp<'_, D> {
    type Error = D::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_struct(name, fields, InlineHttp { inner: visitor, http: self.http })
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_map(InlineHttp { inner: visitor, http: self.http })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for InlineHttp<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(InlineHttp { inner: map, http: self.http })
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for InlineHttp<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        let mut seed = Some(seed);
        loop {
            match self.inner.next_key_seed(KeySeed(&mut seed))? {
                Some(Key::Http(key)) => self.http.read_value(key, &mut self.inner)?,
                Some(Key::Own(field)) => return Ok(Some(field)),
                None => return Ok(None),
            }
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.inner.next_value_seed(seed)
    }
}

enum Key<F> {
    Http(HttpKey),
    Own(F),
}

/// Reads a key, and passes it to the section's own seed unless it is an HTTP setting.
struct KeySeed<'a, K>(&'a mut Option<K>);

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for KeySeed<'_, K> {
    type Value = Key<K::Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        let key = String::deserialize(deserializer)?;
        let text = || StrDeserializer::<D::Error>::new(&key);
        if let Ok(key) = HttpKey::deserialize(text()) {
            return Ok(Key::Http(key));
        }
        let field = self.0.take().expect("the loop ends at the section's first own key").deserialize(text());
        field.map(Key::Own).map_err(|unknown| unsupported(&key).map_or(unknown, Error::custom))
    }
}

/// The error for an unknown key that belongs to a Prometheus feature that the agent lacks.
fn unsupported(key: &str) -> Option<String> {
    if key.ends_with("_sd_configs") {
        Some(format!(
            "{key} is unsupported: provide these targets through http_sd_configs or file_sd_configs. A job can \
             also use consul, dns, docker, ec2, etcd, kubernetes, nerve and serverset discovery"
        ))
    } else if ["sigv4", "azuread", "google_iam"].contains(&key) {
        Some(format!("{key} is unsupported: send through a proxy that authenticates the requests"))
    } else {
        None
    }
}
