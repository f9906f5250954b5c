# The settings of saturn-agent. After a change: saturn-agent check && systemctl reload saturn-agent

agent:
  # Some or all nodes of the cluster, or its load balancer.
  endpoints: [http://127.0.0.1:9090]
  # Of `saturnctl key create hosts --scope write --tenant NAME`. Only root and the group saturn-agent should read the file.
  #bearer_token_file: /etc/saturn-agent/key
  #labels: {env: prod}
  #processes: {top: 20}

# As in prometheus.yml. `saturn-agent discover` prints a job for each program on this host that has metrics.
#scrape_configs:
#  - job_name: shop
#    static_configs: [{targets: ["127.0.0.1:8080"], labels: {instance: "${HOSTNAME}:8080"}}]
