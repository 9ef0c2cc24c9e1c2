{{- if and .Values.enabled .Values.podMonitor }}
{{- $name := include "lamppost.fullname" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $name }}
  labels:
    {{- include "lamppost.labels" (list . "kv") | nindent 4 }}
spec:
  # The alert rules and the dashboard expect the jobs lamppost-kv and lamppost-rpc.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      lamppost/cluster: {{ quote $name }}
  podMetricsEndpoints:
    - port: metrics
{{- end }}
