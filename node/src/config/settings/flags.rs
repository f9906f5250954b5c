//! The flag of each setting, without its leading dashes.

pub(crate) const DATA_DIR: &str = "data-dir";
pub(crate) const ROLES: &str = "roles";
pub(crate) const NODE_ID: &str = "node.id";
pub(crate) const NODE_ZONE: &str = "node.zone";
pub(crate) const NODE_ZONE_FILE: &str = "node.zone-file";
pub(crate) const NODE_HOST: &str = "node.host";
pub(crate) const HTTP_LISTEN: &str = "http.listen";
pub(crate) const CONNECTIONS_MAX: &str = "http.max-connections";
pub(crate) const ALLOW_ANONYMOUS: &str = "http.allow-anonymous";
pub(crate) const ALLOWED_HOSTS: &str = "http.allowed-hosts";
pub(crate) const ALLOWED_ORIGINS: &str = "http.allowed-origins";
pub(crate) const GRPC_LISTEN: &str = "grpc.listen";
pub(crate) const GOSSIP_LISTEN: &str = "gossip.listen";
pub(crate) const LISTEN_IPV6: &str = "listen.ipv6";
pub(crate) const CLUSTER_JOIN: &str = "cluster.join";
pub(crate) const CLUSTER_ADVERTISE: &str = "cluster.advertise";
pub(crate) const CLUSTER_EXPECT: &str = "cluster.expect";
pub(crate) const CLUSTER_REPLICATION_FACTOR: &str = "cluster.replication-factor";
pub(crate) const CLUSTER_SHARDS: &str = "cluster.shards";
pub(crate) const CLUSTER_WEIGHT: &str = "cluster.weight";
pub(crate) const CLUSTER_PREFER_ZONE: &str = "cluster.prefer-own-zone";
pub(crate) const CLUSTER_REGION: &str = "cluster.region";
pub(crate) const CLUSTER_SECRET_FILE: &str = "cluster.secret-file";
pub(crate) const CLUSTER_TLS_DIR: &str = "cluster.tls-dir";
pub(crate) const CLUSTER_TLS_OPTIONAL: &str = "cluster.tls-optional";
pub(crate) const CLUSTER_REJOIN: &str = "cluster.rejoin";
pub(crate) const MEMORY_MAX: &str = "memory.max";
pub(crate) const RETENTION_TIME: &str = "storage.tsdb.retention.time";
pub(crate) const RETENTION_30M_TIME: &str = "storage.retention.half-hours";
pub(crate) const RETENTION_6H_TIME: &str = "storage.retention.quarter-days";
pub(crate) const RETENTION_CLASSES: &str = "storage.retention.classes";
pub(crate) const RETENTION_TENANTS: &str = "storage.retention.tenants";
pub(crate) const DURABILITY_MODE: &str = "storage.durability.mode";
pub(crate) const DURABILITY_TENANTS: &str = "storage.durability.tenants";
pub(crate) const DURABILITY_INTERVAL: &str = "storage.durability.interval";
pub(crate) const SERIES_IDLE: &str = "storage.series-idle";
pub(crate) const SERIES_MAX: &str = "storage.max-series";
pub(crate) const INDEX_CACHE: &str = "storage.index-cache";
pub(crate) const HEAD_CHECKPOINTS: &str = "storage.head-checkpoints";
pub(crate) const DELETION_INTERVAL: &str = "storage.deletion-interval";
pub(crate) const ENCRYPTION_KEY_FILE: &str = "storage.encryption-key-file";
pub(crate) const SCRUB_INTERVAL: &str = "storage.scrub.interval";
pub(crate) const SCRUB_RATE: &str = "storage.scrub.rate";
pub(crate) const EXEMPLARS_MAX: &str = "storage.exemplars.max-exemplars";
pub(crate) const METADATA_METRICS_MAX: &str = "storage.metadata.max-metrics";
pub(crate) const SHARDS_PER_TENANT: &str = "shuffle-sharding.shards-per-tenant";
pub(crate) const SHARDS_OF_TENANTS: &str = "shuffle-sharding.tenants";
pub(crate) const MOVES_RATE: &str = "moves.bytes-per-second";
pub(crate) const WEB_CONFIG_FILE: &str = "web.config.file";
pub(crate) const WEB_TLS_OPTIONAL: &str = "web.tls-optional";
pub(crate) const CORS_ORIGIN: &str = "web.cors.origin";
pub(crate) const ENABLE_ADMIN_API: &str = "web.enable-admin-api";
pub(crate) const SHUTDOWN_DELAY: &str = "shutdown.delay";
pub(crate) const CANARY_TENANT: &str = "canary.tenant";
pub(crate) const ALERTING_CONFIG_FILE: &str = "alerting.config-file";
pub(crate) const ALERTING_ALERTMANAGERS: &str = "alerting.alertmanagers";
pub(crate) const ALERTING_EXTERNAL_LABELS: &str = "alerting.external-labels";
pub(crate) const ALERTING_BACKLOG_WAIT: &str = "alerting.backlog-wait";
pub(crate) const ALERTING_EXTERNAL_URL: &str = "alerting.external-url";
pub(crate) const ALERTING_CONCURRENCY: &str = "alerting.evaluations";
pub(crate) const ALERTING_EVALUATE_RULES: &str = "alerting.evaluate-rules";
pub(crate) const ALERTING_PRIVATE_NETWORKS: &str = "alerting.private-networks";
pub(crate) const ALERTING_QUORUM_LOSS_RECEIVER: &str = "alerting.quorum-loss-receiver";
pub(crate) const ALERTING_QUORUM_LOSS_TENANT: &str = "alerting.quorum-loss-tenant";
pub(crate) const ARCHIVE_URL: &str = "archive.url";
pub(crate) const ARCHIVE_KEY_FILE: &str = "archive.key-file";
pub(crate) const ARCHIVE_ALLOW_UNENCRYPTED: &str = "archive.allow-unencrypted";
pub(crate) const ARCHIVE_RETENTION: &str = "archive.retention";
pub(crate) const ARCHIVE_LAG_MAX: &str = "archive.lag-max";
pub(crate) const ARCHIVE_CACHE: &str = "archive.cache";
pub(crate) const ARCHIVE_RELEASE_ABOVE: &str = "archive.release-above";
pub(crate) const SOURCES_FILE: &str = "sources.file";
pub(crate) const LOG_LEVEL: &str = "log.level";
pub(crate) const LOG_FORMAT: &str = "log.format";
pub(crate) const TRACING_ENDPOINT: &str = "tracing.endpoint";
pub(crate) const TRACING_ONE_IN: &str = "tracing.one-in";
pub(crate) const TENANT_DEFAULT: &str = "tenant.default";

/// Settings that older versions expect to be equal on all nodes. They apply until the cluster has stored its
/// tenant settings.
pub(crate) const TENANT_FLAGS: &[&str] = &[
    RETENTION_TIME,
    RETENTION_30M_TIME,
    RETENTION_6H_TIME,
    RETENTION_CLASSES,
    RETENTION_TENANTS,
    DURABILITY_MODE,
    DURABILITY_TENANTS,
    SHARDS_PER_TENANT,
    SHARDS_OF_TENANTS,
    TENANT_DEFAULT,
];

/// Settings that a running node applies on reload. The others need a restart.
pub(crate) const RELOADABLE: &[&str] = &[CONNECTIONS_MAX, MEMORY_MAX, MOVES_RATE, SHUTDOWN_DELAY, LOG_LEVEL];
