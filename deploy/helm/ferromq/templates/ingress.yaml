{{- $ingress := .Values.ingress -}}
{{- if $ingress.host }}
{{- $annotations := deepCopy ($ingress.annotations | default dict) }}
{{- if eq (get (include "ferromq.settings" . | fromJson).data "FERROMQ_PROXY__TLS_SERVER_MODE" | b64dec) "enforcing" }}
  {{- $_ := merge $annotations (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "ferromq.metadata" (list . "console") | nindent 2 }}
  {{- with $annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls: [{hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }}}]
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ include "ferromq.name" (list . "proxy") }}, port: {name: grpc}}
{{- end }}
