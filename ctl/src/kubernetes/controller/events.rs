//! Tells the owners of objects why Saturn does not use them.

use saturn_formats::kubernetes::Warnings;
use serde_json::Value;

use crate::kubernetes::client::KubernetesClient;
use crate::kubernetes::workload::text;

/// `NAMESPACE/NAME`.
pub(super) fn full_name(object: &Value) -> String {
    ["namespace", "name"].map(|key| text(&object["metadata"][key])).join("/")
}

/// Creates an Event for each error that has a reference to an object and was not reported lately. Returns the failures.
pub(super) async fn report(
    kubernetes: &KubernetesClient,
    warnings: &mut Warnings,
    errors: &[(Value, String)],
) -> Vec<String> {
    let mut failures = Vec::new();
    for (object, error) in errors {
        if let Some(warning) = warnings.next("saturn-controller", object, "InvalidConfiguration", error) {
            let created = kubernetes.create(&warning.path, &warning.event).await;
            failures.extend(created.err().map(|error| format!("{error:#}")));
        }
    }
    failures
}
