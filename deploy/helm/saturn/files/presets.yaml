# The sizes of one node, from the cost model in replication/tests/scale/ with the default retention.
small:
  size: 60Gi
  resources: {requests: {cpu: 250m, memory: 1Gi}, limits: {memory: 1Gi}}
medium:
  size: 600Gi
  resources: {requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 4Gi}}
large:
  size: 3Ti
  resources: {requests: {cpu: 2500m, memory: 8Gi}, limits: {memory: 12Gi}}
