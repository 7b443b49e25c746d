apiVersion: v1
kind: Service
metadata:
  # Prometheus names its job after this Service, and the alerts expect `ferromq` at its start.
  name: ferromq-{{ include "ferromq.prefix" . }}metrics
  namespace: {{ quote .Release.Namespace }}
  labels: {{ merge (dict "app.kubernetes.io/name" "ferromq" "app.kubernetes.io/component" "metrics") (.Values.commonLabels | default dict) | toJson }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ include "ferromq.name" (list . "ferromq") }}}
  ports: [{name: http, port: 5557, targetPort: http}]
