apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: ferromq}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: metrics}
  endpoints: [{port: http, path: /metrics}]
