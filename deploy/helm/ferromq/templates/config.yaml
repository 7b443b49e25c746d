apiVersion: v1
kind: ConfigMap
metadata: {name: ferromq}
data:
  ferromq.toml: |
    [nameserver]
    bindAddress = "0.0.0.0"
    httpAddress = "0.0.0.0"

    [broker]
    brokerClusterName = "{{ .Values.clusterName }}"
    namesrvAddr = "nameserver-all:9876"
    # The controllers say which replica is the master of its group.
    enableControllerMode = true
    controllerAddr = "controller-0.controller:9878;controller-1.controller:9878;controller-2.controller:9878"
    flushDiskType = "{{ .Values.flushDiskType }}"
    storePathRootDir = "/var/lib/ferromq/store"
    httpAddress = "0.0.0.0"

    [proxy]
    rocketMQClusterName = "{{ .Values.clusterName }}"
    namesrvAddr = "nameserver:9876"
    bindAddress = "0.0.0.0"
    httpAddress = "0.0.0.0"
---
apiVersion: v1
kind: ConfigMap
metadata: {name: ferromq-env}
data:
  FERROMQ_LOG_FORMAT: {{ .Values.logFormat }}
  {{- if .Values.monitoring.otlpEndpoint }}
  OTEL_EXPORTER_OTLP_ENDPOINT: "{{ .Values.monitoring.otlpEndpoint }}"
  {{- end }}
