version: prometheus/v1
service: checkout
slos:
  - name: availability
    description: Checkouts succeed.
    objective: 99.5
    period: 7d
    interval: 15s
    labels: {service: checkout}
    sli:
      events:
        error_query: sum(rate(http_requests_total{job="shop", service="checkout", code="500"}[{{.window}}]))
        total_query: sum(rate(http_requests_total{job="shop", service="checkout"}[{{.window}}]))
    alerting:
      page_alert: {labels: {severity: critical}}
      ticket_alert: {labels: {severity: warning}}
---
apiVersion: openslo/v1
kind: SLO
metadata: {name: latency, labels: {service: payment}}
spec:
  service: payment
  description: Payments take less than a second.
  budgetingMethod: Occurrences
  timeWindow: [{duration: 1w, isRolling: true}]
  objectives: [{target: 0.95}]
  indicator:
    metadata: {name: fast-payments}
    spec:
      ratioMetric:
        counter: true
        good:
          metricSource:
            type: Prometheus
            spec: {query: 'http_request_duration_seconds_bucket{job="shop", service="payment", le="1"}'}
        total:
          metricSource:
            type: Prometheus
            spec: {query: 'http_request_duration_seconds_count{job="shop", service="payment"}'}
