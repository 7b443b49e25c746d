{{/* Where the backups are, as JSON with the `args`, `mounts` and `volumes` of a command. */}}
{{- define "ferromq.backups" -}}
{{- $backup := .Values.backup -}}
{{- if eq (empty $backup.location) (empty $backup.claim) -}}
  {{- fail "set either backup.location or backup.claim" -}}
{{- end -}}
{{- $args := list ($backup.location | default "/backups/ferromq") -}}
{{- $mounts := list -}}
{{- $volumes := list -}}
{{- with $backup.claim -}}
  {{- $mounts = append $mounts "- {name: backups, mountPath: /backups}" -}}
  {{- $volumes = append $volumes (printf "- {name: backups, persistentVolumeClaim: {claimName: %q}}" .) -}}
{{- end -}}
{{- with $backup.secret -}}
  {{- $args = append $args "--bucket-config=/run/secrets/bucket/bucket.conf" -}}
  {{- $mounts = append $mounts "- {name: bucket, mountPath: /run/secrets/bucket}" -}}
  {{- $volumes = append $volumes (printf "- {name: bucket, secret: {secretName: %q}}" .) -}}
{{- end -}}
{{- dict "args" $args "mounts" (join "\n" $mounts) "volumes" (join "\n" $volumes) | toJson -}}
{{- end -}}
