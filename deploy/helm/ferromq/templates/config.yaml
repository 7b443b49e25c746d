apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ferromq.metadata" (list . "ferromq") | nindent 2 }}
data:
  ferromq.toml: |
    {{- include "ferromq.file" . | nindent 4 | replace "\n    \n" "\n\n" }}
  controller.toml: |
    {{- include "ferromq.section" (list . "controller") | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-env") | nindent 2 }}
data:
  FERROMQ_LOG_FORMAT: {{ .Values.logFormat }}
  {{- with .Values.monitoring.otlpEndpoint }}
  OTEL_EXPORTER_OTLP_ENDPOINT: {{ quote . }}
  {{- end }}
