{{- $name := .Release.Name }}
{{- $labels := dict "app.kubernetes.io/name" "alloy" "app.kubernetes.io/instance" $name | toJson }}
apiVersion: apps/v1
kind: {{ ternary "DaemonSet" "Deployment" (eq .Values.controller.type "daemonset") }}
metadata: { name: {{ $name }}, labels: {{ $labels }} }
spec:
  selector: { matchLabels: {{ $labels }} }
  template:
    metadata: { labels: {{ $labels }} }
    spec:
      terminationGracePeriodSeconds: 1
      containers: [ {{ toJson .Values.container }} ]
      volumes: [ { name: programs, configMap: { name: programs } } ]
{{- if .Values.service.enabled }}
---
apiVersion: v1
kind: Service
metadata: { name: {{ $name }}, labels: {{ $labels }}, annotations: {{ toJson .Values.service.annotations }} }
spec:
  selector: {{ $labels }}
  ports: {{ prepend (.Values.alloy.extraPorts | default list) (dict "name" "http-metrics" "port" 12345) | toJson }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: { name: {{ $name }} }
spec:
  selector: { matchLabels: {{ $labels }} }
  endpoints: [ { port: http-metrics, honorLabels: true } ]
{{- end }}
{{- with .Values.ingress }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: {{ $name }} }
spec:
  ingressClassName: {{ .ingressClassName }}
  rules:
    - host: {{ first .hosts }}
      http: { paths: [ { path: /, pathType: Prefix, backend: { service: { name: {{ $name }}, port: { number: 12345 } } } } ] }
{{- end }}
