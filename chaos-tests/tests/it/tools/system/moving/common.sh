# What each reader of docs/migrate/ has: an empty Saturn, a dashboard, and history.
PATH=$PWD/bin:$PATH
saturn &> saturn.log &
answers() { curl -fs -o /dev/null --retry 20 --retry-delay 1 --retry-all-errors "$1"; }
mkdir -p rules templates dashboards
echo '{"uid":"web","title":"Web","panels":[{"type":"timeseries","title":"Up","targets":[{"expr":"up"}]}]}' > dashboards/web.json
# Two hours of history, so that the comparison has samples.
now=$(date +%s)
{
  for t in $(seq $((now - 7200)) 30 $((now - 60))); do echo "up{job=\"web\",instance=\"a\"} 1 $t"; done
  for t in $(seq $((now - 7200)) 30 $((now - 60))); do echo "http_requests_total{job=\"web\",instance=\"a\"} $((t - now + 7200)) $t"; done
  echo '# EOF'
} > history.txt
answers http://127.0.0.1:9090/-/ready

