{{/*
The parts that all pods share. Each takes `root` and `role`, which names a section of the values.
*/}}

{{/* The metadata of a pod. Also takes `labels` and `annotations`, which are optional. */}}
{{- define "ferromq.podMetadata" -}}
{{- $own := get .root.Values .role -}}
{{- $labels := include "ferromq.selector" (list .root .role) | fromYaml -}}
{{- $annotations := deepCopy (.annotations | default dict) -}}
{{- if ne .role "jobs" -}}
  {{- $_ := set $annotations "ferromq/checksum" (include "ferromq.checksum" (list .root .role)) -}}
{{- end -}}
{{- if $own.serviceAccountName -}}
  {{- /* AKS gives a workload identity only to pods with this label. Other clouds ignore it. */ -}}
  {{- $_ := set $labels "azure.workload.identity/use" "true" -}}
{{- end -}}
labels:
  {{- merge $labels (.labels | default dict) ($own.podLabels | default dict) (.root.Values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with merge $annotations ($own.podAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The identity and the placement of a pod. `spread` selects the pods to keep apart, if any. */}}
{{- define "ferromq.podSpec" -}}
{{- $values := .root.Values -}}
{{- $own := get $values .role -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson $values.podSecurityContext }}
{{- $shared := pick $values "imagePullSecrets" "priorityClassName" }}
{{- $placement := pick $own "serviceAccountName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
{{- range $field, $value := merge $shared $placement }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- if and .spread (not $own.topologySpreadConstraints) }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{ .spread }}
{{- end }}
{{- if and .spread (not $own.affinity) }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{ .spread }}
{{- end }}
{{- end -}}

{{/* A container. Also takes `name` and `args`, and optionally an `image`, and `env` and `mounts` as YAML text. */}}
{{- define "ferromq.container" -}}
{{- $values := .root.Values -}}
{{- $own := get $values .role -}}
- name: {{ .name }}
  image: {{ .image | default $values.image | quote }}
  {{- with $values.imagePullPolicy }}
  imagePullPolicy: {{ . }}
  {{- end }}
  args: {{ toRawJson .args }}
  envFrom:
    {{- if ne .role "jobs" }}
    - configMapRef: {name: {{ include "ferromq.name" (list .root "ferromq-env") }}}
    {{- end }}
    {{- /* Without the Secret, a server waits for it, and a Job fails with the reason. */}}
    - secretRef: {name: {{ include "ferromq.settingsSecret" .root | quote }}, optional: {{ or (eq .role "jobs") (include "ferromq.mayLackSettings" .root) }}}
    {{- range $own.envFrom }}
    - {{ toJson . }}
    {{- end }}
  env:
    - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {name: NAMESRV_ADDR, value: "{{ include "ferromq.host" (list .root "nameserver") }}:9876"}
    {{- with .env }}
    {{- trim . | nindent 4 }}
    {{- end }}
    {{- range $own.env }}
    - {{ toJson . }}
    {{- end }}
  resources: {{ toJson ($own.resources | default dict) }}
  securityContext: {{ toJson $values.securityContext }}
  volumeMounts:
    - {name: secrets, mountPath: /run/secrets/ferromq}
    {{- if ne .role "jobs" }}
    - {name: config, mountPath: /etc/ferromq}
    {{- end }}
    {{- with .mounts }}
    {{- trim . | nindent 4 }}
    {{- end }}
    {{- range $own.volumeMounts }}
    - {{ toJson . }}
    {{- end }}
{{- end -}}

{{/* The probes of a server that may take `start` seconds to start, and is ready after `delay` at the earliest. */}}
{{- define "ferromq.probes" -}}
startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: {{ .start }}}
readinessProbe: {httpGet: {path: /readyz, port: http}, initialDelaySeconds: {{ .delay | default 0 }}, periodSeconds: 2, failureThreshold: 6}
livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
{{- end -}}

{{/* The volumes that every container mounts. */}}
{{- define "ferromq.volumes" -}}
{{- $secrets := .root.Values.secrets -}}
- name: secrets
  projected:
    # A later source replaces the files of an earlier one.
    sources:
      - secret: {name: {{ include "ferromq.name" (list .root "ferromq-certificate") }}, optional: true}
      - secret: {name: {{ include "ferromq.filesSecret" .root | quote }}, optional: {{ not $secrets.files }}}
      {{- with $secrets.certificate }}
      - secret: {name: {{ quote . }}}
      {{- end }}
{{- if ne .role "jobs" }}
- {name: config, configMap: {name: {{ include "ferromq.name" (list .root "ferromq") }}}}
{{- end }}
{{- range (get .root.Values .role).volumes }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The claim of each pod of a StatefulSet. Takes the claim's name and the values of the role. */}}
{{- define "ferromq.claim" -}}
- metadata: {name: {{ first . }}}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with (last .).storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources: {requests: {storage: {{ (last .).storage }}}}
{{- end -}}

{{/*
The pod of a Job, which runs commands of `ferromq` one after the other.
Takes `root` and `commands`, a list of lists that each begin with a name for the container.
Optional are `annotations`, `mounts` and `volumes`, `restart` for the restart policy, and `images` by container.
With `together`, the commands run at the same time, which lets Helm show the output of each.
*/}}
{{- define "ferromq.jobPod" -}}
{{- $pod := merge (dict "role" "jobs") . -}}
metadata:
  {{- include "ferromq.podMetadata" $pod | nindent 2 }}
spec:
  {{- include "ferromq.jobPodSpec" $pod | nindent 2 }}
{{- end -}}

{{- define "ferromq.jobPodSpec" -}}
restartPolicy: {{ .restart | default "Never" }}
{{ include "ferromq.podSpec" . }}
{{- $inOrder := dict "initContainers" (initial .commands) "containers" (list (last .commands)) }}
{{- range $field, $commands := ternary (dict "containers" .commands) $inOrder (not (not .together)) }}
{{- if $commands }}
{{ $field }}:
  {{- range $commands }}
  {{- $container := dict "root" $.root "role" "jobs" "name" (first .) "args" (rest .) "mounts" $.mounts "image" (get ($.images | default dict) (first .)) }}
  {{- include "ferromq.container" $container | nindent 2 }}
    terminationMessagePolicy: FallbackToLogsOnError
  {{- end }}
{{- end }}
{{- end }}
volumes:
  {{- include "ferromq.volumes" . | nindent 2 }}
  {{- with .volumes }}
  {{- trim . | nindent 2 }}
  {{- end }}
{{- end -}}
