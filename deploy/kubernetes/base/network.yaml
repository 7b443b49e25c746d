# Only the brokers of this release reach the replication port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: broker
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: broker}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: remoting}, {port: http}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: broker}
      ports: [{port: replication}]
---
# Only the pods of this release reach the controllers. Proxies need them for the console.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: controller
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http}]
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: ferromq}
      ports: [{port: remoting}]
