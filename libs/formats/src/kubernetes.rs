//! Kubernetes Events that tell the owner of an object why Saturn does not use it.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// Kubernetes removes an Event after an hour, so a lasting problem is reported again.
const REPEAT_AFTER: Duration = Duration::from_mins(30);
const MESSAGE_CHARS_MAX: usize = 1000;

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
}
