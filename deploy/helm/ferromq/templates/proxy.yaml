{{- $proxy := .Values.proxy -}}
{{- $name := include "ferromq.name" (list . "proxy") -}}
{{- $selector := include "ferromq.selector" (list . "proxy") -}}
{{- $pod := dict "root" . "role" "proxy" "spread" $selector -}}

{{- /* Remoting and Kafka clients get the Service's address, which outlives every pod. */ -}}
{{- $service := printf "%s.$(POD_NAMESPACE).svc" $name -}}
{{- $keys := dict "kafka.advertise" (print $service ":9092") -}}
{{- $_ := set $keys "namesrvAddr" (printf "%s:9876" (include "ferromq.host" (list . "nameserver"))) -}}
{{- with .Values.external.address -}}
  {{- $grpc := dict "name" "grpc" "bind" "0.0.0.0:8081" -}}
  {{- $remoting := dict "name" "remoting" "bind" "0.0.0.0:8080" "advertise" (print $service ":8080") -}}
  {{- $external := dict "name" "external" "bind" "0.0.0.0:8082" "advertise" . -}}
  {{- $_ := set $keys "listeners" (toJson (list $grpc $remoting $external)) -}}
{{- else -}}
  {{- $_ := set $keys "remotingAccessAddr" $service -}}
{{- end -}}

{{- $hosts := list $name (print $name ".$(POD_NAMESPACE)") $service (include "ferromq.host" (list . "proxy")) -}}
{{- $hosts = concat $hosts (compact (list .Values.ingress.host ($proxy.settings | default dict).httpHosts)) -}}
{{- $env := printf "- {name: FERROMQ_PROXY__HTTP_HOSTS, value: %q}" (join "," $hosts) -}}
{{- $env = print $env (include "ferromq.variables" (list . "proxy" $keys)) -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "proxy") | nindent 2 }}
  {{- with $proxy.serviceAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: ClusterIP
  selector: {{ $selector }}
  ports: [{name: grpc, port: 8081}, {name: remoting, port: 8080}, {name: kafka, port: 9092, targetPort: 8081}]
---
{{ include "ferromq.disruptionBudget" (dict "root" . "name" "proxy" "selector" $selector) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "ferromq.metadata" (list . "proxy") | nindent 2 }}
spec:
  {{- if not $proxy.replicasMax }}
  replicas: {{ $proxy.replicas }}
  {{- end }}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      {{- include "ferromq.podMetadata" $pod | nindent 6 }}
    spec:
      {{- include "ferromq.podSpec" $pod | nindent 6 }}
      terminationGracePeriodSeconds: 60
      containers:
        {{- $args := list "server" "proxy" "-c" "/etc/ferromq/ferromq.toml" }}
        {{- $mounts := "- {name: query-files, mountPath: /var/tmp}" }}
        {{- include "ferromq.container" (merge (dict "name" "proxy" "args" $args "env" $env "mounts" $mounts) $pod) | nindent 8 }}
          ports:
            - {name: grpc, containerPort: 8081}
            - {name: remoting, containerPort: 8080}
            {{- if .Values.external.address }}
            - {name: external, containerPort: 8082}
            {{- end }}
            - {name: http, containerPort: 5558}
          # New connections arrive until every node has dropped this pod from the Service.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          {{- include "ferromq.probes" (dict "start" 60) | nindent 10 }}
      volumes:
        {{- include "ferromq.volumes" $pod | nindent 8 }}
        - {name: query-files, emptyDir: {}}
{{- if $proxy.replicasMax }}
{{- if lt (int $proxy.replicasMax) (int $proxy.replicas) }}
  {{- fail "proxy.replicasMax must be 0, or at least proxy.replicas" }}
{{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "ferromq.metadata" (list . "proxy") | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ $proxy.replicas }}
  maxReplicas: {{ $proxy.replicasMax }}
  metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}
    {{- with $proxy.flowLagSeconds }}
    - type: External
      external:
        metric: {name: ferromq_flow_lag_seconds}
        target: {type: Value, value: "{{ . }}"}
    {{- end }}
{{- end }}
