# What the commands of docs/migrate/victoriametrics.md have brought over.
saturnctl query instant 'count_over_time(http_requests_total[1d])' --tenant vm | grep ' => 239 '
grep -c '^http_requests_total' back.txt | grep -x 239
until saturnctl query instant 'up{job="gone"}' --tenant vm | grep ' => 0 '; do sleep 1; done
until amtool --alertmanager.url http://127.0.0.1:9090/t/vm alert | grep OnlyThere; do sleep 1; done
saturnctl rules ls --tenant vm | grep web
saturnctl dashboard ls --tenant vm | grep Web
sed 's/"up"/"running_sum(up)"/' dashboards/web.json > metricsql.json
saturnctl dashboard load metricsql.json --tenant vm | grep 'is not valid PromQL: .* (Up)$'
