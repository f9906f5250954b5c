# What the reader of docs/migrate/mimir.md has. No package holds a Mimir, so a second Saturn answers in its place, and the
# blocks and files are made here in its formats.
echo '127.0.0.1 localhost mimir' > hosts
mount --bind hosts /etc/hosts
saturn --data-dir mimir --http.allowed-hosts mimir --http.listen 127.0.0.1:8080 --grpc.listen 127.0.0.1:8095 --gossip.listen 127.0.0.1:8946 &> mimir.log &
answers http://mimir:8080/-/ready
saturnctl --address http://127.0.0.1:8080 import openmetrics history.txt --tenant payments
# The bucket lacks the last hour, and only it has the series `older`.
{ awk -v end=$((now - 3600)) '/^up/ && $3 < end' history.txt; echo "older 1 $((now - 90000))"; echo '# EOF'; } > uploaded.txt
promtool tsdb create-blocks-from openmetrics uploaded.txt bucket/payments > /dev/null
echo '{namespace: shop, groups: [{name: web, evaluation_delay: 1m, rules: [{alert: Down, expr: up == 0}]}]}' > rules/web.yml
cat > am.yml <<'Y'
template_files:
  team.tmpl: '{{ define "team.text" }}{{ .CommonAnnotations.summary }}{{ end }}'
alertmanager_config: |
  templates: [team.tmpl]
  route: {receiver: team}
  receivers: [{name: team}]
Y
cat > silences.json <<J
[{"id": "0a1b2c3d-0000-4000-8000-000000000001", "createdBy": "ann", "comment": "repair", "startsAt": "$(date -u +%FT%TZ)", "endsAt": "$(date -u -d '2 hours' +%FT%TZ)",
  "matchers": [{"name": "job", "value": "db", "isRegex": false, "isEqual": true}]}]
J
