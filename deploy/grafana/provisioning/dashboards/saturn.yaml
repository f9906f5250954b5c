# Loads Saturn's dashboards. Copy deploy/dashboards/*.json to the path below.
apiVersion: 1

providers:
  - name: Saturn
    folder: Saturn
    type: file
    options:
      path: /var/lib/grafana/dashboards/saturn
