{{- $labels := dict "app.kubernetes.io/name" "alloy" "app.kubernetes.io/instance" "alloy" | toJson }}
{{- if .Values.service.enabled }}
apiVersion: v1
kind: Service
metadata: { name: alloy, labels: {{ $labels }}, annotations: {{ toJson .Values.service.annotations }} }
spec:
  selector: {{ $labels }}
  ports: {{ prepend .Values.alloy.extraPorts (dict "name" "http-metrics" "port" 12345) | toJson }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: { name: alloy }
spec:
  selector: { matchLabels: {{ $labels }} }
  endpoints: [ { port: http-metrics, honorLabels: true, interval: {{ .Values.serviceMonitor.interval }} } ]
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: alloy }
spec:
  ingressClassName: {{ .Values.ingress.ingressClassName }}
  rules:
    - host: {{ first .Values.ingress.hosts }}
      http: { paths: [ { path: /, pathType: Prefix, backend: { service: { name: alloy, port: { number: 12345 } } } } ] }
