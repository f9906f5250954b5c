# What the reader of docs/migrate/prometheus.md has: a Prometheus with history, rules and a silence.
export OLD=http://127.0.0.1:19090 OLD_ALERTMANAGER=http://127.0.0.1:19093
cat > prometheus.yml <<'Y'
global: {scrape_interval: 1s, evaluation_interval: 1s, external_labels: {site: eu}}
rule_files: [rules/*.yml]
alerting: {alertmanagers: [{static_configs: [{targets: ['127.0.0.1:19093']}]}]}
scrape_configs: [{job_name: gone, static_configs: [{targets: ['127.0.0.1:1']}]}]
remote_write: [{url: 'http://127.0.0.1:9090/api/v1/write', queue_config: {retry_on_http_429: true}}]
Y
cat > rules/web.yml <<'Y'
groups:
- name: web
  rules:
  - {record: 'job:up:sum', expr: sum by (job) (up)}
  - {alert: Down, expr: up == 0, annotations: {summary: '{{ $labels.job }} in {{ $externalLabels.site }}'}}
Y
cat > alertmanager.yml <<'Y'
templates: [templates/*.tmpl]
route: {receiver: team, group_wait: 1s, group_by: [alertname]}
receivers:
- name: team
  slack_configs: [{api_url: 'http://127.0.0.1:19099/', channel: ops, text: '{{ template "team.text" . }}'}]
Y
echo '{{ define "team.text" }}{{ .CommonAnnotations.summary }}{{ end }}' > templates/team.tmpl
promtool tsdb create-blocks-from openmetrics history.txt old-data > /dev/null
prometheus --config.file prometheus.yml --storage.tsdb.path old-data --web.listen-address 127.0.0.1:19090 --storage.remote.flush-deadline 1s > prometheus.log 2>&1 &
prometheus-alertmanager --config.file alertmanager.yml --storage.path old-alerts --web.listen-address 127.0.0.1:19093 --cluster.listen-address '' > alertmanager.log 2>&1 &
answers "$OLD/-/ready"
answers "$OLD_ALERTMANAGER/-/ready"
amtool --alertmanager.url "$OLD_ALERTMANAGER" silence add alertname=Down job=db --author ann --comment repair --duration 2h > /dev/null
