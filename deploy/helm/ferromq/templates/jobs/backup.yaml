{{- $backup := .Values.backup -}}
{{- if and $backup.schedule (not $backup.restore) }}
{{- $backups := include "ferromq.backups" . | fromJson }}
{{- $create := concat (list "create" "backup" "create") $backups.args }}
{{- $delete := concat (list "delete" "backup" "delete" "--yes" (printf "--keep=%d" (int $backup.keep))) $backups.args }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        {{- include "ferromq.jobPod" (merge (dict "root" . "commands" (list $create $delete)) $backups) | nindent 8 }}
{{- end }}
