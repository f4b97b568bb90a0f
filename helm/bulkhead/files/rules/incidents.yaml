# This alert is about your services, not about Bulkhead. The chart installs it only with `rules.incidents`.
groups:
  - name: bulkhead-incidents
    rules:
      - alert: ServiceIncident
        expr: max by (cluster, namespace, job, service_name) (bulkhead_open_incidents) > 0
        labels: { severity: warning }
        annotations:
          summary: "Far more requests or calls of {{ $labels.service_name }} than usual fail or are slow."
          runbook: docs/alerts.md#serviceincident
