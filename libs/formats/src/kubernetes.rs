//! Conventions of the Kubernetes API: retries, names of fields, and Events that tell the owner of an object why Saturn does not use it.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// Kubernetes removes an Event after an hour, so a lasting problem is reported again.
const REPEAT_AFTER: Duration = Duration::from_mins(30);
const MESSAGE_CHARS_MAX: usize = 1000;
/// As in client-go.
const RETRIES_MAX: u32 = 10;
const RETRY_SECONDS_MAX: u64 = 60;

/// The time after which a request is to be repeated, if the API server has refused it only for the moment. The server has
/// not acted on such a request, so this holds for all methods. `retry_after` is the header, or empty.
pub fn retry_delay(status: u16, retry_after: &str, retries: u32) -> Option<Duration> {
    let seconds: u64 = match status {
        _ if retries >= RETRIES_MAX => return None,
        429 => retry_after.parse().unwrap_or(1),
        500.. => retry_after.parse().ok()?,
        _ => return None,
    };
    Some(Duration::from_secs(seconds.min(RETRY_SECONDS_MAX)))
}

/// Likewise for a request whose connection has failed. The caller must know that it can be repeated.
pub fn reconnect_delay(retries: u32) -> Option<Duration> {
    (retries < RETRIES_MAX).then_some(Duration::from_secs(1))
}

/// The key of a configuration file that corresponds to a field of a custom resource: `api_url` for `apiURL`.
pub fn snake_case(field: &str) -> String {
    let letters = Vec::from_iter(field.chars());
    let begins_word = |at: usize| {
        let follows_acronym = letters.get(at + 1).is_some_and(char::is_ascii_lowercase);
        at > 0
            && letters[at].is_ascii_uppercase()
            && (!letters[at - 1].is_ascii_uppercase() || follows_acronym)
    };
    let spelled =
        |at: usize| begins_word(at).then_some('_').into_iter().chain([letters[at].to_ascii_lowercase()]);
    (0..letters.len()).flat_map(spelled).collect()
}

/// An Event, and the path to post it to. Its name is the same in all processes, so a conflict means that it exists.
pub struct Warning {
    /// The collection of the object's namespace.
    pub path: String,
    /// The Event.
    pub event: Value,
}

/// Remembers the warnings that were reported lately.
#[derive(Default)]
pub struct Warnings(HashMap<u64, Instant>);

impl Warnings {
    /// Returns the warning about an object unless it was returned lately. The object needs `kind` and `apiVersion`.
    pub fn next(&mut self, component: &str, object: &Value, reason: &str, message: &str) -> Option<Warning> {
        let metadata = &object["metadata"];
        let namespace = metadata["namespace"].as_str()?;
        let now = jiff::Timestamp::now();
        let mut hasher = DefaultHasher::new();
        (metadata["uid"].as_str(), metadata["generation"].as_u64(), message).hash(&mut hasher);
        let id = hasher.finish();

        self.0.retain(|_, reported| reported.elapsed() < REPEAT_AFTER);
        if self.0.contains_key(&id) {
            return None;
        }
        self.0.insert(id, Instant::now());

        let period = now.as_second().unsigned_abs() / REPEAT_AFTER.as_secs();
        let time = now.strftime("%FT%TZ").to_string();
        let event = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": format!("saturn.{id:x}.{period:x}")},
            "involvedObject": {
                "apiVersion": object["apiVersion"],
                "kind": object["kind"],
                "namespace": namespace,
                "name": metadata["name"],
                "uid": metadata["uid"],
            },
            "type": "Warning",
            "reason": reason,
            "message": format!("{message:.MESSAGE_CHARS_MAX$}"),
            "source": {"component": component},
            "firstTimestamp": time,
            "lastTimestamp": time,
            "count": 1,
        });
        Some(Warning { path: format!("/api/v1/namespaces/{namespace}/events"), event })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_reported_once_for_each_generation() {
        let mut warnings = Warnings::default();
        let mut is_reported = |generation: u64, message| {
            let object = json!({"metadata": {"namespace": "shop", "uid": "1", "generation": generation}});
            warnings.next("test", &object, "Invalid", message).is_some()
        };
        let reported =
            [(1, "a"), (1, "a"), (1, "b"), (2, "a")].map(|(generation, text)| is_reported(generation, text));
        assert_eq!(reported, [true, false, true, true]);
    }

    /// client-go decides this in `rest/with_retry.go`.
    #[test]
    fn only_temporary_refusals_are_repeated() {
        for (status, header, retries, seconds) in [
            (429, "8", 9, Some(8)),
            (429, "", 0, Some(1)),
            (429, "86400", 0, Some(60)),
            (503, "2", 0, Some(2)),
            (429, "1", 10, None),
            (500, "", 0, None),
            (403, "1", 0, None),
        ] {
            assert_eq!(
                retry_delay(status, header, retries),
                seconds.map(Duration::from_secs),
                "{status} {header}"
            );
        }
    }
}
