{{- /* Each Secret is rendered only if it is missing or outdated. */ -}}
{{- $settings := include "ferromq.settings" . | fromJson -}}
{{- if $settings.isNew }}
---
{{ include "ferromq.keptSecret" (dict "root" . "name" "ferromq" "data" $settings.data) }}
{{- end }}

{{- $files := lookup "v1" "Secret" .Release.Namespace (include "ferromq.filesSecret" .) }}
{{- $isGiven := or .Values.secrets.certificate (dig "data" "tls.crt" "" $files) }}
{{- if and (hasKey $settings.data "FERROMQ_BROKER__TLS_SERVER_CERT_PATH") (not $isGiven) }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "ferromq.name" (list . "ferromq-authority"))).data }}
{{- $issued := lookup "v1" "Secret" .Release.Namespace (include "ferromq.name" (list . "ferromq-certificate")) }}

{{- /* The names of all revisions stay, because a rollback issues no certificate. */}}
{{- $known := dig "metadata" "annotations" "ferromq/names" "" $issued | splitList " " | compact }}
{{- $names := concat $known (include "ferromq.certificateNames" . | splitList " ") | uniq }}
{{- if or (not $kept) (gt (len $names) (len $known)) }}

{{- $authority := "" }}
{{- if $kept }}
  {{- $authority = buildCustomCert (get $kept "ca.crt") (get $kept "ca.key") }}
{{- else }}
  {{- $authority = genCA "FerroMQ authority" 3650 }}
---
{{ include "ferromq.keptSecret" (dict "root" . "name" "ferromq-authority" "data" (dict "ca.crt" (b64enc $authority.Cert) "ca.key" (b64enc $authority.Key))) }}
{{- end }}

{{- $addresses := list }}
{{- $hosts := list }}
{{- range $names }}
  {{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end }}
{{- end }}
{{- $leaf := genSignedCert "ferromq" $addresses $hosts 3650 $authority }}
{{- /* Servers trust the authority in their own chain, so they accept each other while the certificate changes. */}}
{{- $data := dict "tls.crt" (print $leaf.Cert $authority.Cert | b64enc) "tls.key" (b64enc $leaf.Key) "ca.crt" (b64enc $authority.Cert) }}
---
{{ include "ferromq.keptSecret" (dict "root" . "name" "ferromq-certificate" "data" $data "annotations" (dict "ferromq/names" (join " " $names))) }}
{{- end }}
{{- end }}
