{{- $pod := dict "root" . "role" "controller" -}}
{{- $selector := include "ferromq.selector" (list . "controller") -}}
{{- $peers := list -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "controller") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports: [{name: remoting, port: 9878}]
{{- range until 3 }}
{{- $peers = append $peers (printf "n%d-%s:9878" . (include "ferromq.host" (list $ (printf "controller-%d-internal" .)))) }}
---
{{ include "ferromq.podService" (dict "root" $ "pod" (printf "controller-%d" .) "ports" "[{name: remoting, port: 9878}]") }}
{{- end }}
---
{{ include "ferromq.disruptionBudget" (dict "root" . "name" "controller" "selector" $selector) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ferromq.metadata" (list . "controller") | nindent 2 }}
spec:
  serviceName: {{ include "ferromq.name" (list . "controller") }}
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: {{ .Values.controller.partition }}}}
  selector:
    matchLabels: {{ $selector }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      {{- include "ferromq.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "ferromq.podSpec" (merge (dict "spread" $selector) $pod) | nindent 6 }}
      containers:
        {{- $args := list "server" "controller" "-d" "/var/lib/ferromq" "-c" "/etc/ferromq/controller.toml" }}
        {{- $index := `- {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}` }}
        {{- $keys := dict "controllerDLegerSelfId" "n$(POD_INDEX)" "controllerDLegerPeers" (join ";" $peers) }}
        {{- $env := print $index (include "ferromq.variables" (list . "controller" $keys)) }}
        {{- $mounts := "- {name: data, mountPath: /var/lib/ferromq}" }}
        {{- include "ferromq.container" (merge (dict "name" "controller" "args" $args "env" $env "mounts" $mounts) $pod) | nindent 8 }}
          ports: [{name: remoting, containerPort: 9878}, {name: http, containerPort: 5560}]
          # The first broker of an upgrade is told to stop at the same moment, and needs a leader.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          {{- /* An upgrade must not take the next controller before the others can reach this one. */}}
          {{- include "ferromq.probes" (dict "start" 300 "delay" 10) | nindent 10 }}
      volumes:
        {{- include "ferromq.volumes" $pod | nindent 8 }}
  volumeClaimTemplates:
    {{- include "ferromq.claim" (list "data" .Values.controller) | nindent 4 }}
