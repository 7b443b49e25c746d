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
