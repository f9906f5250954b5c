# An alert that always fires. A service outside notices when it stops: docs/operate/monitoring.md.
groups:
  - name: watchdog
    rules:
      - alert: Watchdog
        expr: vector(1)
        labels: {severity: none}
        annotations:
          summary: Alerts work
          description: This alert always fires. If it stops, alerts no longer reach anybody.
          runbook_url: docs/alerts.md#watchdog
