# Three nodes with TLS and an archive, a Prometheus pair, and the teams checkout and search.
PATH=$PWD/bin:$PATH
trap 'tail -n 5 ./*.log' ERR
set -x
within() { for _ in $(seq "$1"); do if "${@:2}"; then return; fi; sleep 1; done; return 1; }
prints() { "${@:2}" > said && grep -E -- "$1" said; }
exits() { local code=0; "${@:2}" || code=$?; test "$code" = "$1"; }
value() { prints " => $1 " saturnctl query instant --tenant payments "$2"; }
has_no_customer() { ! grep -rlF acme-industries "$@"; }

(umask 077; head -c 32 /dev/urandom | base64 > secret)
saturnctl certificate create certificates --host 127.0.0.1
echo 'tls_server_config: {cert_file: certificates/tls.crt, key_file: certificates/tls.key}' > web.yml
mkdir bucket
export SATURN_TEST_INTERVALS=usage=2000,archive=2000,write_settle=2000
node() {
  saturn --data-dir "data$1" --node.id "n$1" --node.zone "z$1" --cluster.shards 4 --cluster.secret-file secret \
    --http.listen "127.0.0.1:909$1" --grpc.listen "127.0.0.1:919$1" --gossip.listen "127.0.0.1:929$1" \
    --web.config.file web.yml --cluster.tls-dir certificates --http.allow-anonymous=false --archive.url "$PWD/bucket" "${@:2}" &>> "n$1.log" &
  nodes[$1]=$!
}
member() { node "$1" --cluster.join 127.0.0.1:9291,127.0.0.1:9292,127.0.0.1:9293; }
is_ready() { curl -fs --cacert certificates/ca.crt "https://127.0.0.1:909$1/-/ready"; }
for n in 1 2 3; do member $n; done
for n in 1 2 3; do within 60 is_ready $n; done
export SATURN_ADDRESS=https://127.0.0.1:9091 SATURN_CA_FILE=$PWD/certificates/ca.crt SATURN_CLUSTER_SECRET_FILE=$PWD/secret

# GitOps: the folder has no secret, and a pull request's pipeline needs none.
mkdir -p monitoring/tenants/payments
generate() { saturnctl key generate 2>&1 > "$1" | grep -oE '[0-9a-z]+:[0-9a-f]{64}'; }
first=$(generate prometheus.key)
sed "s/file: prometheus.key/hash: '$first'/" > monitoring/cluster.yml <<'END'
#manual operate/apply.md replication_factor:
END
cat > monitoring/tenants/payments/alertmanager.yml <<'END'
#manual operate/apply.md route:
END
cat > monitoring/tenants/payments/alerts.yml <<'END'
groups:
- name: shop
  interval: 2s
  rules:
  - {alert: InvoiceIsLate, expr: invoices_late > 0}
  - {alert: ShopIsBusy, expr: orders_total > 5}
END
echo '{shadow: true, input_filter: "{site=\"eu\"}"}' > monitoring/tenants/payments/.group-defaults.yml
saturnctl apply monitoring/ --check
exits 3 saturnctl apply monitoring/ --prune --dry-run --exit-code
exits 1 saturnctl apply monitoring/
mount -t tmpfs secrets /run
mkdir -p /run/secrets/payments
echo the-routing-key > /run/secrets/payments/pagerduty
saturnctl apply monitoring/
prints the-routing-key saturnctl alerts config get --tenant payments
rm /run/secrets/payments/pagerduty
saturnctl apply monitoring/ --prune --dry-run --exit-code
echo the-routing-key > /run/secrets/payments/pagerduty
cat > unchanged <<'END'
#manual operate/apply.md saturnctl apply monitoring/ --check
END
bash -e unchanged

# The old system.
mkdir pages
publish() { cat > page.new; mv page.new pages/metrics.txt; }
publish <<'END'
orders_total{team="checkout"} 7
invoices_late{team="checkout",customer="acme-industries"} 1
invoices_late{team="checkout",customer="globex"} 1
END
python3 -m http.server --bind 127.0.0.1 --directory pages 8080 &> /dev/null &
for replica in 1 2; do
  cat > "prometheus$replica.yml" <<END
global: {scrape_interval: 1s, external_labels: {site: eu, __replica__: r$replica}}
rule_files: [monitoring/tenants/payments/alerts.yml]
scrape_configs: [{job_name: shop, metrics_path: /metrics.txt, static_configs: [{targets: ['127.0.0.1:8080']}]}]
remote_write:
- url: https://127.0.0.1:909$replica/api/v1/write
  authorization: {credentials_file: prometheus.key}
  tls_config: {ca_file: certificates/ca.crt}
  queue_config: {batch_send_deadline: 500ms}
