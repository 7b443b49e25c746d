apiVersion: v1
kind: Service
metadata:
  # Prometheus names its job after this, and the alerts look at jobs that begin with `ferromq`.
  name: ferromq-metrics
  labels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: metrics}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq}
  ports: [{name: http, port: 5557, targetPort: http}]
