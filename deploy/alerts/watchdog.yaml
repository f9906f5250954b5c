# Always fires, so that an external service can detect when alerting stops. See docs/operate/monitoring.md.
groups:
  - name: watchdog
    rules:
      - alert: Watchdog
        expr: vector(1)
        labels: {severity: none}
        annotations:
          summary: Alerting pipeline is working
          description: This alert always fires. If it stops, notifications are not being delivered.
          runbook_url: docs/alerts.md#watchdog
