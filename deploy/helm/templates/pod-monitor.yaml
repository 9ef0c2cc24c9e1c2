{{- if .Values.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "lamppost.labels" (list . "kv") | nindent 4 }}
spec:
  # The alert rules and the dashboard expect the jobs lamppost-kv and lamppost-rpc.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ quote .Release.Name }}
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [lamppost-kv, lamppost-rpc]}
  podMetricsEndpoints:
    - port: metrics
{{- end }}
