{{/* The names, labels and addresses of a release. */}}

{{/*
The start of every name. The first release in a namespace has none.
A release that has once used its own name keeps it, also when only its volumes are left.
*/}}
{{- define "ferromq.prefix" -}}
{{- if not (hasKey .Values "jobs") -}}
  {{- fail "--reuse-values hides the defaults of this chart; use --reset-then-reuse-values" -}}
{{- end -}}
{{- if not (hasKey .Values "foundPrefix") -}}
  {{- $own := printf "%s-" .Release.Name -}}
  {{- $first := lookup "v1" "ConfigMap" .Release.Namespace "ferromq" -}}
  {{- $owner := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $first -}}
  {{- $volume := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%scontroller-0" $own) -}}
  {{- $isFirst := or (eq $owner .Release.Name) (and (not $first) (not $volume)) -}}
  {{- $_ := set .Values "foundPrefix" (.Values.namePrefix | default (ternary "" $own $isFirst)) -}}
  {{- /* A Service's name starts with a letter, and a CronJob's has at most 52 characters. */ -}}
  {{- if not (regexMatch "^([a-z][-a-z0-9]{0,37})?$" .Values.foundPrefix) -}}
    {{- fail (printf "the names of Services and CronJobs cannot start with %s; set namePrefix" $own) -}}
  {{- end -}}
{{- end -}}
{{- .Values.foundPrefix -}}
{{- end -}}

{{/* The name of an object. Takes the root and the name without the prefix. */}}
{{- define "ferromq.name" -}}
{{- include "ferromq.prefix" (first .) }}{{ last . -}}
{{- end -}}

{{/* The full DNS name of a Service, for an environment variable. Takes the root and the name. */}}
{{- define "ferromq.host" -}}
{{- include "ferromq.name" . }}.$(POD_NAMESPACE).svc.{{ (first .).Values.clusterDomain -}}
{{- end -}}

{{/* The name and the labels of an object. Takes the root and the name. */}}
{{- define "ferromq.metadata" -}}
name: {{ include "ferromq.name" . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {{ merge (dict "app.kubernetes.io/name" "ferromq") ((first .).Values.commonLabels | default dict) | toJson }}
{{- end -}}

{{/*
The labels that select the pods of a role. Takes the root and the role.
A selector cannot change in an upgrade, so the name tells the releases apart.
*/}}
{{- define "ferromq.selector" -}}
{app.kubernetes.io/name: {{ include "ferromq.name" (list (first .) "ferromq") }}, app.kubernetes.io/component: {{ last . }}}
{{- end -}}

{{/* The labels that select the pods of a broker group. Takes the root and the group. */}}
{{- define "ferromq.groupSelector" -}}
{app.kubernetes.io/component: broker, ferromq/group: {{ include "ferromq.name" . | quote }}}
{{- end -}}

{{/* The host name under which a broker registers. Takes the root and the full name of the pod. */}}
{{- define "ferromq.brokerHost" -}}
{{- $values := (first .).Values -}}
{{- if $values.broker.externalDomain -}}
{{ last . }}.{{ $values.broker.externalDomain }}
{{- else -}}
{{ last . }}-internal.$(POD_NAMESPACE).svc.{{ $values.clusterDomain }}
{{- end -}}
{{- end -}}

{{/*
The Service of one pod. DNS answers are cached, so the name of a replaced pod would lead to its
old address for half a minute. The address of a Service never changes.
Takes `root`, the `pod` without the prefix, and `ports`.
*/}}
{{- define "ferromq.podService" -}}
{{- $name := printf "%s-internal" .pod -}}
{{- if gt (len (include "ferromq.name" (list .root $name))) 63 -}}
  {{- fail (printf "the name %s has more than 63 characters; set a shorter namePrefix" (include "ferromq.name" (list .root $name))) -}}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list .root $name) | nindent 2 }}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ include "ferromq.name" (list .root .pod) }}}
  ports: {{ .ports }}
{{- end -}}

{{/* Lets a drain of nodes take one pod at a time. Takes `root`, `name` and `selector`. */}}
{{- define "ferromq.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "ferromq.metadata" (list .root .name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ .selector }}
{{- end -}}
