# Three Saturn nodes on this machine, at http://127.0.0.1:9090, :9091 and :9092:
#
#   docker compose up --detach --wait
#
# Clients need an API key, which all nodes accept:
#
#   docker compose exec saturn-1 saturnctl key create grafana --scope read --scope write --tenant demo

name: saturn

x-node: &node
  image: localhost/saturn:0.4.0
  restart: always
  depends_on:
    secret: {condition: service_completed_successfully}
  environment:
    SATURN_GRPC_LISTEN: :9095
    SATURN_GOSSIP_LISTEN: :7946
    SATURN_CLUSTER_JOIN: saturn-1:7946,saturn-2:7946,saturn-3:7946
    SATURN_CLUSTER_EXPECT: "3"
    SATURN_CANARY_TENANT: canary
    # saturnctl in the container uses it as well.
    SATURN_CLUSTER_SECRET_FILE: /secret/cluster
  healthcheck:
    test: [CMD, saturnctl, query, instant, "1"]
    start_period: 1m
    start_interval: 1s
  # The node derives its memory budget from this limit.
  mem_limit: 2g
  stop_grace_period: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

services:
  saturn-1:
    <<: *node
    hostname: saturn-1
    ports: [127.0.0.1:9090:9090]
    volumes: [data-1:/data, secret:/secret:ro]
  saturn-2:
    <<: *node
    hostname: saturn-2
    ports: [127.0.0.1:9091:9090]
    volumes: [data-2:/data, secret:/secret:ro]
  saturn-3:
    <<: *node
    hostname: saturn-3
    ports: [127.0.0.1:9092:9090]
    volumes: [data-3:/data, secret:/secret:ro]

  # Generates the cluster secret on the first start. Saturn runs as user 65532.
  secret:
    image: busybox:1.37
    network_mode: none
    command:
      - sh
      - -ec
      - |
        test -s /secret/cluster || (umask 077; head -c 32 /dev/urandom | base64 >/secret/cluster)
        chown 65532 /secret/cluster
    volumes: [secret:/secret]

volumes: {data-1: , data-2: , data-3: , secret: }
