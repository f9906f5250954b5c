//! The cache of Kubernetes objects. It keeps only the fields that targets are built from, and tracks which
//! objects have changed in those fields.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::client::scalar_string;
use crate::config::discovery::Role;

/// Paths within an object, each with the keys that are kept there.
type KeptFields = &'static [(&'static str, &'static [&'static str])];

const METADATA_FIELDS: KeptFields =
    &[("/metadata", &["name", "namespace", "uid", "labels", "annotations", "ownerReferences"])];
const POD_FIELDS: KeptFields = &[
    ("/spec", &["nodeName", "containers", "initContainers"]),
    ("/spec/containers", &["name", "image", "ports"]),
    ("/spec/initContainers", &["name", "image", "ports"]),
    ("/status", &["podIP", "hostIP", "phase", "conditions", "containerStatuses", "initContainerStatuses"]),
    ("/status/conditions", &["type", "status"]),
    ("/status/containerStatuses", &["name", "containerID"]),
    ("/status/initContainerStatuses", &["name", "containerID"]),
];
const NODE_FIELDS: KeptFields = &[
    ("/spec", &["providerID"]),
    ("/status", &["conditions", "addresses", "daemonEndpoints"]),
    ("/status/conditions", &["type", "status"]),
];
const CONTROLLER_FIELDS: KeptFields = &[("", &["metadata"]), ("/metadata", &["ownerReferences"])];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectKey {
    pub(super) kind: Role,
    pub(super) namespace: String,
    pub(super) name: String,
}

impl ObjectKey {
    fn new(kind: Role, namespace: &Value, name: &Value) -> Self {
        Self { kind, namespace: scalar_string(namespace), name: scalar_string(name) }
    }

    pub(super) fn of(kind: Role, object: &Value) -> Self {
        Self::new(kind, &object["metadata"]["namespace"], &object["metadata"]["name"])
    }
}

#[derive(Default)]
pub(super) struct Objects {
    /// The objects as JSON strings, which take far less memory than parsed values.
    texts: BTreeMap<ObjectKey, Box<str>>,
    changed: BTreeSet<ObjectKey>,
}

impl Objects {
    pub(super) fn insert(&mut self, kind: Role, mut object: Value) {
        let key = ObjectKey::of(kind, &object);
        remove_unused_fields(kind, &mut object);
        let text = object.to_string();

        if self.texts.get(&key).is_none_or(|known| **known != *text) {
            self.changed.insert(key.clone());
            self.texts.insert(key, text.as_str().into());
        }
    }

    pub(super) fn remove(&mut self, key: ObjectKey) {
        if self.texts.remove(&key).is_some() {
            self.changed.insert(key);
        }
    }

    pub(super) fn get(&self, key: &ObjectKey) -> Option<Value> {
        serde_json::from_str(self.texts.get(key)?).ok()
    }

    pub(super) fn keys(&self, kind: Role) -> impl Iterator<Item = &ObjectKey> {
        self.texts.keys().filter(move |key| key.kind == kind)
    }

    /// The objects that were added, modified or removed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<ObjectKey> {
        std::mem::take(&mut self.changed)
    }
}

fn remove_unused_fields(kind: Role, object: &mut Value) {
    // Watch events have these two, but the items of a list do not.
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|key, _| key != "kind" && key != "apiVersion");
    }

    let of_kind: KeptFields = match kind {
        Role::Pod => POD_FIELDS,
        Role::Node => NODE_FIELDS,
        Role::ReplicaSet | Role::Job => CONTROLLER_FIELDS,
        _ => &[],
    };
    for (path, kept) in METADATA_FIELDS.iter().chain(of_kind) {
        let parts = match object.pointer_mut(path) {
            Some(Value::Array(items)) => items.as_mut_slice(),
            Some(part) => std::slice::from_mut(part),
            None => continue,
        };
        for fields in parts.iter_mut().filter_map(Value::as_object_mut) {
            fields.retain(|key, _| kept.contains(&key.as_str()));
        }
    }
}

/// Reads the objects that one object refers to, and records them as its dependencies. That includes missing
/// ones, which may appear later.
pub(super) struct Related<'a> {
    objects: &'a Objects,
    read: RefCell<BTreeSet<ObjectKey>>,
}

impl<'a> Related<'a> {
    pub(super) fn new(objects: &'a Objects) -> Self {
        Self { objects, read: RefCell::default() }
    }

    pub(super) fn get(&self, kind: Role, namespace: &Value, name: &Value) -> Option<Value> {
        let key = ObjectKey::new(kind, namespace, name);
        let object = self.objects.get(&key);
        self.read.borrow_mut().insert(key);
        object
    }

    pub(super) fn into_dependencies(self) -> Vec<ObjectKey> {
        self.read.into_inner().into_iter().collect()
    }
}