END
  prometheus --config.file "prometheus$replica.yml" --storage.tsdb.path "old$replica" --web.listen-address "127.0.0.1:1909$replica" &> "old$replica.out" &
done
within 60 value 3 'count(ALERTS{alertstate="firing"})'
value 1 'count(orders_total)'
firing_since=$(date +%s)

# One team's explosion leaves the other alone, and a drop frees the room.
#manual operate/usage.md saturnctl tenant set --tenant payments usage_label
send() { curl -s -w '%{http_code}' --cacert certificates/ca.crt -H "Authorization: Bearer $(cat "${1:-prometheus.key}")" --data-binary @- "$SATURN_ADDRESS/api/v1/import/prometheus"; }
seq -f 'searches{team="search",user="%g"} 1' 3000 | prints 'series_per_group_max.*400$|^400$' send
seq -f 'pods{team="checkout",pod="%g"} 1' 40 | prints '^204$' send
new_search_pods() { seq -f 'pods{team="search",pod="%g"} 1' 40 | prints "$1\$" send; }
new_search_pods 400
within 20 prints 'checkout +[0-9]+ +4[0-9] .* 50000$' saturnctl tenant usage payments --by team --last 1h
sed -i 's/^    ingest: {/&metric_relabel_configs: [{source_labels: [__name__], regex: searches, action: drop}], /' monitoring/cluster.yml
saturnctl apply monitoring/ --prune
within 10 new_search_pods 204
#manual operate/usage.md saturnctl tenant usage payments --by team --month
prints '^[^,]+,[^,]+,payments,search,[0-9]{4},[0-9]{4},[0-9]+,[0-9]+,1000$' saturnctl tenant usage payments --by team --month "$(date -u +%Y-%m)" -o csv
prints 'Projected disk use.*: [1-9]' saturnctl tenant set --tenant payments retention=1y --dry-run

# A declared key rotates without a gap.
sed -i "s/$first/$(generate next.key)/" monitoring/cluster.yml
prints 'after 24h' saturnctl apply monitoring/ --prune
saturnctl apply monitoring/ --prune --dry-run --exit-code
for key in prometheus.key next.key; do echo 'rotated 1' | prints '^204$' send $key; done

# Both systems fire the same alerts, also after a metric is renamed.
saturnctl alerts diff --tenant payments --start "$firing_since" --tolerance 10s
cat > alias.yml <<'END'
#manual ingest/relabeling.md metric_aliases: {orders
END
sed -i "s/^    ingest: {/&$(cat alias.yml), /" monitoring/cluster.yml
saturnctl apply monitoring/ --prune
renamed_at=$(date +%s)
publish <<'END'
shop_orders_total{team="checkout"} 8
invoices_late{team="checkout",customer="acme-industries"} 1
invoices_late{team="checkout",customer="globex"} 1
END
within 30 value 8 orders_total
value 7 "shop_orders_total @ $renamed_at"
value 1 'changes(orders_total[5m])'
within 10 prints 'ShopIsBusy.*firing' saturnctl rules ls --tenant payments

# A customer is erased while a replica is down.
publish <<'END'
shop_orders_total{team="checkout"} 8
invoices_late{team="checkout",customer="globex"} 1
END
within 30 value 1 'count(invoices_late) and count(ALERTS{alertname="InvoiceIsLate"}) == 1'
sleep 5
saturnctl archive save --all
saved_at=$(date +%s)
for copy in data1 data2 data3; do exits 1 has_no_customer $copy; done
prints acme-industries saturnctl alerts history --tenant payments
#manual operate/deletion.md saturnctl series delete 'up
kill -9 "${nodes[3]}"
erase() {
#manual operate/deletion.md saturnctl series delete '{customer
}
erase &
erasing=$!
within 90 prints 'node n3: waiting: it is down' saturnctl series deletions
member 3
wait $erasing
grep -c '"finished": "' proof.json | grep -x 7
saturnctl alerts history --tenant payments -o json > history.json
grep globex history.json
has_no_customer data1 data2 data3 bucket proof.json history.json n1.log n2.log n3.log

# No restore brings the customer back.
saturnctl archive verify "$PWD/bucket"
node 4
within 60 is_ready 4
export SATURN_ADDRESS=https://127.0.0.1:9094
exits 4 saturnctl archive restore --read-only --at "$saved_at"
saturnctl archive restore --read-only --yes
prints '^globex$' saturnctl labels customer --tenant payments
has_no_customer said data4
