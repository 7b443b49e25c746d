{{- $pod := dict "root" . "role" "nameserver" -}}
{{- $selector := include "ferromq.selector" (list . "nameserver") -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "nameserver") | nindent 2 }}
spec:
  # For clients and proxies. A new nameserver gets none of them before it knows a master.
  selector: {{ $selector }}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "nameserver-all") | nindent 2 }}
spec:
  # For brokers. The name has the addresses of all nameservers, and a broker registers with each.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "nameserver-any") | nindent 2 }}
spec:
  # For brokers, while DNS caches still hold the addresses of nameservers that were all replaced.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports: [{name: remoting, port: 9876}]
---
{{ include "ferromq.disruptionBudget" (dict "root" . "name" "nameserver" "selector" $selector) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "ferromq.metadata" (list . "nameserver") | nindent 2 }}
spec:
  replicas: {{ .Values.nameserver.replicas }}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      {{- include "ferromq.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "ferromq.podSpec" (merge (dict "spread" $selector) $pod) | nindent 6 }}
      containers:
        {{- $args := list "server" "nameserver" "-d" "/var/lib/ferromq" "-c" "/etc/ferromq/ferromq.toml" }}
        {{- $mounts := "- {name: data, mountPath: /var/lib/ferromq}" }}
        {{- include "ferromq.container" (merge (dict "name" "nameserver" "args" $args "mounts" $mounts) $pod) | nindent 8 }}
          ports: [{name: remoting, containerPort: 9876}, {name: http, containerPort: 5559}]
          # New connections arrive until every node has dropped this pod from the Service.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          {{- include "ferromq.probes" (dict "start" 60) | nindent 10 }}
      volumes:
        {{- include "ferromq.volumes" $pod | nindent 8 }}
        # Brokers register again after a restart, so a nameserver needs no lasting volume.
        - {name: data, emptyDir: {}}
