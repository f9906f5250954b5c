//! The reasons for which writes are rejected, each with its remedy.

/// Why samples or a whole request were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RejectionReason {
    /// The value of the label `reason`. For a limit, it is the name of the setting.
    pub name: &'static str,
    /// The remedy for the rejections.
    pub remedy: &'static str,
}

const fn reason(name: &'static str, remedy: &'static str) -> RejectionReason {
    RejectionReason { name, remedy }
}

const WRITE_RATE: RejectionReason = reason(
    "write_rate_max",
    "Send fewer samples, or raise the tenant's write_rate_max and write_burst_max. Senders retry these samples \
     unless the tenant has delay_writes=no.",
);
const KEY_WRITE_RATE: RejectionReason = reason(
    "key_write_rate_max",
    "Send fewer samples with this key, or raise its write_rate_max with `saturnctl key set`.",
);
const AGENT_WRITE_RATE: RejectionReason = reason(
    "agent_write_rate_max",
    "Send fewer samples from the host in the example, or raise agent_write_rate_max.",
);
const STORED_BYTES: RejectionReason =
    reason("stored_bytes_max", "Shorten the tenant's retention, delete series, or raise stored_bytes_max.");
const BODY_BYTES: RejectionReason = reason(
    "write_body_bytes_max",
    "Send smaller batches, such as with a lower max_samples_per_send, or raise write_body_bytes_max.",
);
const DECODED_BYTES: RejectionReason = reason(
    "write_decoded_bytes_max",
    "Send smaller batches, such as with a lower max_samples_per_send, or raise write_decoded_bytes_max.",
);
const SERIES: RejectionReason = reason(
    "series_max",
    "Find the label with the most values with `saturnctl metrics cardinality` and aggregate it away, or raise \
     series_max.",
);
const SERIES_PER_METRIC: RejectionReason = reason(
    "series_per_metric_max",
    "Aggregate or drop the metric in the example, or raise series_per_metric_max.",
);
const SERIES_PER_GROUP: RejectionReason = reason(
    "series_per_group_max",
    "Find the label with the most values in the group of the example and aggregate it away, or raise \
     series_per_group_max for that group.",
);
const HOSTS: RejectionReason = reason(
    "hosts_max",
    "Check that the label instance names hosts and not pods or requests, or raise hosts_max.",
);
const NODE_SERIES: RejectionReason = reason(
    "storage.max-series",
    "A node is full. Remove labels with many or long values, or add nodes or memory.",
);
const IMPORT_SERIES: RejectionReason =
    reason("import_series_per_day_max", "Import fewer series, or raise import_series_per_day_max.");
const DOWNSAMPLED: RejectionReason = reason(
    "downsampled",
    "The day of these samples is already downsampled. Raise the tenant's retention before you send old data.",
);
const CONFLICT: RejectionReason = reason(
    "conflict",
    "Two sources send different values for one series and timestamp. Give each its own labels, and check that relabeling keeps them.",
);
const DELTA_TOO_OLD: RejectionReason = reason(
    "delta_too_old",
    "Send the deltas of a series in order. If several processes send the same labels, check their clocks.",
);
const HA_CLUSTERS: RejectionReason = reason(
    "ha_cluster_limit",
    "Set the cluster and replica labels as external_labels, and check that no target exposes labels with these names.",
);
const AGGREGATION_MEMORY: RejectionReason = reason(
    "rule_memory_max",
    "The input of aggregation rules is too large. Raise rule_memory_max, or add nodes.",
);
const AGGREGATION_TOO_OLD: RejectionReason = reason(
    "aggregation_too_old",
    "Set or raise retain_input in the aggregation rule that takes these samples.",
);
const TENANTS: RejectionReason =
    reason("tenants_max", "Raise the key's tenants_max with `saturnctl key set`, or delete unused tenants.");
const TENANT_LABEL: RejectionReason = reason(
    "tenant_label",
    "Correct the tenant label of these series in the sender, or give the key a tenant prefix or more tenants.",
);
const TENANT_FORBIDDEN: RejectionReason = reason(
    "tenant_forbidden",
    "Correct the sender's X-Scope-OrgID header, or give it a key for that tenant.",
);
const TENANT_REQUIRED: RejectionReason = reason(
    "tenant_required",
    "The credentials have several tenants. Select one with the X-Scope-OrgID header.",
);
const TENANT_SUSPENDED: RejectionReason =
    reason("tenant_suspended", "Resume the tenant with `saturnctl tenant resume`, or stop the sender.");
const PERMISSION_DENIED: RejectionReason =
    reason("permission_denied", "Give the sender a key or role with the scope write.");
const UNAUTHENTICATED: RejectionReason = reason(
    "unauthenticated",
    "Give the sender a valid API key or password. The audit log has the address of each sender with wrong credentials.",
);

