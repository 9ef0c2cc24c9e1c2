{{- if and .Values.enabled .Values.functions.replicas }}
{{- $name := include "lamppost.fullname" . }}
{{- $rpc := list . "rpc" }}
{{- $functions := .Values.functions }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-functions
  labels:
    {{- include "lamppost.labels" $rpc | nindent 4 }}
spec:
  replicas: {{ $functions.replicas }}
  selector:
    matchLabels:
      {{- include "lamppost.selector" $rpc | nindent 6 }}
  template:
    metadata:
      {{- include "lamppost.podMetadata" $rpc | nindent 6 }}
    spec:
      {{- include "lamppost.podSettings" $rpc | nindent 6 }}
      containers:
        - name: server
          image: {{ $functions.image | default (include "lamppost.image" .) | quote }}
          # An id is too short for the pod's name, of which only the end is unique.
          command: [bash, -c, 'exec lamppost-rpc --id "${HOSTNAME##*-functions-}"']
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: LAMPPOST_RPC_PORT, value: "5000"}
            - {name: LAMPPOST_RPC_DATA_DIR, value: /var/lib/lamppost}
            - {name: LAMPPOST_RPC_REQUEST_STORE, value: {{ quote $functions.requestStore }}}
            - {name: LAMPPOST_RPC_METRICS_PORT, value: "9100"}
            - {name: LAMPPOST_RPC_METRICS_LISTEN, value: $(POD_IP)}
            {{- if $functions.configMap }}
            - {name: LAMPPOST_RPC_FUNCTIONS_DIR, value: /etc/lamppost/functions}
            {{- end }}
            {{- if .Values.tlsSecret }}
            {{- include "lamppost.tlsEnv" "RPC" | indent 12 }}
            - name: LAMPPOST_RPC_TLS_HOSTS
              value: {{ include "lamppost.tlsHosts" (list . (print $name "-functions")) }}
            - {name: LAMPPOST_RPC_ACCESS_FILE, value: /etc/lamppost/tls/access}
            {{- else }}
            - {name: LAMPPOST_RPC_INSECURE, value: "true"}
            {{- end }}
            {{- include "lamppost.env" $functions.env | indent 12 }}
          ports:
            - {name: api, containerPort: 5000}
            - {name: metrics, containerPort: 9100}
          {{- include "lamppost.probes" . | nindent 10 }}
          {{- include "lamppost.lifecycle" . | nindent 10 }}
          resources: {{ toJson $functions.resources }}
          {{- include "lamppost.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/lamppost}
            - {name: tmp, mountPath: /tmp}
            {{- if $functions.configMap }}
            - {name: functions, mountPath: /etc/lamppost/functions, readOnly: true}
            {{- end }}
            {{- include "lamppost.tlsMounts" . | indent 12 }}
      volumes:
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- with $functions.configMap }}
        - name: functions
          configMap: {name: {{ quote . }}, defaultMode: 0555}
        {{- end }}
        {{- /* Functions can read the server's files, so it has a secret of its own. */}}
        {{- include "lamppost.tlsVolumes" (list . "functions") | indent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-functions
  labels:
    {{- include "lamppost.labels" $rpc | nindent 4 }}
spec:
  selector:
    {{- include "lamppost.selector" $rpc | nindent 4 }}
  ports:
    - {name: api, port: 5000, targetPort: api}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-functions
  labels:
    {{- include "lamppost.labels" $rpc | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "lamppost.selector" $rpc | nindent 6 }}
{{- end }}
