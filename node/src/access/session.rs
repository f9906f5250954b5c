//! Browser sessions, stored in signed cookies.

use std::time::Duration;

use axum::http::header::COOKIE;
use axum::http::{HeaderMap, HeaderValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::roles::Name;
use super::sealed::{Keys, seal, unseal};

/// The session cookie. Users keep their groups until it expires and they sign in again.
pub(super) const SESSION: Cookie = Cookie { name: "saturn_session", lives: Duration::from_secs(8 * 3600) };
/// The cookie of a sign-in in progress. It lasts long enough to type a password.
pub(super) const ATTEMPT: Cookie = Cookie { name: "saturn_sign_in", lives: Duration::from_secs(600) };

/// The name and lifetime of a cookie.
pub(super) struct Cookie {
    name: &'static str,
    lives: Duration,
}

/// A signed-in user.
#[derive(Serialize, Deserialize)]
pub(super) struct Person {
    pub(super) sub: String,
    /// The display name.
    pub(super) name: String,
    pub(super) groups: Vec<String>,
}

impl Person {
    /// Returns the user of the request's session cookie.
    pub(super) fn signed_in(headers: &HeaderMap, keys: &Keys) -> Option<Self> {
        SESSION.unseal(headers, keys)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = Name> {
        self.groups.iter().cloned().map(Name::Group).chain([Name::Subject(self.sub.clone())])
    }
}

impl Cookie {
    /// The `Set-Cookie` value that stores `content`.
    pub(super) fn keep<T: Serialize>(&self, content: T, keys: &Keys, is_secure: bool) -> HeaderValue {
        self.header(&seal(self.name, content, self.lives, keys), self.lives, is_secure)
    }

    /// The `Set-Cookie` value that removes the cookie.
    pub(super) fn forget(&self, is_secure: bool) -> HeaderValue {
        self.header("", Duration::ZERO, is_secure)
    }

    fn header(&self, value: &str, lives: Duration, is_secure: bool) -> HeaderValue {
        let (name, age) = (self.name, lives.as_secs());
        let secure = if is_secure { "; Secure" } else { "" };
        let text = format!("{name}={value}; Path=/; Max-Age={age}; HttpOnly; SameSite=Lax{secure}");
        text.parse().expect("tokens are plain text")
    }

    /// Returns the content of the cookie if its signature is valid and it has not expired.
    pub(super) fn unseal<T: DeserializeOwned>(&self, headers: &HeaderMap, keys: &Keys) -> Option<T> {
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut pairs =
            cookies.flat_map(|text| text.split(';')).filter_map(|pair| pair.trim().split_once('='));
        let (_, token) = pairs.find(|(name, _)| *name == self.name)?;
        unseal(self.name, token, keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_counts_for_its_purpose_and_its_time() {
        let (old, new) = (vec![[1; 32]], vec![[2; 32]]);
        let person = || Person { sub: "1".into(), name: "ann".into(), groups: vec!["sre".into()] };
        // The request headers of a browser that received this cookie.
        let sent = |kept: HeaderValue| {
            let pair = kept.to_str().expect("plain").split(';').next().expect("a pair").to_owned();
            let text = format!("other=1; {pair}").replace(ATTEMPT.name, SESSION.name);
            HeaderMap::from_iter([(COOKIE, text.parse::<HeaderValue>().expect("plain"))])
        };
        let headers = sent(SESSION.keep(person(), &old, true));
        // During a secret rotation, both keys are accepted.
        let both = [&new[..], &old[..]].concat();
        assert!(Person::signed_in(&headers, &both).is_some_and(|person| person.groups == ["sre"]));
        assert!(Person::signed_in(&headers, &new).is_none());
        assert!(Person::signed_in(&sent(ATTEMPT.keep(person(), &old, true)), &old).is_none());
        assert!(Person::signed_in(&sent(SESSION.forget(true)), &old).is_none());
        assert!(Person::signed_in(&HeaderMap::new(), &old).is_none());
        let past = Cookie { name: SESSION.name, lives: Duration::ZERO };
        let headers = sent(past.keep(person(), &old, true));
        std::thread::sleep(Duration::from_millis(1100));
        assert!(Person::signed_in(&headers, &old).is_none());
    }
}
