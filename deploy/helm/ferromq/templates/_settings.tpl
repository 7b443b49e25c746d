{{/* The configuration of the servers. */}}

{{/*
The section of a role in its configuration file. Takes the root and the role.
Variables replace its short host names with full ones, which commands in other namespaces need.
The file is complete without them, because it is checked alone, and pods that await their replacement may still read it.
*/}}
{{- define "ferromq.section" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $values := $root.Values -}}
{{- $prefix := include "ferromq.prefix" $root -}}
{{- $defaults := dict "httpAddress" "0.0.0.0" "auth.enabled" (ne (include "ferromq.authChoice" $root) "false") -}}
{{- if eq $role "broker" -}}
  {{- $_ := set $defaults "namesrvAddr" (printf "%snameserver-all:9876" $prefix) -}}
  {{- $_ := set $defaults "controllerAddr" (printf "%[1]s0-internal:9878;%[1]s1-internal:9878;%[1]s2-internal:9878" (print $prefix "controller-")) -}}
  {{- $_ := set $defaults "brokerClusterName" $values.clusterName -}}
  {{- $_ := set $defaults "enableControllerMode" true -}}
  {{- if ne $values.flushDiskType "AUTO" }}{{ $_ := set $defaults "flushDiskType" $values.flushDiskType }}{{ end -}}
  {{- $_ := set $defaults "storePathRootDir" "/var/lib/ferromq/store" -}}
{{- else -}}
  {{- $_ := set $defaults "bindAddress" "0.0.0.0" -}}
{{- end -}}
{{- if eq $role "proxy" -}}
  {{- $_ := set $defaults "namesrvAddr" (printf "%snameserver:9876" $prefix) -}}
  {{- $_ := set $defaults "rocketMQClusterName" $values.clusterName -}}
{{- end -}}
{{- range $key, $value := (get $values $role).settings -}}
  {{- if not (kindIs "invalid" $value) }}{{ $_ := set $defaults $key $value }}{{ end -}}
{{- end -}}
[{{ ternary "nameserver" $role (eq $role "controller") }}]
{{- range $key, $value := $defaults }}
{{ ternary (quote $key) $key (contains "." $key) }} = {{ toRawJson $value }}
{{- end }}
{{- end -}}

{{/* The file of nameservers, brokers and proxies. A controller has a file of its own. */}}
{{- define "ferromq.file" -}}
{{ include "ferromq.section" (list . "nameserver") }}

{{ include "ferromq.section" (list . "broker") }}

{{ include "ferromq.section" (list . "proxy") }}
{{- end -}}

{{/*
Settings that contain the pod's name or namespace, as environment variables. A variable would
override the role's `settings`, so it is left out if they have its key.
Takes the root, the role and the values by key.
*/}}
{{- define "ferromq.variables" -}}
{{- $role := index . 1 -}}
{{- $section := ternary "NAMESERVER" (upper $role) (eq $role "controller") -}}
{{- $settings := (get (first .).Values $role).settings | default dict -}}
{{- range $key, $value := last . -}}
{{- if kindIs "invalid" (index $settings $key) }}
{{- $name := regexReplaceAll "([a-z])([A-Z])" $key "${1}_${2}" | replace "." "_" | upper }}
- {name: FERROMQ_{{ $section }}__{{ $name }}, value: {{ toRawJson $value }}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
A checksum of the values and Secrets that shape the pods of a role, so that a change replaces them.
Servers reload certificates by themselves. Takes the root and the role.
*/}}
{{- define "ferromq.checksum" -}}
{{- $root := first . -}}
{{- $settings := include "ferromq.settings" $root | fromJson -}}
{{- $files := lookup "v1" "Secret" $root.Release.Namespace (include "ferromq.filesSecret" $root) -}}
{{- $shared := pick $root.Values "image" "imagePullPolicy" "imagePullSecrets" "commonLabels" "clusterDomain" "logFormat" "priorityClassName" "podSecurityContext" "securityContext" "secrets" "monitoring" -}}
{{- $own := omit (get $root.Values (last .)) "groups" "replicas" "shrinkTo" "replicasMax" "flowLagSeconds" "partition" "storage" "serviceAnnotations" -}}
{{- $read := list (include "ferromq.section" .) $shared $own -}}
{{- $read = append $read ($settings.data | default dict) -}}
{{- $read = append $read (omit ($files.data | default dict) "tls.crt" "tls.key" "ca.crt") -}}
{{- toJson $read | sha256sum -}}
{{- end -}}
