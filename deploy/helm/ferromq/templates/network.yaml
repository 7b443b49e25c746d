{{- if .Values.networkPolicy.enabled -}}
# Only the brokers of this release reach the replication port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "ferromq.metadata" (list . "broker") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ include "ferromq.selector" (list . "broker") }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: remoting}, {port: http}]
    - from:
        - podSelector:
            matchLabels: {{ include "ferromq.selector" (list . "broker") }}
      ports: [{port: replication}]
---
# Only the pods of this release reach the controllers. Proxies need them for the console.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "ferromq.metadata" (list . "controller") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ include "ferromq.selector" (list . "controller") }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ include "ferromq.name" (list . "ferromq") }}}
        {{- range .Values.networkPolicy.controllerClients }}
        - {{ toJson . }}
        {{- end }}
      ports: [{port: remoting}]
{{- end }}
