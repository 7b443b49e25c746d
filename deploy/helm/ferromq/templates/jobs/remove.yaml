{{- with (include "ferromq.changes" . | fromJson).removed }}
{{- $command := concat (list "remove" "cluster" "broker" "remove" "--wait") . }}
# Removes brokers from the controllers as soon as they stop. Until then, their masters wait for them.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ferromq.metadata" (list $ (printf "ferromq-remove-%d" $.Release.Revision)) | nindent 2 }}
spec:
  template:
    {{- include "ferromq.jobPod" (dict "root" $ "commands" (list $command) "restart" "OnFailure") | nindent 4 }}
{{- end }}
{{- if and (include "ferromq.hasChecks" .Values.image) (not .Values.backup.restore) }}
{{- $command := concat (list "remove" "cluster" "broker" "remove" "--wait" "--except") (include "ferromq.keptBrokers" . | splitList " ") }}
---
# The same for a rollback and for Argo CD, which know only the brokers that stay.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-remove") | nindent 2 }}
  annotations:
    helm.sh/hook: post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: Sync
spec:
  backoffLimit: 2
  template:
    {{- include "ferromq.jobPod" (dict "root" . "commands" (list $command)) | nindent 4 }}
{{- end }}
