# Gives each namespace its own tenant.
monitoring:
  namespaceTenantPrefix: ns-
  trustedNamespaces: [metrics]
  monitors: {probes: true, scrapeConfigs: true}
  dashboards: {enabled: true}
  alertmanagerConfigs: {enabled: true}
