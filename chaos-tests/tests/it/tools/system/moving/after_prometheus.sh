# What follows the commands of docs/migrate/prometheus.md: the ways back, and what once went wrong on the way there.
refuses() { if "${@:2}" &> said; then return 1; fi; grep -F -- "$1" said; }

saturnctl rules check web.yml
grep 'site: eu' web.yml
saturnctl alerts config load alertmanager.yml
saturnctl alerts config get > stored.yml
grep '^ *route: ' stored.yml
saturnctl alerts config load stored.yml --tenant other
saturnctl alerts config get --tenant other | cmp - stored.yml
sed 's/api_url: /api_url_file: /' alertmanager.yml > with-file.yml
saturnctl alerts config check with-file.yml
refuses 'api_url_file: cannot read' saturnctl alerts config load with-file.yml
refuses 'has no Alertmanager configuration' saturnctl alerts config get --tenant nobody

refuses 'both define the group web/web' saturnctl rules load web.yml rules/web.yml --namespace web
saturnctl rules load web.yml rules/web.yml | grep rules/web/web
echo 'namespace: shop' >> web.yml
saturnctl rules load web.yml rules/web.yml | grep shop/web

# Saturn stands in for a source that needs a tenant.
sample() { printf '%s 1 %s\n# EOF\n' "$1" $(($(date +%s) - $2)); }
sample m 200 | saturnctl import openmetrics - --tenant from --label site=eu
saturnctl import prometheus http://127.0.0.1:9090 --source-header 'X-Scope-OrgID: from' --last 1h --tenant to
echo '[{"expr": "m{site=\"eu\"}"}, {"expr": "typo"}]' > queries.json
saturnctl promql diff --reference 127.0.0.1:9090 --reference-header 'X-Scope-OrgID: from' --queries queries.json --tenant to > said
test "$(grep EMPTY said)" = 'EMPTY    typo'
refuses 'tenant unset --tenant to retention' saturnctl import prometheus "$OLD" --last 1y --tenant to
refuses 'cannot reach http://127.0.0.1:1:' saturnctl import prometheus http://ann:secret@127.0.0.1:1 --last 1h

sample 'm{cluster="c",__replica__="a"}' 0 | tee elected.txt | saturnctl import openmetrics -
sed 's/"a"/"b"/' elected.txt | saturnctl import openmetrics - 2>&1 | grep 'dropped 1 sample'
sample 'm{cluster="c",__replica__="b"}' 600 | saturnctl import openmetrics - | grep 'imported 1 sample'
