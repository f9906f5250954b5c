# Configuration of this node. `saturn --help` describes all settings. Restart the service after a change.
#
# By default, Saturn runs as a single node without replication. It listens on http://127.0.0.1:9090, and local
# clients need no API key.

data_dir: /var/lib/saturn

# Every 10 seconds, the node writes a canary sample to this tenant and reads it back. Its metrics report the result.
canary:
  tenant: canary

# Uncomment to accept remote clients. They need an API key: saturnctl key create --help
#http:
#  listen: :9090

# Uncomment to form a three-node cluster. Each node needs its own id and zone, and all nodes share the secret. Do this
# before the first start, because a node that already ran on its own cannot join with its data.
#node:
#  id: a
#  zone: zone-a
#grpc:
#  listen: :9095
#gossip:
#  listen: :7946
#cluster:
#  join: [10.0.0.1:7946, 10.0.0.2:7946, 10.0.0.3:7946]
#  secret_file: /etc/saturn/secret
