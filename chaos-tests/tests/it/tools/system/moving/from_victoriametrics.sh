# What the reader of docs/migrate/victoriametrics.md has: history, a rule in PromQL and one in MetricsQL.
export OLD=http://127.0.0.1:18428
victoria-metrics -storageDataPath old-data -httpListenAddr 127.0.0.1:18428 &> old.log &
answers "$OLD/health"
curl -fsS --data-binary @history.txt "$OLD/api/v1/import/prometheus"
until curl -fsS "$OLD/api/v1/export" -d 'match[]=http_requests_total' | grep -c values; do sleep 1; done
echo "scrape_configs: [{job_name: gone, scrape_interval: 1s, static_configs: [{targets: ['127.0.0.1:1']}]}]" > scrape.yml
echo 'groups: [{name: web, rules: [{alert: Down, expr: up == 0}]}]' > web.yml
echo 'groups: [{name: old, interval: 1s, rules: [{alert: OnlyThere, expr: "sum(nothing) default 1"}]}]' > metricsql.yml
echo '[{"expr": "http_requests_total offset 10m"}]' > queries.json
echo '{route: {receiver: team}, receivers: [{name: team}]}' > alertmanager.yml
saturnctl alerts config load alertmanager.yml --tenant vm
# The reader has a terminal for each.
vmagent() { command vmagent "$@" &> vmagent.log & }
vmalert() { command vmalert "$@" &> vmalert.log & }
