//! Tests that a change in the cluster rebuilds exactly the targets that it affects.

use saturn_model::Labels;
use serde_json::json;

use super::*;
use crate::health::Health;
use crate::sources::discovery::{GroupKey, Progress, TargetConsumer};

/// Selects the Services with one value of the label `app`, and records each rebuilt group.
struct Recorder {
    app: Cell<&'static str>,
    rebuilt: RefCell<Vec<String>>,
}

impl TargetConsumer for Recorder {
    fn may_select(&self, candidate: &Candidate) -> bool {
        candidate.get("__meta_kubernetes_service_label_app") == Some(self.app.get())
    }

    fn replace(&self, group: &GroupKey, targets: &[Labels]) {
        self.rebuilt.borrow_mut().push(format!("{}={}", group.name, targets.len()));
    }
}

fn object(name: &str, app: &str) -> Value {
    json!({"metadata": {"name": name, "labels": {"app": app}}})
}

fn slice(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "ports": [{"port": 80}],
        "endpoints": [{"addresses": ["192.0.2.1"], "nodeName": "host", "targetRef": {"kind": "Pod", "name": name}}],
    })
}

/// Runs a test on the Services `a` and `b`, each with one slice and one pod. Only `a` is selected.
fn with_cluster(test: impl FnOnce(&Informer<'_>, &Recorder)) {
    let settings = saturn_formats::yaml::from_str("role: endpointslice").unwrap();
    let recorder = Recorder { app: Cell::new("a"), rebuilt: RefCell::default() };
    let progress = Progress::default();
    let health = Health::default();
    let informer = Informer::new(&settings, Sink::new("test".into(), &recorder, &progress, &health));

    for name in ["a", "b"] {
        let mut objects = informer.objects.borrow_mut();
        objects.insert(Role::Service, object(name, name));
        objects.insert(Role::Pod, object(name, name));
        objects.insert(Role::EndpointSlice, slice(name));
    }
    informer.reselect();
    assert!(recorder.rebuilt.take().is_empty(), "an incomplete list must not produce targets");
    informer.publish_changes();
    assert_eq!(recorder.rebuilt.take(), ["a=1", "b=0"]);

    test(&informer, &recorder);
}

#[test]
fn a_change_rebuilds_only_the_targets_that_depend_on_it() {
    let mut irrelevant = object("a", "a");
    irrelevant["kind"] = json!("Pod");
    irrelevant["metadata"]["resourceVersion"] = json!("2");

    with_cluster(|informer, recorder| {
        for (what, kind, object, expected) in [
            ("listed again", Role::EndpointSlice, slice("a"), ""),
            ("unused fields", Role::Pod, irrelevant, ""),
            ("unselected pod", Role::Pod, object("b", "new"), ""),
            ("selected pod", Role::Pod, object("a", "new"), "a=1"),
            ("node that was missing", Role::Node, object("host", ""), "a=1"),
            ("other node", Role::Node, object("other", ""), ""),
            ("service starts to match", Role::Service, object("b", "a"), "b=1"),
            ("shared node", Role::Node, object("host", "new"), "a=1 b=1"),
            ("service stops matching", Role::Service, object("a", "c"), "a=0"),
            ("formerly selected pod", Role::Pod, object("a", "newer"), ""),
        ] {
            informer.objects.borrow_mut().insert(kind, object);
            informer.publish_changes();
            assert_eq!(recorder.rebuilt.take().join(" "), expected, "{what}");
        }
    });
}

#[test]
fn a_deleted_object_leaves_no_targets_or_dependencies() {
    with_cluster(|informer, recorder| {
        let key = ObjectKey::of(Role::EndpointSlice, &slice("a"));
        informer.objects.borrow_mut().remove(key.clone());
        informer.publish_changes();

        assert_eq!(recorder.rebuilt.take(), ["a=0"]);
        assert!(!informer.dependencies.borrow().contains_key(&key));
    });
}

#[test]
fn a_new_selection_applies_to_unchanged_objects() {
    with_cluster(|informer, recorder| {
        recorder.app.set("b");
        informer.reselect();

        assert_eq!(recorder.rebuilt.take(), ["a=0", "b=1"]);
    });
}
