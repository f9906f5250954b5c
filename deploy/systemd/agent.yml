# Configuration of saturn-agent. To apply a change: saturn-agent check && systemctl reload saturn-agent

agent:
  # Some or all nodes of the cluster, or its load balancer.
  endpoints: [http://127.0.0.1:9090]
  # API key from `saturnctl key create hosts --scope write --tenant NAME`. Only root and the group saturn-agent should be
  # able to read the file.
  #bearer_token_file: /etc/saturn-agent/key
  #labels: {env: prod}
  #processes: {top: 20}

# Same format as in prometheus.yml. `saturn-agent discover` prints a job for each local process that serves metrics.
#scrape_configs:
#  - job_name: shop
#    static_configs: [{targets: ["127.0.0.1:8080"], labels: {instance: "${HOSTNAME}:8080"}}]
