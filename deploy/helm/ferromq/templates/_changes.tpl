{{/*
Compares the values with the release that is running, and refuses what would harm it.
Returns JSON with the broker groups that are `added`, the addresses that are `removed`, and the `provenImage` if
all brokers of a group run it and are ready.
Without access to Kubernetes, as in `helm template`, all groups look new.
*/}}
{{- define "ferromq.changes" -}}
{{- $broker := .Values.broker -}}
{{- $prefix := include "ferromq.prefix" . -}}
{{- $replicas := include "ferromq.brokerReplicas" . | int -}}
{{- $removed := list -}}
{{- $running := list -}}
{{- $isRestoring := false -}}
{{- $provenImage := "" -}}

{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name -}}
  {{- $name := .metadata.name -}}
  {{- $pod := .spec.template -}}
  {{- $role := get $pod.metadata.labels "app.kubernetes.io/component" -}}
  {{- $group := trimPrefix $prefix $name -}}
  {{- $stays := or (eq $role "controller") (has $group $broker.groups) -}}

  {{- if ne (get $pod.metadata.labels "app.kubernetes.io/name") (printf "%sferromq" $prefix) -}}
    {{- fail (printf "namePrefix cannot change, because the pods of %s would lose their volumes" $name) -}}
  {{- end -}}

  {{- $storage := (first .spec.volumeClaimTemplates).spec.resources.requests.storage -}}
  {{- if and $stays (ne (include "ferromq.bytes" $storage) (include "ferromq.bytes" (get $.Values $role).storage)) -}}
    {{- fail (printf "%s.storage is %s in this release, and a StatefulSet cannot change it. Enlarge the claims, run `kubectl -n %s delete statefulset %s --cascade=orphan`, and upgrade again" $role $storage $.Release.Namespace $name) -}}
  {{- end -}}

  {{- $class := dig "spec" "storageClassName" "" (first .spec.volumeClaimTemplates) -}}
  {{- if and $stays (ne $class ((get $.Values $role).storageClass | default "")) -}}
    {{- fail (printf "%s.storageClass is %q in this release, and existing volumes cannot change it" $role $class) -}}
  {{- end -}}

  {{- if eq $role "broker" -}}
    {{- $running = append $running $group -}}
    {{- range $pod.spec.initContainers }}{{ $isRestoring = or $isRestoring (eq .name "restore") }}{{ end -}}
    {{- if eq (int .spec.replicas) (min (dig "status" "updatedReplicas" 0 .) (dig "status" "readyReplicas" 0 .) | int) -}}
      {{- $provenImage = (first $pod.spec.containers).image -}}
    {{- end -}}
    {{- $kept := ternary $replicas 0 $stays -}}
    {{- range untilStep $kept (int .spec.replicas) 1 -}}
      {{- $host := "" -}}
      {{- range (first $pod.spec.containers).env -}}
        {{- if eq .name "FERROMQ_BROKER__BROKER_IP1" }}{{ $host = .value }}{{ end -}}
      {{- end -}}
      {{- $removed = append $removed (printf "%s:10911" (replace "$(POD_NAME)" (printf "%s-%d" $name .) $host)) -}}
    {{- end -}}

    {{- /* The replicas that stay must keep running while the others leave the in-sync set. */ -}}
    {{- $checksum := dig "metadata" "annotations" "ferromq/checksum" "" $pod -}}
    {{- $isSame := eq $checksum (include "ferromq.checksum" (list $ "broker")) -}}
    {{- if and $stays (lt $replicas (int .spec.replicas)) (not $isSame) (not $.Values.backup.restore) -}}
      {{- fail "lower broker.replicas in an upgrade of its own, which changes nothing else about the brokers" -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- $controllers := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%scontroller-0" $prefix) -}}
{{- if and .Values.backup.restore $controllers (not $isRestoring) -}}
  {{- fail (printf "backup.restore needs a new release without volumes, but the claim %s exists. Install with another namePrefix or in another namespace" $controllers.metadata.name) -}}
{{- end -}}

{{- /* A new installation takes over the volumes of an uninstalled release, and no server runs that could check it. */ -}}
{{- if and .Release.IsInstall $controllers (not $running) -}}
  {{- range include "ferromq.claimedPods" . | splitList " " | compact -}}
    {{- $group := regexReplaceAll "-[0-9]+$" . "" -}}
    {{- if or (not (has $group $broker.groups)) (ge (splitList "-" . | last | int) $replicas) -}}
      {{- fail (printf "the claim store-%s%s belongs to a broker that these values lack. Install with the previous broker.groups and broker.replicas, or delete the claim if that broker was removed" $prefix .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* The list is written after `cluster broker add` has succeeded. It is missing if the installation has failed. */ -}}
{{- $list := lookup "v1" "ConfigMap" .Release.Namespace (print $prefix "ferromq-groups") -}}
{{- $known := ternary (dig "data" "groups" "" $list | splitList " ") $running (not (empty $list)) -}}
{{- $added := list -}}
{{- range $broker.groups -}}
  {{- if or $.Release.IsInstall (not (has . $known)) }}{{ $added = append $added . }}{{ end -}}
{{- end -}}
{{- dict "added" $added "removed" $removed "provenImage" $provenImage | toJson -}}
{{- end -}}

{{/* The brokers with this release's prefix that have a claim, separated by spaces and without the prefix. */}}
{{- define "ferromq.claimedPods" -}}
{{- $prefix := include "ferromq.prefix" . -}}
{{- $claims := (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- /* The controllers' claims show the longer prefixes of other releases. */ -}}
{{- $others := list -}}
{{- range $claims -}}
  {{- if regexMatch (printf "^data-%s.+controller-0$" $prefix) .metadata.name -}}
    {{- $others = append $others (.metadata.name | trimPrefix "data-" | trimSuffix "controller-0") -}}
  {{- end -}}
{{- end -}}
{{- range $claims -}}
  {{- $isOwn := and (dig "metadata" "labels" "ferromq/group" "" .) (hasPrefix (print "store-" $prefix) .metadata.name) -}}
  {{- $name := .metadata.name -}}
  {{- range $others }}{{ $isOwn = and $isOwn (not (hasPrefix (print "store-" .) $name)) }}{{ end -}}
  {{- if $isOwn }} {{ trimPrefix (print "store-" $prefix) $name }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the chart can read from Kubernetes. `helm template` and Argo CD cannot. */}}
{{- define "ferromq.readsCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/* Not empty if this image has the commands that check a change against the cluster. Release 0.5.0 lacks them. */}}
{{- define "ferromq.hasChecks" -}}
{{- if not (regexMatch ":v?0\\.5\\.[^/]*$" .) }}true{{ end -}}
{{- end -}}

{{/*
Patterns for the addresses of the brokers that these values keep, separated by spaces.
They fit with and without broker.externalDomain. If the operator sets the addresses, they fit all.
*/}}
{{- define "ferromq.keptBrokers" -}}
{{- $broker := .Values.broker -}}
{{- $patterns := list -}}
{{- range $group := $broker.groups -}}
  {{- range until (int $broker.replicas) -}}
    {{- $pod := include "ferromq.name" (list $ (printf "%s-%d" $group .)) -}}
    {{- $patterns = concat $patterns (list (print $pod "-internal.*") (print $pod ".*")) -}}
  {{- end -}}
{{- end -}}
{{- $isSet := or ($broker.settings | default dict).brokerIP1 (contains "BROKER_IP1" (toJson $broker.env)) -}}
{{- if $isSet }}*{{ else }}{{ join " " $patterns }}{{ end -}}
{{- end -}}

{{/* A restored broker must become the master before replicas with empty stores start. */}}
{{- define "ferromq.brokerReplicas" -}}
{{- ternary .Values.broker.replicas 1 (empty .Values.backup.restore) -}}
{{- end -}}

{{/* The bytes in a size such as 20Gi. Kubernetes may show a size in another unit than it got. */}}
{{- define "ferromq.bytes" -}}
{{- $number := regexFind "^[0-9.]+" . -}}
{{- $units := dict "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 -}}
{{- mulf $number (get $units (trimPrefix $number .) | default 1) | int64 -}}
{{- end -}}