/// The reasons that an error message reveals: its ID, and a further part of it where they share the ID. The first match counts.
const BY_MESSAGE: &[(&str, &str, RejectionReason)] = &[
    ("rate-limit", "agent_write_rate_max", AGENT_WRITE_RATE),
    ("rate-limit", "saturnctl key set", KEY_WRITE_RATE),
    ("rate-limit", "", WRITE_RATE),
    ("storage-limit", "", STORED_BYTES),
    ("write-too-large", "write_body_bytes_max", BODY_BYTES),
    ("write-too-large", "", DECODED_BYTES),
    ("series-limit", "setting series_per_metric_max", SERIES_PER_METRIC),
    ("series-limit", "setting series_per_group_max", SERIES_PER_GROUP),
    ("series-limit", "setting hosts_max", HOSTS),
    ("series-limit", "", SERIES),
    ("node-series-limit", "", NODE_SERIES),
    ("import-series-limit", "", IMPORT_SERIES),
    ("sample-downsampled", "", DOWNSAMPLED),
    ("conflicting-samples", "", CONFLICT),
    ("label-count-limit", "", RejectionReason::LABEL_COUNT),
    ("label-length-limit", "label_name_bytes_max", RejectionReason::LABEL_NAME_LENGTH),
    ("label-length-limit", "", RejectionReason::LABEL_VALUE_LENGTH),
    ("timestamp-out-of-range", "", RejectionReason::TOO_OLD),
    ("sample-expired", "", RejectionReason::EXPIRED),
    ("timestamp-unit", "", RejectionReason::TIMESTAMP_UNIT),
    ("delta-too-old", "", DELTA_TOO_OLD),
    ("ha-cluster-limit", "", HA_CLUSTERS),
    ("aggregation-limit", "", AGGREGATION_MEMORY),
    ("aggregation-too-old", "", AGGREGATION_TOO_OLD),
    ("tenant-label", "setting tenants_max", TENANTS),
    ("tenant-label", "", TENANT_LABEL),
    ("tenant-forbidden", "", TENANT_FORBIDDEN),
    ("tenant-required", "", TENANT_REQUIRED),
    ("tenant-suspended", "", TENANT_SUSPENDED),
    ("permission-denied", "", PERMISSION_DENIED),
    ("unauthenticated", "", UNAUTHENTICATED),
    ("auth-throttled", "", UNAUTHENTICATED),
    ("region-standby", "", RejectionReason::UNAVAILABLE),
];

impl RejectionReason {
    /// A sample is older than `past_max`.
    pub const TOO_OLD: Self = reason(
        "past_max",
        "Check the sender's clock and backlog. Use `saturnctl import` for history, or raise past_max.",
    );
    /// A sample is older than every retention period of its series.
    pub const EXPIRED: Self = reason(
        "retention",
        "Raise the tenant's retention before you send old samples, or check the sender's clock.",
    );
    /// A sample is further ahead than `future_max`.
    pub const TOO_NEW: Self = reason("future_max", "Correct the sender's clock, or raise future_max.");
    /// A timestamp has the wrong unit.
    pub const TIMESTAMP_UNIT: Self = reason(
        "timestamp_unit",
        "Send timestamps in the unit that the example names. For InfluxDB, correct the parameter precision.",
    );
    /// A series has too many labels.
    pub const LABEL_COUNT: Self =
        reason("labels_per_series_max", "Remove labels in the sender, or raise labels_per_series_max.");
    /// A label name is too long.
    pub const LABEL_NAME_LENGTH: Self = reason(
        "label_name_bytes_max",
        "Shorten the label name in the sender, or raise label_name_bytes_max.",
    );
    /// A label value is too long.
    pub const LABEL_VALUE_LENGTH: Self = reason(
        "label_value_bytes_max",
        "Shorten the value of the label in the example, or raise label_value_bytes_max.",
    );
    /// A series, line or value is malformed.
    pub const INVALID_SAMPLE: Self = reason(
        "invalid_sample",
        "Correct the series or line in the example. The rest of each request is stored.",
    );
    /// A whole request is malformed.
    pub const INVALID_REQUEST: Self =
        reason("invalid_request", "Check that the sender's URL, headers and compression match its protocol.");
    /// The cluster cannot store a request now.
    pub const UNAVAILABLE: Self = reason(
        "unavailable",
        "Senders retry these requests, so nothing is lost yet. If they continue, run `saturnctl doctor`.",
    );
    pub(crate) const KEY_EXPIRED: Self =
        reason("key_expired", "Create a new key with `saturnctl key create`, and give it to the sender.");
    pub(crate) const KEY_REVOKED: Self =
        reason("key_revoked", "Give the sender a new key from `saturnctl key create`, or stop the sender.");
    pub(crate) const KEY_ROTATED: Self =
        reason("key_rotated", "Give the sender the secret that `saturnctl key rotate` printed.");

    /// The reason that the ID in an error message stands for. Decoders and other nodes pass on only the message.
    pub fn of_message(message: &str) -> Option<Self> {
        // The ID comes after any text from the request.
        let (text, rest) = message.rsplit_once("(err-saturn-")?;
        let (id, _) = rest.split_once(')')?;
        let found = BY_MESSAGE.iter().find(|(own, part, _)| *own == id && text.contains(part));
        found.map(|(_, _, reason)| *reason)
    }

    /// The reason for the error of a whole request.
    pub fn of_request(message: &str, is_temporary: bool) -> Self {
        Self::of_message(message).unwrap_or(if is_temporary {
            Self::UNAVAILABLE
        } else {
            Self::INVALID_REQUEST
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_id_of_a_message_gives_its_reason() {
        for (message, name) in [
            (
                "limit (write_rate_max): `saturnctl tenant set` (err-saturn-rate-limit). More",
                "write_rate_max",
            ),
            ("limit (write_rate_max): `saturnctl key set` (err-saturn-rate-limit)", "key_write_rate_max"),
            (
                "{a=\"(err-saturn-rate-limit)\"}: (tenant setting hosts_max) (err-saturn-series-limit)",
                "hosts_max",
            ),
            ("n1 is full (err-saturn-node-series-limit)", "storage.max-series"),
            ("truncated body", "invalid_request"),
        ] {
            assert_eq!(RejectionReason::of_request(message, false).name, name, "{message}");
        }
        assert_eq!(RejectionReason::of_request("(err-saturn-write-quorum)", true).name, "unavailable");
    }

    #[test]
    fn all_ids_are_in_the_error_reference() {
        let reference = include_str!("../../../docs/reference/errors.md");
        for (id, _, _) in BY_MESSAGE {
            assert!(reference.contains(&format!("### err-saturn-{id}\n")), "{id}");
        }
    }
}
