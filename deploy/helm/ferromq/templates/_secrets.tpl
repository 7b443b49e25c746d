{{/* The choice of access control, and the Secrets that a release reads or makes. */}}

{{/* The name of the Secret with environment variables, and that of the Secret with files. */}}
{{- define "ferromq.settingsSecret" -}}
{{- .Values.secrets.settings | default (include "ferromq.name" (list . "ferromq")) -}}
{{- end -}}
{{- define "ferromq.filesSecret" -}}
{{- .Values.secrets.files | default (include "ferromq.name" (list . "ferromq-files")) -}}
{{- end -}}

{{/* `true` or `false` as the operator has chosen it, or nothing. */}}
{{- define "ferromq.authChoice" -}}
{{- $chosen := (.Values.auth | default dict).enabled -}}
{{- if kindIs "bool" $chosen }}{{ $chosen }}{{ end -}}
{{- end -}}

{{/* Not empty if the values have the cluster credentials, which a new Secret would override. */}}
{{- define "ferromq.credentialsInValues" -}}
{{- (.Values.broker.settings | default dict).innerClientAuthenticationCredentials | default "" -}}
{{- end -}}

{{/*
The Secret with environment variables, as JSON with its encoded `data`, and `isNew` if this release makes it.
Nothing is made without access to Kubernetes, because each rendering would replace the credentials.
The result is kept, since its random parts must be the same for every caller.
*/}}
{{- define "ferromq.settings" -}}
{{- if not (hasKey .Values "foundSettings") -}}
  {{- $name := include "ferromq.settingsSecret" . -}}
  {{- $found := lookup "v1" "Secret" .Release.Namespace $name -}}
  {{- $data := $found.data | default dict -}}
  {{- $choice := include "ferromq.authChoice" . -}}
  {{- $running := lookup "v1" "ConfigMap" .Release.Namespace (include "ferromq.name" (list . "ferromq")) -}}

  {{- $wasSecured := contains "\"auth.enabled\" = true" (dig "data" "ferromq.toml" "" $running) -}}
  {{- if and $running (not $choice) (not $wasSecured) (not (hasKey $data "FERROMQ_BROKER__AUTH_ENABLED")) -}}
    {{- fail "this release runs without access control, which is now the default. Set auth.enabled=false to keep it open. Before you set auth.enabled=true, read the manual's page on the permissive mode" -}}
  {{- end -}}

  {{- $isGiven := or $found .Values.secrets.settings (include "ferromq.credentialsInValues" .) -}}
  {{- $isNew := and (not $isGiven) (not (empty (include "ferromq.readsCluster" .))) -}}
  {{- if and $isNew (or $wasSecured (and .Values.backup.restore (ne $choice "false"))) -}}
    {{- fail (printf "the Secret %s is missing, and new credentials could not open the stored secrets. Create it from your copy, or name it in secrets.settings" $name) -}}
  {{- end -}}
  {{- if $isNew -}}
    {{- /* Running servers could not talk to new ones that require TLS. */ -}}
    {{- $data = include "ferromq.newSettings" (and (not $running) (ne $choice "false")) | fromJson -}}
  {{- end -}}
  {{- $_ := set .Values "foundSettings" (dict "data" $data "isNew" $isNew) -}}
{{- end -}}
{{- toJson .Values.foundSettings -}}
{{- end -}}

{{/* The encoded variables of a new cluster. Takes whether its servers use TLS. */}}
{{- define "ferromq.newSettings" -}}
{{- $password := randAlphaNum 32 -}}
{{- $shared := dict "INNER_CLIENT_AUTHENTICATION_CREDENTIALS" (dict "accessKey" "cluster" "secretKey" (randAlphaNum 64) | toJson) -}}
{{- if . -}}
  {{- $_ := merge $shared (dict "TLS_ENABLE" "true" "TLS_SERVER_MODE" "enforcing") -}}
  {{- $_ := set $shared "TLS_SERVER_CERT_PATH" "/run/secrets/ferromq/tls.crt" -}}
  {{- $_ := set $shared "TLS_SERVER_KEY_PATH" "/run/secrets/ferromq/tls.key" -}}
{{- end -}}
{{- $data := dict "ADMIN_PASSWORD" (b64enc $password) -}}
{{- $_ := set $data "FERROMQ_BROKER__INIT_AUTHENTICATION_USER" (dict "username" "admin" "password" $password | toJson | b64enc) -}}
{{- range $section := list "NAMESERVER" "BROKER" "PROXY" -}}
  {{- range $key, $value := $shared }}{{ $_ := set $data (printf "FERROMQ_%s__%s" $section $key) (b64enc $value) }}{{ end -}}
{{- end -}}
{{- toJson $data -}}
{{- end -}}

{{/* Whether servers may start without the Secret with variables. That needs a cluster that has none and needs none. */}}
{{- define "ferromq.mayLackSettings" -}}
{{- $isExpected := or .Values.secrets.settings (include "ferromq.settings" . | fromJson).data -}}
{{- $isNeeded := and (ne (include "ferromq.authChoice" .) "false") (not (include "ferromq.credentialsInValues" .)) -}}
{{- not (or $isExpected $isNeeded) -}}
{{- end -}}

{{/*
The hosts under which clients reach the servers, separated by spaces.
The wildcards cover the Services of single pods, so scaling needs no new certificate.
*/}}
{{- define "ferromq.certificateNames" -}}
{{- $zone := printf "%s.svc" .Release.Namespace -}}
{{- $fullZone := printf "%s.%s" $zone .Values.clusterDomain -}}
{{- $names := list "ferromq" "localhost" "127.0.0.1" "::1" (print "*." $zone) (print "*." $fullZone) -}}
{{- range list "proxy" "nameserver" -}}
  {{- $service := include "ferromq.name" (list $ .) -}}
  {{- $names = append $names $service -}}
  {{- range list $.Release.Namespace $zone $fullZone }}{{ $names = append $names (print $service "." .) }}{{ end -}}
{{- end -}}
{{- range list "broker" "controller" -}}
  {{- $names = append $names (printf "*.%s.%s" (include "ferromq.name" (list $ .)) $fullZone) -}}
{{- end -}}
{{- with .Values.external.address }}{{ $names = append $names (splitList ":" . | first) }}{{ end -}}
{{- with .Values.broker.externalDomain }}{{ $names = append $names (print "*." .) }}{{ end -}}
{{- concat $names (.Values.certificateNames | default list) | uniq | join " " -}}
{{- end -}}

{{/*
A Secret that is written before the checks of a release. As a hook, it is not a part of any revision, so neither
a rollback nor `helm uninstall` takes it from the data that needs it. Takes `root`, `name`, `data` and `annotations`.
*/}}
{{- define "ferromq.keptSecret" -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "ferromq.metadata" (list .root .name) | nindent 2 }}
  annotations:
    {{- merge (dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1") (.annotations | default dict) | toYaml | nindent 4 }}
data:
  {{- toYaml .data | nindent 2 }}
{{- end -}}
