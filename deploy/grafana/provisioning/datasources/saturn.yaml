# Grafana data sources for queries, the rule editor, alerts, silences and contact points. Copy deploy/grafana/provisioning into
# /etc/grafana, and set SATURN_URL, SATURN_TENANT and SATURN_KEY (an API key) in the environment of Grafana.
apiVersion: 1

datasources:
  - name: Saturn
    uid: saturn
    type: prometheus
    access: proxy
    url: ${SATURN_URL}
    jsonData:
      httpMethod: POST
      # During an outage, panels show the available data with a warning.
      customQueryParameters: partial_response=true
      # Makes Grafana use the ruler API, so that rules are editable.
      prometheusType: Mimir
      manageAlerts: true
      alertmanagerUid: saturn-alerts
      timeInterval: 15s
      httpHeaderName1: X-Scope-OrgID
      httpHeaderName2: Authorization
    secureJsonData:
      httpHeaderValue1: ${SATURN_TENANT}
      httpHeaderValue2: Bearer ${SATURN_KEY}

  - name: Saturn alerts
    uid: saturn-alerts
    type: alertmanager
    access: proxy
    # Same server. The /am prefix separates the Alertmanager configuration API from Prometheus's /api/v1/alerts.
    url: ${SATURN_URL}/am
    jsonData:
      implementation: mimir
      httpHeaderName1: X-Scope-OrgID
      httpHeaderName2: Authorization
    secureJsonData:
      httpHeaderValue1: ${SATURN_TENANT}
      httpHeaderValue2: Bearer ${SATURN_KEY}
