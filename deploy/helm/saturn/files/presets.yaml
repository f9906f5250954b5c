# The sizes of one node, from docs/operate/capacity-planning.md with the default retention.
small:
  size: 60Gi
  resources: {requests: {cpu: 250m, memory: 1Gi}, limits: {memory: 1Gi}}
medium:
  size: 600Gi
  resources: {requests: {cpu: "2", memory: 2Gi}, limits: {memory: 4Gi}}
large:
  size: 3Ti
  resources: {requests: {cpu: "4", memory: 10Gi}, limits: {memory: 12Gi}}
