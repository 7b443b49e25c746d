apiVersion: v1
kind: Service
metadata:
  # Prometheus names its job after this Service, and the alerts expect `ferromq` at its start.
  name: ferromq-metrics
  labels: {"app.kubernetes.io/component":"metrics","app.kubernetes.io/name":"ferromq"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq}
  ports: [{name: http, port: 5557, targetPort: http}]
