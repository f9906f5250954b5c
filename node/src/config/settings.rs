//! The table of all server settings. Flags, environment variables, YAML keys, help texts and
//! `docs/reference/settings.md` are generated from it.
//!
//! The YAML path and the environment variable of a setting are derived from its flag:
//! `--cluster.replication-factor`, `cluster.replication_factor`, `SATURN_CLUSTER_REPLICATION_FACTOR`.

mod flags;
mod setting;

pub(crate) use flags::*;
pub(crate) use setting::{Bounds, CONFIG_FILE, Kind, Setting, renamed_flag, renamed_variable};

/// Maximum number of entries in a list of addresses.
const JOIN_ENTRIES_MAX: u64 = 64;

/// Maximum number of entries in a list of pairs.
const PAIRS_MAX: u64 = 10_000;

/// Every setting of the server, in the order of `--help`.
pub(super) const SETTINGS: &[Setting] = &[
    Setting {
        flag: CONFIG_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "YAML configuration file, which can contain any other setting. Unset: no file is read.",
    },
    Setting {
        flag: DATA_DIR,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "./data",
        help: "Data directory of this node. Each node needs its own.",
    },
    Setting {
        flag: ROLES,
        kind: Kind::Choice(&["all", "frontend"]),
        bounds: Bounds::NONE,
        default: "all",
        help: "Role of this node. all: store samples, accept writes and serve queries. frontend: accept \
               writes and serve queries without storing data.",
    },
    Setting {
        flag: NODE_ID,
        kind: Kind::Name,
        bounds: Bounds { min: 1, max: 63, unit: "bytes" },
        default: "",
        help: "Name of this node, unique in the cluster. Unset: the host name.",
    },
    Setting {
        flag: NODE_ZONE,
        kind: Kind::Name,
        bounds: Bounds { min: 1, max: 63, unit: "bytes" },
        default: "default",
        help: "Failure domain of this node, such as a rack or availability zone. Replicas are placed in \
               different zones if there are enough zones.",
    },
    Setting {
        flag: NODE_ZONE_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "File that contains the zone, read at startup unless --node.zone is set. Unset: no file is read.",
    },
    Setting {
        flag: NODE_HOST,
        kind: Kind::Name,
        bounds: Bounds { min: 1, max: 253, unit: "bytes" },
        default: "",
        help: "Machine on which this node runs. `saturnctl doctor` fails if two replicas of a shard are on nodes \
               that name the same machine, or name machines in the same zone. Unset: this is not checked.",
    },
    Setting {
        flag: HTTP_LISTEN,
        kind: Kind::Address,
        bounds: Bounds::NONE,
        default: "127.0.0.1:9090",
        help: "Listen address of the HTTP API and the web UI. Omit the host to listen on all interfaces.",
    },
    Setting {
        flag: CONNECTIONS_MAX,
        kind: Kind::Integer,
        bounds: Bounds { min: 1, max: 1_000_000, unit: "connections" },
        default: "50000",
        help: "Maximum number of open HTTP connections. Additional connections are closed immediately.",
    },
    Setting {
        flag: ALLOW_ANONYMOUS,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "",
        help: "Allow unauthenticated clients to read and write all tenants, unless --web.config.file \
               defines users. Unset: only if --http.listen is a loopback address, and not through a proxy \
               once the cluster has an API key.",
    },
    Setting {
        flag: ALLOWED_HOSTS,
        kind: Kind::Sites,
        bounds: Bounds { min: 1, max: 64, unit: "entries" },
        default: "",
        help: "Comma-separated host names under which unauthenticated clients may reach a node on a loopback \
               address, or *. IP addresses, localhost and the host of --alerting.external-url are always allowed. \
               Unset: only these.",
    },
    Setting {
        flag: ALLOWED_ORIGINS,
        kind: Kind::Sites,
        bounds: Bounds { min: 1, max: 64, unit: "entries" },
        default: "",
        help: "Comma-separated origins of other sites whose pages may write or change data, such as \
               https://app.example.com. With *, only browsers' Sec-Fetch-Site header is checked, and not for writes. \
               Unset: only the origin of --alerting.external-url.",
    },
    Setting {
        flag: GRPC_LISTEN,
        kind: Kind::Address,
        bounds: Bounds::NONE,
        default: "127.0.0.1:9095",
        help: "Listen address (TCP) for gRPC requests from other nodes.",
    },
    Setting {
        flag: GOSSIP_LISTEN,
        kind: Kind::Address,
        bounds: Bounds::NONE,
        default: "127.0.0.1:7946",
        help: "Listen address (UDP) for membership gossip.",
    },
    Setting {
        flag: LISTEN_IPV6,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "false",
        help: "Serve IPv6 as well as IPv4 on listen addresses without a host, such as :9090.",
    },
    Setting {
        flag: CLUSTER_JOIN,
        kind: Kind::AddressList,
        bounds: Bounds { min: 1, max: JOIN_ENTRIES_MAX, unit: "entries" },
        default: "",
        help: "Comma-separated gossip addresses (HOST:PORT) of the cluster's nodes, in any order. A name \
               may resolve to several addresses. Unset: this node runs alone.",
    },
    Setting {
        flag: CLUSTER_ADVERTISE,
        kind: Kind::Host,
        bounds: Bounds::NONE,
        default: "",
        help: "Host name or IP address that other nodes use to reach this node, if it differs from the \
               listen address. Unset: a node that listens on all interfaces advertises the address from \
               which it reaches --cluster.join.",
    },
    Setting {
        flag: CLUSTER_EXPECT,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 10_000, unit: "nodes" },
        default: "0",
        help: "Number of nodes that must be up to form a new cluster. 0: a majority of the nodes in \
               --cluster.join, after a short wait for the rest.",
    },
    Setting {
        flag: CLUSTER_REPLICATION_FACTOR,
        kind: Kind::Integer,
        bounds: Bounds { min: 1, max: 5, unit: "replicas" },
        default: "",
        help: "Replication factor of a new cluster: 1, 3 or 5. Change it later with `saturnctl ring \
               replication`. Unset: 3, or 1 without --cluster.join.",
    },
    Setting {
        flag: CLUSTER_SHARDS,
        kind: Kind::Integer,
        bounds: Bounds { min: 1, max: 4096, unit: "shards" },
        default: "64",
        help: "Number of shards with which the cluster is formed. Keep the value afterwards, and add shards \
               with `saturnctl ring shards`.",
    },
    Setting {
        flag: CLUSTER_WEIGHT,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 10_000, unit: "parts" },
        default: "100",
        help: "Relative share of its zone's data that this node stores. 0: the node stores no samples.",
    },
    Setting {
        flag: CLUSTER_PREFER_ZONE,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "true",
        help: "Read samples from a replica in this node's zone if possible. Disable it to spread the reads of this \
               node over all zones.",
    },
    Setting {
        flag: CLUSTER_REGION,
        kind: Kind::Name,
        bounds: Bounds::NONE,
        default: "",
        help: "Name of this cluster among several regions, the same on all its nodes. Unset: the cluster cannot use other regions.",
    },
    Setting {
        flag: CLUSTER_SECRET_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "File with the cluster secret: one line of 16 to 4096 bytes (two lines during a rotation), \
               readable only by its owner. Unset: a single node that other hosts can reach generates a \
               secret in its data directory; nodes with --cluster.join must listen on loopback addresses.",
    },
    Setting {
        flag: CLUSTER_TLS_DIR,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "Directory with ca.crt, tls.crt and tls.key for mutual TLS between nodes. Create the files \
               with `saturnctl certificate create`. Unset: traffic between nodes does not use TLS.",
    },
    Setting {
        flag: CLUSTER_TLS_OPTIONAL,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "false",
        help: "Also allow connections with nodes that have no --cluster.tls-dir. Use this while you enable \
               TLS with a rolling restart.",
    },
    Setting {
        flag: CLUSTER_REJOIN,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "false",
        help: "If this node was removed from the cluster, join it again as a new node instead of exiting. \
               Samples that are still on its disk are moved to a subdirectory.",
    },
    Setting {
        flag: MEMORY_MAX,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 100_000_000, unit: "MiB" },
        default: "0",
        help: "Memory limit of this node. Requests that would exceed it are rejected. 0: the limit of the \
               container or service, or else the host's memory.",
    },
    Setting {
        flag: RETENTION_TIME,
        kind: Kind::Retention,
        bounds: Bounds { min: 2, max: 876_000, unit: "hours" },
        default: "30d",
        help: "Retention of raw samples, applied in whole days: a duration such as 15d or 1y, or forever.",
    },
    Setting {
        flag: RETENTION_30M_TIME,
        kind: Kind::Retention,
        bounds: Bounds { min: 2, max: 876_000, unit: "hours" },
        default: "90d",
        help: "Retention of the 30m downsampling tier. If only --storage.tsdb.retention.time is set, that \
               value also applies to this tier.",
    },
    Setting {
        flag: RETENTION_6H_TIME,
        kind: Kind::Retention,
        bounds: Bounds { min: 2, max: 876_000, unit: "hours" },
        default: "2y",
        help: "Retention of the 6h downsampling tier. If only --storage.tsdb.retention.time is set, that \
               value also applies to this tier.",
    },
    Setting {
        flag: RETENTION_CLASSES,
        kind: Kind::Pairs,
        bounds: Bounds { min: 1, max: PAIRS_MAX, unit: "entries" },
        default: "",
        help: "Named retention periods for use in --storage.retention.tenants, as NAME=DURATION pairs. \
               Unset: none.",
    },
    Setting {
        flag: RETENTION_TENANTS,
        kind: Kind::Pairs,
        bounds: Bounds { min: 1, max: PAIRS_MAX, unit: "entries" },
        default: "",
        help: "Per-tenant retention, as TENANT=DURATION or TENANT=CLASS pairs. Unset: all tenants use \
               --storage.tsdb.retention.time.",
    },
    Setting {
        flag: DURABILITY_MODE,
        kind: Kind::Choice(&["fsync", "interval"]),
        bounds: Bounds::NONE,
        default: "fsync",
        help: "When a replica acknowledges a write. fsync: after syncing the write-ahead log to disk. \
               interval: after writing to the log, which is synced every --storage.durability.interval.",
    },
    Setting {
        flag: DURABILITY_TENANTS,
        kind: Kind::Pairs,
        bounds: Bounds { min: 1, max: PAIRS_MAX, unit: "entries" },
        default: "",
        help: "Per-tenant durability mode, as TENANT=fsync or TENANT=interval pairs. Unset: all tenants use \
               --storage.durability.mode.",
    },
    Setting {
        flag: DURABILITY_INTERVAL,
        kind: Kind::Duration,
        bounds: Bounds { min: 10, max: 10_000, unit: "milliseconds" },
        default: "200ms",
        help: "Maximum time until a written sample is synced to disk, for tenants with the durability mode \
               interval.",
    },
    Setting {
        flag: SERIES_IDLE,
        kind: Kind::Duration,
        bounds: Bounds { min: 60_000, max: 604_800_000, unit: "milliseconds" },
        default: "1h",
        help: "How long a series stays in memory after its last sample.",
    },
    Setting {
        flag: SERIES_MAX,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 1_000_000_000, unit: "series" },
        default: "0",
        help: "Maximum number of in-memory series on this node. At the limit, new series are rejected; \
               existing series still accept samples. 0: one series per 768 bytes of the node's memory limit. \
               In any case, their labels may take a third of that limit.",
    },
    Setting {
        flag: INDEX_CACHE,
        kind: Kind::Integer,
        bounds: Bounds { min: 1, max: 65_536, unit: "MiB" },
        default: "32",
        help: "Size of the cache for label lookups of series that are no longer in memory.",
    },
    Setting {
        flag: HEAD_CHECKPOINTS,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "true",
        help: "Save the in-memory series and samples at shutdown and as the log grows, so that a start replays \
               only the end of the log. false: always replay the whole log.",
    },
    Setting {
        flag: DELETION_INTERVAL,
        kind: Kind::Duration,
        bounds: Bounds { min: 0, max: 604_800_000, unit: "milliseconds" },
        default: "0s",
        help: "Remove deleted samples from disk and the archive once in this interval, so that frequent deletions \
               share one rewrite. Queries omit them immediately. 0s: rewrite after each deletion.",
    },
    Setting {
        flag: SCRUB_INTERVAL,
        kind: Kind::Duration,
        bounds: Bounds { min: 0, max: 31_536_000_000, unit: "milliseconds" },
        default: "1d",
        help: "Time between scrubs. A scrub reads all data on disk and verifies its checksums. 0s: scrub \
             only on request.",
    },
    Setting {
        flag: SCRUB_RATE,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 65_536, unit: "MiB/s" },
        default: "32",
        help: "Maximum read rate of a scrub, and of the encryption of existing files. 0: unlimited.",
    },
    Setting {
        flag: ENCRYPTION_KEY_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "File with the secret that encrypts the data directory. An optional second line holds the \
               previous secret. Unset: the directory is not encrypted.",
    },
    Setting {
        flag: EXEMPLARS_MAX,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 1_000_000, unit: "exemplars" },
        default: "100000",
        help: "Maximum number of exemplars stored per tenant, divided evenly among the shards. The oldest \
             are dropped first. 0: none are stored.",
    },
    Setting {
        flag: METADATA_METRICS_MAX,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 1_000_000, unit: "metrics" },
        default: "50000",
        help: "Maximum number of metrics per tenant with stored metadata, divided evenly among the shards. \
               Metadata of additional metrics is dropped.",
    },
    Setting {
        flag: SHARDS_PER_TENANT,
        kind: Kind::ShuffleShardSize,
        bounds: Bounds { min: 0, max: 4096, unit: "shards" },
        default: "0",
        help: "Shuffle shard size: the number of shards that hold a tenant's series. 0: all shards. N: \
               writes use N shards and queries read all shards. N/M: writes use N shards and queries read \
               M, which must be the largest N ever used.",
    },
    Setting {
        flag: SHARDS_OF_TENANTS,
        kind: Kind::Pairs,
        bounds: Bounds { min: 1, max: PAIRS_MAX, unit: "entries" },
        default: "",
        help: "Per-tenant shuffle shard size, as TENANT=N or TENANT=N/M pairs. Unset: all tenants use \
               --shuffle-sharding.shards-per-tenant.",
    },
    Setting {
        flag: MOVES_RATE,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 100_000_000_000, unit: "bytes/s" },
        default: "200000000",
        help: "Maximum total rate at which this node receives shards during rebalancing, in bytes per \
               second. 0: unlimited.",
    },
    Setting {
        flag: WEB_CONFIG_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "Web configuration file in Prometheus's format, with the users and the TLS certificate of the \
               HTTP API. Changes take effect within seconds. Unset: plain HTTP without users.",
    },
    Setting {
        flag: WEB_TLS_OPTIONAL,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "false",
        help: "Also serve plain HTTP if --web.config.file enables TLS. Use this until all clients use HTTPS.",
    },
    Setting {
        flag: CORS_ORIGIN,
        kind: Kind::Regex,
        bounds: Bounds::NONE,
        default: "",
        help: "Fully anchored regular expression for the origins whose pages may read responses of the API \
               (CORS). Unset: no CORS headers are sent.",
    },
    Setting {
        flag: ENABLE_ADMIN_API,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "false",
        help: "Enable the endpoints under /api/v1/admin/tsdb, which delete series and start flushes, \
               compactions and scrubs.",
    },
    Setting {
        flag: SHUTDOWN_DELAY,
        kind: Kind::Duration,
        bounds: Bounds { min: 0, max: 3_600_000, unit: "milliseconds" },
        default: "0s",
        help: "How long a node keeps accepting requests after it is told to stop. During this time, \
               /-/ready returns 503 so that load balancers can remove the node.",
    },
    Setting {
        flag: CANARY_TENANT,
        kind: Kind::Tenant,
        bounds: Bounds::NONE,
        default: "",
        help: "Tenant for canary checks. Every 10s, the node writes a sample, reads it through another \
               node, and reports the result in its metrics. Unset: the canary is disabled.",
    },
    Setting {
        flag: ALERTING_CONFIG_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "Default Alertmanager configuration file, for tenants that have no configuration of their \
               own. Unset: those tenants get no notifications.",
    },
    Setting {
        flag: ALERTING_ALERTMANAGERS,
        kind: Kind::Urls,
        bounds: Bounds { min: 1, max: 16, unit: "entries" },
        default: "",
        help: "Comma-separated URLs of external Alertmanagers that receive the alerts of all tenants. \
               Unset: the built-in Alertmanager sends notifications.",
    },
    Setting {
        flag: ALERTING_EXTERNAL_LABELS,
        kind: Kind::Pairs,
        bounds: Bounds { min: 1, max: 32, unit: "entries" },
        default: "",
        help: "Labels to add to all alerts, as NAME=VALUE pairs such as cluster=eu. Unset: none.",
    },
    Setting {
        flag: ALERTING_EXTERNAL_URL,
        kind: Kind::Urls,
        bounds: Bounds { min: 1, max: 1, unit: "entries" },
        default: "",
        help: "External URL of the cluster, used for links in notifications. Unset: derived from \
               --http.listen, with the host name in place of a wildcard address.",
    },
    Setting {
        flag: ALERTING_BACKLOG_WAIT,
        kind: Kind::Duration,
        bounds: Bounds { min: 0, max: 3_600_000, unit: "milliseconds" },
        default: "10m",
        help: "Maximum time that rules and posted alerts wait, after an outage of the cluster, for the data \
               that clients have buffered. 0 disables the wait.",
    },
    Setting {
        flag: ALERTING_CONCURRENCY,
        kind: Kind::Integer,
        bounds: Bounds { min: 1, max: 1000, unit: "groups" },
        default: "8",
        help: "Maximum number of rule groups that this node evaluates concurrently. A node that uses over \
               70% of this capacity hands rules over to other nodes.",
    },
    Setting {
        flag: ALERTING_EVALUATE_RULES,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "true",
        help: "Evaluate rules on this node. Set it to false to start a node that a rule overloads, so that you can \
               change the rule.",
    },
    Setting {
        flag: ALERTING_PRIVATE_NETWORKS,
        kind: Kind::Networks,
        bounds: Bounds { min: 1, max: 64, unit: "entries" },
        default: "",
        help: "Comma-separated private networks, in CIDR notation, that tenants may send notifications to. \
               Unset: all on a loopback address without a cluster secret or credentials, otherwise none.",
    },
    Setting {
        flag: ALERTING_QUORUM_LOSS_RECEIVER,
        kind: Kind::Receiver,
        bounds: Bounds::NONE,
        default: "",
        help: "Alertmanager receiver that this node notifies after two minutes without a quorum, and again \
               when it has one. Unset: nobody is notified.",
    },
    Setting {
        flag: ALERTING_QUORUM_LOSS_TENANT,
        kind: Kind::Tenant,
        bounds: Bounds::NONE,
        default: "",
        help: "Tenant whose Alertmanager configuration defines that receiver. The node keeps a local copy. \
               Unset: the receiver is in --alerting.config-file.",
    },
    Setting {
        flag: SOURCES_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "YAML file that defines StatsD, Graphite, Influx and OTLP listeners, and Kafka topics to \
               consume. Unset: none.",
    },
    Setting {
        flag: ARCHIVE_URL,
        kind: Kind::Bucket,
        bounds: Bounds::NONE,
        default: "",
        help: "Location of the archive, which is the backup and keeps samples beyond their retention: \
               s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a directory that all \
               nodes share. Unset: archiving is disabled.",
    },
    Setting {
        flag: ARCHIVE_KEY_FILE,
        kind: Kind::Path,
        bounds: Bounds::NONE,
        default: "",
        help: "File with the secret from which the archive's encryption key is derived. It must be the same \
               on every node. An optional second line holds the previous secret. Unset: the archive is not \
               encrypted.",
    },
    Setting {
        flag: ARCHIVE_ALLOW_UNENCRYPTED,
        kind: Kind::Switch,
        bounds: Bounds::NONE,
        default: "false",
        help: "Also read objects that were written before encryption was enabled. Anyone with write access \
               to the object store can forge such objects.",
    },
    Setting {
        flag: ARCHIVE_RETENTION,
        kind: Kind::Retention,
        bounds: Bounds { min: 48, max: 876_000, unit: "hours" },
        default: "forever",
        help: "Retention of samples in the archive.",
    },
    Setting {
        flag: ARCHIVE_LAG_MAX,
        kind: Kind::Duration,
        bounds: Bounds { min: 300_000, max: 14_400_000, unit: "milliseconds" },
        default: "4h",
        help: "Maximum age of samples that are not in the archive yet. Below 4h, the current 2h window is \
               uploaded again and again.",
    },
    Setting {
        flag: ARCHIVE_STORAGE_CLASS,
        kind: Kind::Name,
        bounds: Bounds { min: 1, max: 63, unit: "bytes" },
        default: "",
        help: "Storage class of old days in the archive, such as GLACIER_IR in S3, Cold in Azure or COLDLINE in \
               Google Cloud Storage. Unset: the bucket's default class.",
    },
    Setting {
        flag: ARCHIVE_STORAGE_CLASS_AFTER,
        kind: Kind::Retention,
        bounds: Bounds { min: 48, max: 876_000, unit: "hours" },
        default: "90d",
        help: "Age from which a day is kept in that storage class.",
    },
    Setting {
        flag: ARCHIVE_CACHE,
        kind: Kind::Integer,
        bounds: Bounds { min: 1, max: 16_777_216, unit: "MiB" },
        default: "1024",
        help: "Size of the disk cache for samples that queries read from the archive.",
    },
    Setting {
        flag: ARCHIVE_RELEASE_ABOVE,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 100, unit: "percent" },
        default: "85",
        help: "Disk usage above which the oldest archived days are evicted from the nodes before their \
               retention ends. 100: never evict early.",
    },
    Setting {
        flag: LOG_LEVEL,
        kind: Kind::Choice(&["error", "warn", "info", "debug", "trace"]),
        bounds: Bounds::NONE,
        default: "info",
        help: "Log only messages of this level or above.",
    },
    Setting {
        flag: LOG_FORMAT,
        kind: Kind::Choice(&["logfmt", "json"]),
        bounds: Bounds::NONE,
        default: "logfmt",
        help: "Format of log lines.",
    },
    Setting {
        flag: TRACING_ENDPOINT,
        kind: Kind::Urls,
        bounds: Bounds { min: 1, max: 1, unit: "entries" },
        default: "",
        help: "OTLP/gRPC endpoint (http://HOST:PORT) of an OpenTelemetry collector that receives spans. \
               Unset: nodes keep recent spans in memory.",
    },
    Setting {
        flag: TRACING_ONE_IN,
        kind: Kind::Integer,
        bounds: Bounds { min: 0, max: 1_000_000_000, unit: "requests" },
        default: "0",
        help: "Trace one in this many HTTP requests, in addition to those sampled by their `traceparent` \
               header. 0: trace only those.",
    },
    Setting {
        flag: TENANT_DEFAULT,
        kind: Kind::Tenant,
        bounds: Bounds::NONE,
        default: "anonymous",
        help: "Tenant for requests that do not specify one.",
    },
];

/// The setting with this flag.
pub(super) fn named(flag: &str) -> &'static Setting {
    SETTINGS.iter().find(|setting| setting.flag == flag).expect("the constants above are rows of the table")
}

#[cfg(test)]
mod tests;
