# What the release under test declares.
monitoring: {enabled: true, interval: 15s}
alerting: {privateNetworks: [172.31.0.254/32]}
keys:
  reader: {scopes: [read], tenants: [kubernetes]}
  # The nodes accept this scope only once all are upgraded.
  prometheus: {scopes: [metrics]}
tenants:
  kubernetes:
    settings: {retention: 90d}
    alertmanager:
      route: {receiver: test, group_by: [alertname], group_wait: 0s}
      receivers: [{name: test, webhook_configs: [{url: "http://172.31.0.254:8080/"}]}]
