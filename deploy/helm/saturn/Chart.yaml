apiVersion: v2
name: saturn
description: A distributed, Prometheus-compatible metrics database
type: application
version: 0.4.0
# The version of Saturn.
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
keywords: [prometheus, metrics, monitoring, promql, remote-write]
annotations:
  artifacthub.io/license: Apache-2.0
